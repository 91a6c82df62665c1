"""Chooses which members to replace next so that the agent keeps serving, and tracks a rolling restart.

With `max_surge`, a member's new process starts first, and the old one stops when the new one serves. Without it, the
old process stops first, and at most `max_unavailable` members are down at once.

This holds for rolling restarts and configuration changes alike. Recycling always stops the old process first, because
its memory may be needed.

If a new process fails before it serves, the rolling restart is aborted, because the other members would fail in the
same way.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import field, replace
from types import MappingProxyType
from typing import Annotated

from quaestor_actors.core.agent.member_map import index_members
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, SupervisedMember
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

CONFIGURATION_CHANGED_REASON = "its configuration changed"
MANUAL_RESTART_REASON = "restarted by hand, one after the other"
UNAVAILABLE_STATES = frozenset(MemberState) - HEALTHY_STATES - {MemberState.STOPPED}
"""The states in which a member counts towards `max_unavailable`.

A member that an operator has stopped or drained does not count.
"""
MEMBER_STATES_WITHOUT_REQUESTS = frozenset({MemberState.STARTING, MemberState.DRAINED, MemberState.DEGRADED})
"""The states in which a member gets no requests, so that clients lose nothing if it is stopped."""
SUCCESSFULLY_STARTED_STATES = HEALTHY_STATES | {MemberState.DEGRADED, MemberState.DRAINING}


@dataclass(frozen=True, slots=True, kw_only=True)
class MembersToReplace:
    """The members that are chosen for replacement now, grouped by how they are replaced."""

    stop_first_members: Mapping[str, str]
    """The members whose process is stopped before the new one starts, each with the reason."""
    successor_first_members: Mapping[str, str]
    """The members whose new process starts first, and must serve before the old one stops.

    Each comes with the reason.
    """
    members_to_recycle_once_idle: Sequence[str]
    """The members that are due for recycling, and must be watched until they become idle."""


def choose_replacements(  # noqa: PLR0913 - the limits, and what counts against them
    members: Mapping[str, SupervisedMember],
    configured_members: Mapping[str, str],
    max_unavailable: int,
    idle: AbstractSet[str],
    by_hand: Mapping[str, str],
    *,
    max_surge: int = 0,
    members_with_successor: AbstractSet[str] = frozenset(),
    unconfirmed_members: AbstractSet[str] = frozenset(),
    recent_members: AbstractSet[str] = frozenset(),
    outdated_reason: str = CONFIGURATION_CHANGED_REASON,
) -> MembersToReplace:
    """Choose the members to replace now, within the limits of `max_unavailable` and `max_surge`.

    These limits do not delay a member that gets no requests. It is replaced at once if its settings have changed or an
    operator restarts it. Clients lose nothing by that, and the new process may fix its problem.

    Args:
        members: all members of an agent.
        configured_members: the fingerprints of the configured members.
        max_unavailable: how many members may be away at once.
        idle: members that are idle at this moment.
        by_hand: members of a rolling restart that have yet to restart, each with the reason.
        max_surge: how many members may have a second process. With 0, each process ends before the next one starts.
        members_with_successor: members that have a second process.
        unconfirmed_members: members that the balancers do not offer again yet.
        recent_members: members that have not served for the rollout's delay yet. Each holds up the others.
        outdated_reason: the reason of the members whose settings have changed.
    """
    stop_first_members: dict[str, str] = {}
    successor_first_members: dict[str, str] = {}
    for name, member in members.items():
        reason = _find_replacement_reason(member, configured_members, by_hand, outdated_reason)
        if member.state in MEMBER_STATES_WITHOUT_REQUESTS and name not in members_with_successor and reason is not None:
            stop_first_members[name] = reason
    slots = max_unavailable - sum(
        member.state in UNAVAILABLE_STATES for name, member in members.items() if name in configured_members
    )
    unfinished = {name for name in unconfirmed_members if name in members and members[name].state in HEALTHY_STATES}
    slots -= len(unfinished | recent_members)
    occupied = unfinished.union(members_with_successor, recent_members)
    for name, member in members.items():
        if (
            member.state not in HEALTHY_STATES
            or name in stop_first_members
            or name in members_with_successor
            or name in unfinished
        ):
            continue
        reason = _find_replacement_reason(member, configured_members, by_hand, outdated_reason)
        if max_surge and reason is not None:
            if len(occupied) - (name in recent_members) + len(successor_first_members) < max_surge:
                successor_first_members[name] = reason
            continue
        if slots + (name in recent_members) <= 0:
            continue
        if reason is None and member.due is not None and name in idle:
            reason = f"recycled: {member.due}"
        if reason is not None:
            stop_first_members[name] = reason
            slots -= 1
    due = [
        name
        for name, member in members.items()
        if member.state in HEALTHY_STATES and member.due and not member.idle_watched
    ]
    idle_watch_members = [name for name in due if slots > 0 and name not in stop_first_members]
    return MembersToReplace(
        stop_first_members=stop_first_members,
        successor_first_members=successor_first_members,
        members_to_recycle_once_idle=idle_watch_members,
    )


def list_rollout_delay_ends(members: Mapping[str, SupervisedMember], now: float, delay_s: float) -> dict[str, float]:
    """Return the serving members that have served for less than the rollout's delay, each with the end of that time."""
    if not delay_s:
        return {}
    serving = (each for each in members.values() if each.state is MemberState.SERVING)
    return {each.member_id: each.since + delay_s for each in serving if now < each.since + delay_s}


def list_outdated_members(members: Mapping[str, SupervisedMember], configured_members: Mapping[str, str]) -> list[str]:
    """Return the members whose process was started from another specification than the current one."""
    outdated = index_members(members).select_by_configuration(_is_outdated, configured_members)
    return [member.member_id for member in outdated if member.state in LIVE_STATES]


def has_outdated_or_due_members(members: Mapping[str, SupervisedMember], configured_members: Mapping[str, str]) -> bool:
    """Return whether any member's process has another specification than the current one, or is due for recycling."""
    return any(index_members(members).select_by_configuration(_is_outdated_or_due, configured_members))


def _is_outdated_or_due(member: SupervisedMember, configured_members: Mapping[str, str]) -> bool:
    return member.due is not None or _is_outdated(member, configured_members)


def _find_replacement_reason(
    member: SupervisedMember, configured_members: Mapping[str, str], by_hand: Mapping[str, str], outdated_reason: str
) -> str | None:
    if member.member_id not in configured_members:
        # It has to stop, which a new supervisor may not have begun yet.
        return None
    return outdated_reason if _is_outdated(member, configured_members) else by_hand.get(member.member_id)


def _is_outdated(member: SupervisedMember, configured_members: Mapping[str, str]) -> bool:
    has_own_process = member.process is not None and not member.has_foreign_process
    return has_own_process and member.fingerprint != configured_members.get(member.member_id, "")


# The progress of a rolling restart


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout:
    """The progress of an agent's current or last rolling restart."""

    reason: str = MANUAL_RESTART_REASON
    """The human-readable reason why the members restart."""
    remaining_members: Annotated[tuple[str, ...], Key("left")] = ()
    """The members that have yet to restart."""
    restarting_members: Annotated[Mapping[str, int], Key("under_way")] = field(
        default_factory=lambda: MappingProxyType({})
    )
    """Members that are restarting, each with its incarnation before the restart."""
    abort_reason: Annotated[str, Key("aborted")] = ""
    """The reason why the rolling restart was aborted, or an empty string if it was not."""
    rolling_restart_count: Annotated[int, Key("number")] = 0
    """The number of rolling restarts that the agent has had so far, including this one."""

    @property
    def is_active(self) -> bool:
        """Whether any member of the rollout has yet to finish its restart."""
        return bool(self.remaining_members or self.restarting_members)


def begin_member_restarts(rollout: Rollout, members: Mapping[str, SupervisedMember], names: list[str]) -> Rollout:
    """Return the rolling restart with the named members moved from remaining to restarting."""
    if not names:
        return rollout
    restarting_members = {**rollout.restarting_members, **{name: members[name].incarnation for name in names}}
    remaining_members = tuple(name for name in rollout.remaining_members if name not in names)
    return replace(
        rollout, remaining_members=remaining_members, restarting_members=MappingProxyType(restarting_members)
    )


def requeue_member(rollout: Rollout, name: str) -> Rollout:
    """Return the rolling restart with a member put back at the front of its queue."""
    restarting_members = {other: before for other, before in rollout.restarting_members.items() if other != name}
    return replace(
        rollout,
        remaining_members=(name, *rollout.remaining_members),
        restarting_members=MappingProxyType(restarting_members),
    )


def remove_from_rollout(rollout: Rollout, name: str) -> Rollout:
    """Remove a member from the queue of a rolling restart, because an operator has stopped it."""
    return replace(rollout, remaining_members=tuple(other for other in rollout.remaining_members if other != name))


def advance_rollout(
    rollout: Rollout, members: Mapping[str, SupervisedMember], unconfirmed_members: AbstractSet[str] = frozenset()
) -> Rollout:
    """Return the progress of a rolling restart, with the members that are done removed from it.

    A member is done when its new process serves and is offered to clients, or when it has completed its work, was
    stopped or is no longer configured. If a new process fails to serve, the rolling restart is aborted.
    """
    if not rollout.is_active:
        return rollout
    remaining_members = tuple(
        name for name in rollout.remaining_members if name in members and members[name].configured
    )
    restarting_members: dict[str, int] = {}
    for name, before in rollout.restarting_members.items():
        member = members.get(name)
        if member is None or (member.incarnation == before and not member.should_run):
            continue
        awaits_offer = member.state in HEALTHY_STATES and name in unconfirmed_members
        if member.incarnation == before or member.state is MemberState.STARTING or awaits_offer:
            restarting_members[name] = before
        elif member.state not in SUCCESSFULLY_STARTED_STATES and not member.completed:
            return abort_rollout(
                replace(rollout, remaining_members=remaining_members),
                f"{name} did not serve after its restart: {member.reason}",
            )
    return replace(
        rollout, remaining_members=remaining_members, restarting_members=MappingProxyType(restarting_members)
    )


def abort_rollout_if_stuck(rollout: Rollout, failed_members: Sequence[str], max_unavailable: int) -> Rollout:
    """Abort a rolling restart if its failed members have used up `max_unavailable`."""
    if not rollout.remaining_members or rollout.restarting_members or len(failed_members) < max_unavailable:
        return rollout
    return abort_rollout(
        rollout, f"{', '.join(failed_members)} failed, and no more than {max_unavailable} may be down (maxUnavailable)"
    )


def abort_rollout(rollout: Rollout, reason: str) -> Rollout:
    """Return an aborted rolling restart, whose reason also names the members that were not restarted."""
    spared = (
        f"{', '.join(rollout.remaining_members)} not restarted" if rollout.remaining_members else "it was the last one"
    )
    return Rollout(abort_reason=f"{reason}; {spared}", rolling_restart_count=rollout.rolling_restart_count)
