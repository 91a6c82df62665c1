"""A floating one-off step on one host: its member starts only under a claim, or takes the result of another host.

Every host has the member, and `core.agent.one_off` treats it like that of any other step. Only its start differs: it
waits until `core.hosts.step_claims` has answered.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.state import Event, MemberFact, RestartMember, RestartRolling
from quaestor_actors.core.hosts.grants import StepOutcome, StepRequest, StepResult, StepTurn
from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    LIVE,
    CompletedElsewhere,
    Fact,
    Member,
    MemberRules,
    MemberState,
    ProcessExited,
    SpawnFailed,
    StartDeferred,
    StartRequested,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class FloatingStep:
    """The step on this host."""

    request: StepRequest | None = None
    """None: its member does not wait."""
    token: int | None = None
    """The fencing token of the run on this host; None: there is none."""
    result: StepResult | None = None
    """Of the last claim."""
    is_forced: bool = False
    """An operator has started the member although it had completed."""


def begin(
    step: FloatingStep, turn: StepTurn, *, incarnation: int, digest: str, previous: str
) -> tuple[FloatingStep, Fact | None]:
    """Return what becomes of a start of the member; None: its process starts, with the step's token.

    Args:
        step: so far.
        turn: what the coordinator has said.
        incarnation: of the start.
        digest: of the specification that would be started.
        previous: of the last good one, in a change; else empty.
    """
    if step.token is not None:
        return step, None
    if _is_unused(step, turn) and turn.digest == digest:
        return replace(step, request=None, token=turn.token, is_forced=False), None
    answer = turn.answer if turn.answer is not None and turn.answer.request == incarnation else None
    if answer is None or answer.outcome is StepOutcome.RUNNING:
        request = StepRequest(number=incarnation, digest=digest, previous=previous, is_forced=step.is_forced)
        waits = f"waits for the run on {answer.host}" if answer and answer.host else "waits for its claim in etcd"
        return replace(step, request=request), StartDeferred(incarnation=incarnation, reason=waits)
    step = replace(step, request=None, is_forced=False)
    if answer.outcome is StepOutcome.SUCCEEDED:
        return step, CompletedElsewhere(incarnation=incarnation, reason=f"completed on {answer.host}")
    reason = f"failed on {answer.host}: {answer.error}" if answer.host else answer.error
    return step, SpawnFailed(incarnation=incarnation, reason=reason)


def follow(step: FloatingStep, member: Member, events: Iterable[Event], now: float, rules: MemberRules) -> FloatingStep:
    """Return the step after events; `member` is as it was before them."""
    for event in events:
        match event:
            case RestartMember() | RestartRolling() | MemberFact(fact=StartRequested()) if member.completed:
                step = replace(step, is_forced=True)
            case MemberFact(fact=ProcessExited() | SpawnFailed() as fact) if step.token is not None:
                ended, _ = lifecycle.decide(member, fact, now, rules, 0.0)
                if ended.state not in LIVE:
                    step = replace(step, token=None, result=_judge(step.token, member, ended, rules))
            case _:
                continue
    return step


def _judge(token: int, before: Member, ended: Member, rules: MemberRules) -> StepResult:
    if ended.completed:
        return StepResult(token=token, outcome=StepOutcome.SUCCEEDED)
    if before.wanted and not before.planned:
        return StepResult(token=token, outcome=StepOutcome.FAILED, error=ended.cause)
    if before.reason == one_off.describe_overdue(rules.max_run_s):
        return StepResult(token=token, outcome=StepOutcome.FAILED, error=ended.reason)
    return StepResult(token=token, outcome=StepOutcome.STOPPED)


def settle(step: FloatingStep, turn: StepTurn, member: Member | None) -> FloatingStep:
    """Return the step without a request or a claim that its member has no use for. Call this after all starts."""
    waits = member is not None and member.state is MemberState.STARTING and member.process is None
    if step.request is not None and not waits:
        step = replace(step, request=None, is_forced=False)
    if turn.token is None or step.token is not None or not _is_unused(step, turn):
        return step
    if member is not None and member.process is not None:
        # The previous supervisor has started it.
        return replace(step, token=turn.token)
    return replace(step, result=StepResult(token=turn.token, outcome=StepOutcome.STOPPED))


def _is_unused(step: FloatingStep, turn: StepTurn) -> bool:
    return turn.token is not None and (step.result is None or step.result.token != turn.token)
