"""Tells what has happened between two states of an agent: events for the log, and restarts for the metrics."""

from __future__ import annotations

from dataclasses import replace
from enum import StrEnum
from functools import partial

from quaestor_actors.core.agent.member_map import list_member_changes
from quaestor_actors.core.agent.state import AgentState, Rollout
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.held_calls import find_held_calls
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, Member
from quaestor_actors.core.states import AgentPhase, DisplayState, MemberState


def list_events(before: AgentState, after: AgentState, *, agent: str, at: float) -> list[Event]:
    """The members' events come first, in the members' order, and then those of the agent itself."""
    changed, removed = list_member_changes(before.members, after.members)
    of_member = partial(Event, at=at, kind=EventKind.MEMBER)
    events = [_describe(old, new, at) for new in changed if _differs(old := before.members.get(new.member_id), new)]
    named = (each for each in changed if _adds_calls(before.members.get(each.member_id, each), each))
    events += [of_member(subject=each.member_id, before=None, after="held calls", reason=each.cause) for each in named]
    for name, new in after.successors.items():
        if name in after.members and _differs(old := before.successors.get(name), new):
            events.append(_describe_second(old, new, after.members[name], at))
    gone = partial(of_member, after=DisplayState.GONE.value)
    events += [gone(subject=each.member_id, before=each.state.value, reason=each.reason) for each in removed]
    of_agent = partial(Event, at=at, kind=EventKind.AGENT, subject=agent)
    if before.rollout != after.rollout and (reason := _explain_rollout(before.rollout, after.rollout)):
        events.append(of_agent(before=None, after="rolling restart", reason=reason))
    if before.phase is not after.phase:
        reason = after.reason or ("every condition is met" if after.phase is AgentPhase.RUNNING else "as commanded")
        events.append(of_agent(before=before.phase.value, after=after.phase.value, reason=reason))
    return events


def _explain_rollout(before: Rollout, after: Rollout) -> str:
    if after.abort_reason:
        return f"aborted: {after.abort_reason}"
    if before.is_active == after.is_active:
        return ""
    return f"of {', '.join((*after.under_way, *after.left))}" if after.is_active else "every member serves again"


def _differs(before: Member | None, after: Member) -> bool:
    if before is None or before.state is not after.state or before.incarnation != after.incarnation:
        return True
    # A busy member keeps serving. Its event tells when it became busy, and for how long it was.
    return after.state is MemberState.SERVING and (before.busy_since is None) != (after.busy_since is None)


def _adds_calls(before: Member, after: Member) -> bool:
    """The queues name the calls of a crash only after its own event."""
    return before.failed_at == after.failed_at and before.cause != after.cause and bool(find_held_calls(after.cause))


def _describe(before: Member | None, after: Member, at: float) -> Event:
    has_failed = after.failed_at is not None and (before is None or before.failed_at != after.failed_at)
    return Event(
        at=at,
        kind=EventKind.MEMBER,
        subject=after.member_id,
        before=None if before is None else before.state.value,
        after=after.state.value,
        reason=after.reason,
        pid=after.process.pid if after.process else None,
        incarnation=after.incarnation,
        restarts=after.restarts,
        failed=True if has_failed else None,
    )


def _describe_second(before: Member | None, after: Member, member: Member, at: float) -> Event:
    """The states of a member's second process begin with its role, as in `successor serving`."""
    role = "successor" if after.incarnation >= member.incarnation else "former"
    if after.foreign or after.process == member.process:
        role = "new check"
    event = _describe(before if before and before.incarnation == after.incarnation else None, after, at)
    was = None if event.before is None else f"{role} {event.before}"
    # The earlier failures of a previous process have events of their own.
    has_failed = event.failed if role == "successor" else None
    return replace(event, subject=member.member_id, before=was, after=f"{role} {event.after}", failed=has_failed)


class RestartKind(StrEnum):
    """Counters are kept in this order, so new kinds come last."""

    EXITED = "exited"
    """By itself, after it had served."""
    START_FAILED = "start_failed"
    """It never served: it did not start, exited early or was too slow."""
    UNHEALTHY = "unhealthy"
    REPLACED = "replaced"
    """On purpose: by an operator, a change, recycling or a strategy."""


RESTART_KINDS = tuple(RestartKind)


def list_restarts(before: AgentState, after: AgentState) -> list[tuple[str, RestartKind]]:
    changed, _ = list_member_changes(before.members, after.members)
    pairs = ((before.members.get(new.member_id), new) for new in changed)
    return [(new.member_id, kind) for old, new in pairs if old and (kind := classify_restart(old, new))]


def classify_restart(before: Member, after: Member) -> RestartKind | None:
    will_restart = after.state in {MemberState.PENDING, MemberState.BACKING_OFF}
    has_new_one = after.state in LIVE_STATES and after.incarnation > before.incarnation
    if before.state not in LIVE_STATES or not (will_restart or has_new_one):
        return None
    # Only a successor that takes over serves already.
    if before.is_restart_planned or (has_new_one and after.state in HEALTHY_STATES and not before.is_ending_unhealthy):
        return RestartKind.REPLACED
    if before.state in {MemberState.SERVING, MemberState.DEGRADED}:
        return RestartKind.EXITED
    # A start that took too long was counted when the process was told to end; serving clears that count.
    has_not_served = before.state is MemberState.STARTING or before.failed_starts
    return RestartKind.START_FAILED if has_not_served else RestartKind.UNHEALTHY
