"""Decides how a restore becomes the leader of all groups, so that no leader works on half of the data.

The restore is a candidate like any member, and asks each leader to hand over to it. So the leader's work ends in order,
and each term after the restore is a new one. All keys are under the restore's lease, and vanish if it is interrupted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import RESTORE, Group, HandOver, applied, hand_over_value, reason_value
from quaestor_actors.core.store import Delete, KeyValue, Operation, Put


def list_groups(entries: Iterable[KeyValue]) -> dict[str, Group]:
    """Return the groups that have keys among these."""
    by_group: dict[str, list[KeyValue]] = {}
    for entry in entries:
        if (parsed := keys.parse(entry.key)) is not None:
            by_group.setdefault(parsed.group, []).append(entry)
    return {name: applied(Group(), found, is_first_look=True)[0] for name, found in by_group.items()}


def find_leaders(groups: Mapping[str, Group], lease: int = 0) -> dict[str, str]:
    """Return the leaders that must hand over, by group. Other programs in an election cannot be asked."""
    leaders = {name: group.leader for name, group in groups.items() if group.leader is not None}
    return {name: each.value for name, each in leaders.items() if each.lease != lease and keys.is_of_member(each)}


def take_over(groups: Mapping[str, Group], restored: Iterable[str], lease: int, by: str) -> Iterator[Operation]:
    """Yield the next operations. The restore leads when there are none, and `find_leaders` finds none.

    Args:
        groups: as the store has them now.
        restored: the groups of the backup. Nobody may begin to lead them either.
        lease: that of the restore.
        by: its user, for people.
    """
    leaders = find_leaders(groups, lease)
    for name in sorted({*restored, *leaders}):
        group, own = groups.get(name, Group()), keys.candidate_key(name, lease, RESTORE)
        if own not in group.candidates:
            yield Put(key=own, value=RESTORE, lease=lease)
        request = HandOver(token=group.token, to=RESTORE, by=by)
        if name in leaders and group.hand_over != request:
            yield Put(key=keys.hand_over_key(name), value=hand_over_value(request), lease=lease)


def stand_back(group: str, lease: int) -> list[Operation]:
    """Return the transaction that lets the next member lead, and tells it why."""
    why = Put(key=keys.why_key(group), value=reason_value(RESTORE, "the backup is restored"), lease=lease)
    return [Delete(key=keys.candidate_key(group, lease, RESTORE)), why]
