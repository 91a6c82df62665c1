"""Runs a floating one-off step on this host if the host has claimed it in etcd, or uses another host's result.

Every host has the step's member, and `core.agent.one_off` treats it like that of any other one-off step. The only
difference is that its start waits until `core.hosts.step_claims` has decided which host runs it.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.core.agent import one_off
from quaestor_actors.core.agent.state import Event, RestartMember, RollingRestartRequested, ToMember
from quaestor_actors.core.hosts.grants import OneOffRunOutcome, OneOffRunPermission, OneOffRunRequest, OneOffRunResult
from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    CompletedOnOtherHost,
    Member,
    MemberEvent,
    MemberRules,
    ProcessExited,
    SpawnFailed,
    StartDeferred,
    StartRequested,
)
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class FloatingOneOffStepState:
    pending_run_request: OneOffRunRequest | None = None
    """None if the step's member does not wait for one."""
    token: int | None = None
    """The fencing token of the step's run on this host, or None if it does not run here."""
    last_local_run_result: OneOffRunResult | None = None
    is_rerun_forced: bool = False
    """Whether an operator has started the member although it had completed."""


def decide_start(
    step: FloatingOneOffStepState, permit: OneOffRunPermission, *, incarnation: int, digest: str, previous_digest: str
) -> tuple[FloatingOneOffStepState, MemberEvent | None]:
    """Decide whether a floating one-off step starts its process here, waits, or uses another host's result.

    Return the step's new state, and the event that its member gets instead of a process. The event is None if the
    process is to start here, with the step's fencing token.

    `digest` is that of the specification that would be started. `previous_digest` is that of the last good one during a
    change, and otherwise empty.
    """
    if step.token is not None:
        return step, None
    if _has_open_claim(step, permit) and permit.claimed_spec_digest == digest:
        return replace(step, pending_run_request=None, token=permit.token, is_rerun_forced=False), None
    given = permit.run_request_answer
    answer = given if given is not None and given.run_request_number == incarnation else None
    if answer is None or answer.outcome is OneOffRunOutcome.RUNNING:
        request = OneOffRunRequest(
            number=incarnation,
            digest=digest,
            previous_spec_digest=previous_digest,
            is_rerun_forced=step.is_rerun_forced,
        )
        waits = f"waits for the run on {answer.host}" if answer and answer.host else "waits for its claim in etcd"
        return replace(step, pending_run_request=request), StartDeferred(incarnation=incarnation, reason=waits)
    step = replace(step, pending_run_request=None, is_rerun_forced=False)
    if answer.outcome is OneOffRunOutcome.SUCCEEDED:
        return step, CompletedOnOtherHost(incarnation=incarnation, reason=f"completed on {answer.host}")
    reason = f"failed on {answer.host}: {answer.run_error}" if answer.host else answer.run_error
    return step, SpawnFailed(incarnation=incarnation, reason=reason)


def apply_events(
    step: FloatingOneOffStepState, member: Member, events: Iterable[Event], now: float, rules: MemberRules
) -> FloatingOneOffStepState:
    """Note operators' restarts and the exits of processes. `member` is the step's member before these events."""
    for event in events:
        match event:
            case RestartMember() | RollingRestartRequested() | ToMember(event=StartRequested()) if member.completed:
                step = replace(step, is_rerun_forced=True)
            case ToMember(event=ProcessExited() | SpawnFailed() as end) if step.token is not None:
                ended, _ = lifecycle.decide_member(member, end, now, rules, 0.0)
                if ended.state not in LIVE_STATES:
                    step = replace(step, token=None, last_local_run_result=_judge_run(step.token, member, ended, rules))
            case _:
                continue
    return step


def _judge_run(token: int, before: Member, ended: Member, rules: MemberRules) -> OneOffRunResult:
    if ended.completed:
        return OneOffRunResult(token=token, outcome=OneOffRunOutcome.SUCCEEDED)
    if before.should_run and not before.is_restart_planned:
        return OneOffRunResult(token=token, outcome=OneOffRunOutcome.FAILED, error=ended.cause)
    if before.reason == one_off.describe_run_timeout(rules.max_run_s):
        return OneOffRunResult(token=token, outcome=OneOffRunOutcome.FAILED, error=ended.reason)
    return OneOffRunResult(token=token, outcome=OneOffRunOutcome.STOPPED)


def drop_unneeded(
    step: FloatingOneOffStepState, permit: OneOffRunPermission, member: Member | None
) -> FloatingOneOffStepState:
    """Call this after all pending starts have been decided, so that a claim that is about to be used is not dropped."""
    waits = member is not None and member.state is MemberState.STARTING and member.process is None
    if step.pending_run_request is not None and not waits:
        step = replace(step, pending_run_request=None, is_rerun_forced=False)
    if permit.token is None or step.token is not None or not _has_open_claim(step, permit):
        return step
    if member is not None and member.process is not None:
        # The previous supervisor has started it.
        return replace(step, token=permit.token)
    return replace(step, last_local_run_result=OneOffRunResult(token=permit.token, outcome=OneOffRunOutcome.STOPPED))


def _has_open_claim(step: FloatingOneOffStepState, permit: OneOffRunPermission) -> bool:
    last = step.last_local_run_result
    return permit.token is not None and (last is None or last.token != permit.token)
