"""Runs a floating one-off step on this host if the host has claimed it in etcd, or uses another host's result.

Every host has the step's member, and `core.agent.one_off` treats it like that of any other one-off step. The only
difference is that its start waits until `core.hosts.step_claims` has decided which host runs it.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.state import Event, MemberFactReported, RestartMember, RestartRolling
from quaestor_actors.core.hosts.grants import StepClaimStatus, StepRunOutcome, StepRunRequest, StepRunResult
from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    CompletedOnOtherHost,
    Fact,
    MemberRules,
    ProcessExited,
    SpawnFailed,
    StartDeferred,
    StartRequested,
    SupervisedMember,
)
from quaestor_actors.core.states import MemberState


@dataclass(frozen=True, slots=True, kw_only=True)
class FloatingStep:
    """The state of a floating one-off step on this host."""

    request: StepRunRequest | None = None
    """The pending request for a run of the step, or None if its member does not wait for one."""
    token: int | None = None
    """The fencing token of the step's run on this host, or None if it does not run here."""
    result: StepRunResult | None = None
    """The result of the step's last run on this host."""
    is_rerun_forced: bool = False
    """Whether an operator has started the member although it had completed."""


def decide_step_start(
    step: FloatingStep, permit: StepClaimStatus, *, incarnation: int, digest: str, previous_digest: str
) -> tuple[FloatingStep, Fact | None]:
    """Decide whether a floating one-off step starts its process here, waits, or uses another host's result.

    Return the step's new state, and the event that its member gets instead of a process. The event is None if the
    process is to start here, with the step's fencing token.

    Args:
        step: the step so far.
        permit: what the coordinator has said.
        incarnation: the incarnation of the start.
        digest: the digest of the specification that would be started.
        previous_digest: the digest of the last good one, in a change; else empty.
    """
    if step.token is not None:
        return step, None
    if _has_unused_token(step, permit) and permit.digest == digest:
        return replace(step, request=None, token=permit.token, is_rerun_forced=False), None
    answer = permit.answer if permit.answer is not None and permit.answer.request_number == incarnation else None
    if answer is None or answer.outcome is StepRunOutcome.RUNNING:
        request = StepRunRequest(
            number=incarnation, digest=digest, previous_digest=previous_digest, is_rerun_forced=step.is_rerun_forced
        )
        waits = f"waits for the run on {answer.host}" if answer and answer.host else "waits for its claim in etcd"
        return replace(step, request=request), StartDeferred(incarnation=incarnation, reason=waits)
    step = replace(step, request=None, is_rerun_forced=False)
    if answer.outcome is StepRunOutcome.SUCCEEDED:
        return step, CompletedOnOtherHost(incarnation=incarnation, reason=f"completed on {answer.host}")
    reason = f"failed on {answer.host}: {answer.error}" if answer.host else answer.error
    return step, SpawnFailed(incarnation=incarnation, reason=reason)


def apply_events_to_step(
    step: FloatingStep, member: SupervisedMember, events: Iterable[Event], now: float, rules: MemberRules
) -> FloatingStep:
    """Return the step's state, updated for operators' restarts and process exits among its agent's events.

    `member` is the state of the step's member before these events.
    """
    for event in events:
        match event:
            case RestartMember() | RestartRolling() | MemberFactReported(fact=StartRequested()) if member.completed:
                step = replace(step, is_rerun_forced=True)
            case MemberFactReported(fact=ProcessExited() | SpawnFailed() as fact) if step.token is not None:
                ended, _ = lifecycle.decide_member(member, fact, now, rules, 0.0)
                if ended.state not in LIVE_STATES:
                    step = replace(step, token=None, result=_build_step_result(step.token, member, ended, rules))
            case _:
                continue
    return step


def _build_step_result(
    token: int, before: SupervisedMember, ended: SupervisedMember, rules: MemberRules
) -> StepRunResult:
    if ended.completed:
        return StepRunResult(token=token, outcome=StepRunOutcome.SUCCEEDED)
    if before.should_run and not before.is_restart_planned:
        return StepRunResult(token=token, outcome=StepRunOutcome.FAILED, error=ended.cause)
    if before.reason == one_off.describe_run_timeout(rules.max_run_s):
        return StepRunResult(token=token, outcome=StepRunOutcome.FAILED, error=ended.reason)
    return StepRunResult(token=token, outcome=StepRunOutcome.STOPPED)


def drop_unused_claim(step: FloatingStep, permit: StepClaimStatus, member: SupervisedMember | None) -> FloatingStep:
    """Return the step's state without a run request or an etcd claim that its member no longer needs.

    Call this after all pending starts have been decided, so that a claim that is about to be used is not dropped.
    """
    waits = member is not None and member.state is MemberState.STARTING and member.process is None
    if step.request is not None and not waits:
        step = replace(step, request=None, is_rerun_forced=False)
    if permit.token is None or step.token is not None or not _has_unused_token(step, permit):
        return step
    if member is not None and member.process is not None:
        # The previous supervisor has started it.
        return replace(step, token=permit.token)
    return replace(step, result=StepRunResult(token=permit.token, outcome=StepRunOutcome.STOPPED))


def _has_unused_token(step: FloatingStep, permit: StepClaimStatus) -> bool:
    return permit.token is not None and (step.result is None or step.result.token != permit.token)
