"""Replaces members while the agent goes on serving: which members now, and how far a rolling restart has come.

With `max_surge` a member gets a successor beside it, and ends when that serves. Without, it ends first, and an agent
never has more than `max_unavailable` members away at once. Both hold for a rolling restart and a changed configuration
alike; recycling always ends the member first, because its memory may be needed. If a replacement fails before it has
served, a rolling restart is aborted: the other members would fail in the same way.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from types import MappingProxyType

from quaestor_actors.core.member.state import LIVE, UP, Member, MemberState

CHANGED = "its configuration changed"
BY_HAND = "restarted by hand, one after the other"
AWAY = frozenset(MemberState) - UP - {MemberState.STOPPED}
"""States in which a member is missed; a member that an operator stopped or drained is not missed."""
FREE = frozenset({MemberState.STARTING, MemberState.DRAINED, MemberState.DEGRADED})
"""States of a member that gets no requests, so that its end takes nothing away from clients."""
HAS_SERVED = UP | {MemberState.DEGRADED, MemberState.DRAINING}


@dataclass(frozen=True, slots=True, kw_only=True)
class Choice:
    """The members that are replaced now, each with the reason."""

    replaced: Mapping[str, str]
    """Their processes end first."""
    followed: Mapping[str, str]
    """Each gets a successor beside it, and ends when that serves."""
    watched: Sequence[str]
    """Members whose idleness must be watched."""


def choose(
    members: Mapping[str, Member],
    configured: Mapping[str, str],
    max_unavailable: int,
    idle: AbstractSet[str],
    by_hand: Mapping[str, str],
    *,
    max_surge: int = 0,
    beside: AbstractSet[str] = frozenset(),
    unconfirmed: AbstractSet[str] = frozenset(),
) -> Choice:
    """Return the members to replace now.

    A member that does not serve yet, or serves badly, is replaced at once if its specification has changed or an
    operator restarts it. Clients lose nothing, and the replacement may be the remedy.

    Args:
        members: all members of an agent.
        configured: the fingerprints of the configured members.
        max_unavailable: how many members may be away at once.
        idle: members that are idle at this moment.
        by_hand: members of a rolling restart whose turn is still to come, each with the reason.
        max_surge: how many members may have a second process; 0: each process ends before the next one starts.
        beside: members that have one.
        unconfirmed: members that the balancers do not offer again yet.
    """
    replaced: dict[str, str] = {}
    followed: dict[str, str] = {}
    for name, member in members.items():
        reason = _reason_to_replace(member, configured, by_hand)
        if member.state in FREE and name not in beside and reason is not None:
            replaced[name] = reason
    slots = max_unavailable - sum(member.state in AWAY for name, member in members.items() if name in configured)
    unfinished = {name for name in unconfirmed if name in members and members[name].state in UP}
    slots -= len(unfinished)
    for name, member in members.items():
        if member.state not in UP or name in replaced or name in beside or name in unfinished:
            continue
        reason = _reason_to_replace(member, configured, by_hand)
        if max_surge and reason is not None:
            if len(unfinished.union(beside)) + len(followed) < max_surge:
                followed[name] = reason
            continue
        if slots <= 0:
            continue
        if reason is None and member.due is not None and name in idle:
            reason = f"recycled: {member.due}"
        if reason is not None:
            replaced[name] = reason
            slots -= 1
    due = [name for name, member in members.items() if member.state in UP and member.due and not member.idle_watched]
    watched = [name for name in due if slots > 0 and name not in replaced]
    return Choice(replaced=replaced, followed=followed, watched=watched)


def outdated(members: Mapping[str, Member], configured: Mapping[str, str]) -> list[str]:
    """Return the members whose process was started from another specification than the current one."""
    return [name for name, member in members.items() if member.state in LIVE and _is_outdated(member, configured)]


def _reason_to_replace(member: Member, configured: Mapping[str, str], by_hand: Mapping[str, str]) -> str | None:
    if member.member_id not in configured:
        # It has to stop, which a new supervisor may not have begun yet.
        return None
    return CHANGED if _is_outdated(member, configured) else by_hand.get(member.member_id)


def _is_outdated(member: Member, configured: Mapping[str, str]) -> bool:
    has_own_process = member.process is not None and not member.foreign
    return has_own_process and member.fingerprint != configured.get(member.member_id, "")


# The progress of a rolling restart


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollout:
    """The last rolling restart of an agent."""

    reason: str = BY_HAND
    """Why its members restart, for people."""
    left: tuple[str, ...] = ()
    """Members whose turn is still to come."""
    under_way: Mapping[str, int] = field(default_factory=lambda: MappingProxyType({}))
    """Members that are restarting, each with its incarnation before the restart."""
    aborted: str = ""
    """Why it was aborted; empty: it was not."""
    number: int = 0
    """Counts the rolling restarts of the agent; 0: there was none."""

    @property
    def is_active(self) -> bool:
        """Return whether any of its members has still to restart."""
        return bool(self.left or self.under_way)


def begun(rollout: Rollout, members: Mapping[str, Member], names: list[str]) -> Rollout:
    """Return the rollout after these members have begun to restart."""
    if not names:
        return rollout
    under_way = {**rollout.under_way, **{name: members[name].incarnation for name in names}}
    left = tuple(name for name in rollout.left if name not in names)
    return replace(rollout, left=left, under_way=MappingProxyType(under_way))


def again(rollout: Rollout, name: str) -> Rollout:
    """Return the rollout with a member whose turn comes once more."""
    under_way = {other: before for other, before in rollout.under_way.items() if other != name}
    return replace(rollout, left=(name, *rollout.left), under_way=MappingProxyType(under_way))


def without(rollout: Rollout, name: str) -> Rollout:
    """Return the rollout without a member that an operator has stopped since."""
    return replace(rollout, left=tuple(other for other in rollout.left if other != name))


def advanced(rollout: Rollout, members: Mapping[str, Member], unconfirmed: AbstractSet[str] = frozenset()) -> Rollout:
    """Return the rollout without the members that are finished.

    A member is finished when it serves and is offered again, has done its work, was stopped, or left the configuration.
    """
    if not rollout.is_active:
        return rollout
    left = tuple(name for name in rollout.left if name in members and members[name].configured)
    under_way: dict[str, int] = {}
    for name, before in rollout.under_way.items():
        member = members.get(name)
        if member is None or (member.incarnation == before and not member.wanted):
            continue
        awaits_offer = member.state in UP and name in unconfirmed
        if member.incarnation == before or member.state is MemberState.STARTING or awaits_offer:
            under_way[name] = before
        elif member.state not in HAS_SERVED and not member.completed:
            return aborted(replace(rollout, left=left), f"{name} did not serve after its restart: {member.reason}")
    return replace(rollout, left=left, under_way=MappingProxyType(under_way))


def unless_stuck(rollout: Rollout, failed: Sequence[str], max_unavailable: int) -> Rollout:
    """Return the rollout, aborted if so many members have failed that no other member may go away."""
    if not rollout.left or rollout.under_way or len(failed) < max_unavailable:
        return rollout
    return aborted(rollout, f"{', '.join(failed)} failed, and no more than {max_unavailable} may be away")


def aborted(rollout: Rollout, reason: str) -> Rollout:
    """Return the rollout as aborted."""
    spared = f"{', '.join(rollout.left)} not restarted" if rollout.left else "it was the last one"
    return Rollout(aborted=f"{reason}; {spared}", number=rollout.number)
