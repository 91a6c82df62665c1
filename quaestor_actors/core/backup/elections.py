"""Decides how a restore becomes the leader of all groups, so that no leader works on half of the data.

The restore is a candidate like any member, and asks each leader to hand over to it. So the leader's work ends in order,
and each term after the restore is a new one. All keys are under the restore's lease, and vanish if it is interrupted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.group import (
    BACKUP_RESTORE_CANDIDATE_NAME,
    GroupState,
    HandOverRequest,
    apply_group_events,
    encode_end_reason,
    encode_hand_over,
)
from quaestor_actors.core.store import Delete, KeyValue, Operation, Put


def list_groups(entries: Iterable[KeyValue]) -> dict[str, GroupState]:
    """Return the state of each group that has keys among these etcd entries, by group name."""
    by_group: dict[str, list[KeyValue]] = {}
    for entry in entries:
        if (parsed := keys.parse_group_key(entry.key)) is not None:
            by_group.setdefault(parsed.group, []).append(entry)
    return {
        name: apply_group_events(GroupState(), found, is_initial_snapshot=True)[0] for name, found in by_group.items()
    }


def find_leaders_to_replace(groups: Mapping[str, GroupState], lease: int = 0) -> dict[str, str]:
    """Return the leaders that must hand over their leadership to the restore, by group.

    Other programs that take part in an election cannot be asked to hand over.
    """
    leaders = {name: group.leader for name, group in groups.items() if group.leader is not None}
    return {
        name: each.value for name, each in leaders.items() if each.lease != lease and keys.is_member_candidate(each)
    }


def plan_takeover(
    groups: Mapping[str, GroupState], restored_groups: Iterable[str], lease: int, by: str
) -> Iterator[Operation]:
    """Yield the next etcd writes that make the restore command the leader of all groups.

    The restore leads when there are no more operations, and `find_leaders_to_replace` finds no leader.
    Nobody may begin to lead the `restored_groups` of the backup either. `by` names the user who restores.
    """
    leaders = find_leaders_to_replace(groups, lease)
    for name in sorted({*restored_groups, *leaders}):
        group = groups.get(name, GroupState())
        own = keys.build_candidate_key(name, lease, BACKUP_RESTORE_CANDIDATE_NAME)
        if own not in group.candidates:
            yield Put(key=own, value=BACKUP_RESTORE_CANDIDATE_NAME, lease=lease)
        request = HandOverRequest(token=group.token, next_leader=BACKUP_RESTORE_CANDIDATE_NAME, requester=by)
        if name in leaders and group.hand_over != request:
            yield Put(key=keys.build_hand_over_key(name), value=encode_hand_over(request), lease=lease)


def plan_resignation(group: str, lease: int) -> list[Operation]:
    """Return the operations that end the restore's leadership of a group, and tell the next leader why."""
    why = Put(
        key=keys.build_end_reason_key(group),
        value=encode_end_reason(BACKUP_RESTORE_CANDIDATE_NAME, "the backup is restored"),
        lease=lease,
    )
    return [Delete(key=keys.build_candidate_key(group, lease, BACKUP_RESTORE_CANDIDATE_NAME)), why]
