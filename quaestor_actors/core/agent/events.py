"""Derives the events for the log from an agent's state before and after a decision."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.core.agent.member_map import list_member_changes
from quaestor_actors.core.agent.rolling import Rollout
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.member.state import SupervisedMember
from quaestor_actors.core.states import AgentPhase, DisplayState, MemberState


def list_state_change_events(before: AgentState, after: AgentState, *, agent: str, at: float) -> list[Event]:
    """Return an event for each difference between two states of an agent.

    The members' events come first, in the members' order, and then those of the agent itself.
    """
    changed, removed = list_member_changes(before.members, after.members)
    events = [
        _build_member_event(previous, member, at)
        for member in changed
        if _has_member_changed(previous := before.members.get(member.member_id), member)
    ]
    events += [
        _build_successor_event(before.successors.get(name), other, after.members[name], at)
        for name, other in after.successors.items()
        if name in after.members and _has_member_changed(before.successors.get(name), other)
    ]
    events += [
        Event(
            at=at,
            kind=EventKind.MEMBER,
            subject=member.member_id,
            before=member.state.value,
            after=DisplayState.GONE.value,
            reason=member.reason,
        )
        for member in removed
    ]
    if before.rollout != after.rollout and (reason := _describe_rollout_change(before.rollout, after.rollout)):
        events.append(
            Event(at=at, kind=EventKind.AGENT, subject=agent, before=None, after="rolling restart", reason=reason)
        )
    if before.phase is not after.phase:
        reason = after.reason or ("every condition is met" if after.phase is AgentPhase.RUNNING else "as commanded")
        events.append(
            Event(
                at=at,
                kind=EventKind.AGENT,
                subject=agent,
                before=before.phase.value,
                after=after.phase.value,
                reason=reason,
            )
        )
    return events


def _describe_rollout_change(before: Rollout, after: Rollout) -> str:
    if after.abort_reason:
        return f"aborted: {after.abort_reason}"
    if before.is_active and not after.is_active:
        return "every member serves again"
    if after.is_active and not before.is_active:
        return f"of {', '.join((*after.restarting_members, *after.remaining_members))}"
    return ""


def _has_member_changed(before: SupervisedMember | None, after: SupervisedMember) -> bool:
    if before is after:
        return False
    return before is None or _build_member_comparison_key(before) != _build_member_comparison_key(after)


def _build_member_comparison_key(member: SupervisedMember) -> tuple[MemberState, int, bool]:
    # A busy member keeps serving. Its event tells when it became busy, and for how long it was.
    is_busy = member.state is MemberState.SERVING and member.busy_since is not None
    return member.state, member.incarnation, is_busy


def _build_successor_event(
    before: SupervisedMember | None, after: SupervisedMember, member: SupervisedMember, at: float
) -> Event:
    """Build the log event for a member's second process: its successor, or the old process that stops.

    The state in the event has the process's role as a prefix, as in `successor serving`.
    """
    role = "successor" if after.incarnation >= member.incarnation else "former"
    if after.has_foreign_process or after.process == member.process:
        role = "new check"
    event = _build_member_event(
        None if before is None or before.incarnation != after.incarnation else before, after, at
    )
    before_it = None if event.before is None else f"{role} {event.before}"
    # The earlier failures of a previous process have events of their own.
    has_failed = event.failed if role == "successor" else None
    return replace(event, subject=member.member_id, before=before_it, after=f"{role} {event.after}", failed=has_failed)


def _build_member_event(before: SupervisedMember | None, after: SupervisedMember, at: float) -> Event:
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
