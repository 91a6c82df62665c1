"""Tracks a group's members and leader by applying the changes of the group's etcd keys."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from operator import attrgetter
from typing import TypeVar

from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.keys import GroupKey, GroupKeyKind
from quaestor_actors.core.peers.peer import PeerRecord, decode_peer
from quaestor_actors.core.store import Deleted, KeyValue
from quaestor_actors.util.data_classes import dataclass

T = TypeVar("T")

HOST_LOST_REASON = "its host, or the connection from there to etcd, was lost"
"""The reason that is given when a membership or term ends and no peers daemon has reported why."""
BACKUP_RESTORE_CANDIDATE_NAME = "quaestor restore"
"""The name under which the command `quaestor restore` runs for leader of a group.

While the command leads, no member does, so it can write the backup undisturbed.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredMember:
    peer: PeerRecord
    encoded_peer: str
    """The text from which `peer` was decoded."""
    revision: int
    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOverRequest:
    token: int
    """The fencing token of the term that is to end."""
    next_leader: str
    """The identifier of the next leader, or empty for the next candidate in line."""
    requester: str
    """Who made the request, for people to read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupState:
    """Treat the mappings as read-only."""

    members: Mapping[str, StoredMember] = field(default_factory=dict)
    """By identifier."""
    candidates: Mapping[str, KeyValue] = field(default_factory=dict)
    """By etcd key. Each value is a member's identifier, or the name of another program."""
    leader: KeyValue | None = None
    """The candidate whose key was created first. The revision of that creation is the fencing token of the term."""
    hand_over: HandOverRequest | None = None
    leader_change_reason: str = ""
    leader_change_count: int = 0

    @property
    def token(self) -> int:
        """The fencing token of the current term, or 0 if no member leads."""
        return 0 if self.leader is None else self.leader.create_revision

    @property
    def has_undrained_candidate(self) -> bool:
        """Whether a member whose host is not drained takes part in the election."""
        members = (self.members.get(each.value) for each in self.candidates.values())
        return any(each is not None and each.peer.may_lead and not each.peer.is_drained for each in members)

    @property
    def is_being_restored(self) -> bool:
        """Whether a restore from a backup holds the group's leadership, so that no member leads."""
        return (
            self.leader is not None
            and self.leader.value == BACKUP_RESTORE_CANDIDATE_NAME
            and BACKUP_RESTORE_CANDIDATE_NAME not in self.members
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupChange:
    changed: tuple[PeerRecord, ...] = ()
    """The members that are new or have changed."""
    departed: tuple[tuple[PeerRecord, str], ...] = ()
    """The members that have left, each with the reason."""
    joined: frozenset[str] = frozenset()
    """The identifiers of the new members."""
    has_new_leader: bool = False
    reason: str = ""
    """Why there is a new leader."""
    affected: tuple[str, ...] = ()
    """The identifiers of the members whose keys have changed, and of the old and the new leader."""


def apply_group_events(
    group: GroupState, events: Iterable[KeyValue | Deleted], *, is_initial_snapshot: bool = False
) -> tuple[GroupState, GroupChange]:
    """Apply etcd's watch events, in their order.

    The reason for the end of a key is in another key, which is written in the same transaction. An initial snapshot
    is the whole content, which was unknown before, so its leader does not count as a change.
    """
    after, concerned, reasons = _apply_keys(group, events)
    leaders = {each.value: None for each in (group.leader, after.leader) if each is not None}
    known, members = group.members, after.members
    changed = [name for name in concerned if name in members and members[name] is not known.get(name)]
    gone = [name for name in concerned if name in known and name not in members]
    change = GroupChange(
        changed=tuple(members[name].peer for name in changed),
        departed=tuple((known[name].peer, reasons.get(name, HOST_LOST_REASON)) for name in gone),
        joined=frozenset(name for name in changed if name not in known),
        has_new_leader=after.token != group.token,
        affected=tuple(leaders | concerned),
    )
    if not change.has_new_leader or is_initial_snapshot:
        return after, change
    previous = "" if group.leader is None else group.leader.value
    why = f"{previous}: {reasons.get(previous, HOST_LOST_REASON)}" if previous else "it was first in line"
    after = replace(after, leader_change_reason=why, leader_change_count=group.leader_change_count + 1)
    return after, replace(change, reason=why)


def _apply_keys(
    group: GroupState, events: Iterable[KeyValue | Deleted]
) -> tuple[GroupState, dict[str, None], dict[str, str]]:
    """Return the group after the events, the affected identifiers, and the reasons why keys were deleted."""
    members, candidates, hand_over = dict(group.members), dict(group.candidates), group.hand_over
    concerned: dict[str, None] = {}
    reasons: dict[str, str] = {}
    for event in events:
        entry = event if isinstance(event, KeyValue) else None
        match keys.parse_group_key(event.key):
            case GroupKey(kind=GroupKeyKind.MEMBERS, name=name):
                known = members.get(name)
                member = None if entry is None else _decode_member(name, entry, known)
                if member is not known:
                    _set_or_delete(members, name, member)
                    concerned[name] = None
            case GroupKey(kind=GroupKeyKind.LEADER):
                previous = candidates.get(event.key)
                if entry != previous:
                    _set_or_delete(candidates, event.key, entry)
                    concerned |= {each.value: None for each in (previous, entry) if each is not None}
            case GroupKey(kind=GroupKeyKind.HAND_OVER):
                hand_over = None if entry is None else _decode_hand_over(entry.value)
            case GroupKey(kind=GroupKeyKind.WHY) if entry is not None:
                reasons |= _decode_end_reason(entry.value)
    leader = min(candidates.values(), key=attrgetter("create_revision"), default=None)
    after = replace(group, members=members, candidates=candidates, leader=leader, hand_over=hand_over)
    return after, concerned, reasons


def encode_end_reason(identifier: str, why: str) -> str:
    return json.dumps({"identifier": identifier, "why": why})


def encode_hand_over(request: HandOverRequest) -> str:
    return json.dumps({"token": request.token, "to": request.next_leader, "by": request.requester})


def _set_or_delete(entries: dict[str, T], key: str, value: T | None) -> None:
    if value is None:
        entries.pop(key, None)
    else:
        entries[key] = value


def _decode_member(identifier: str, entry: KeyValue, previous: StoredMember | None) -> StoredMember:
    """Return `previous` itself if the entry has not changed."""
    stored = entry.mod_revision, entry.lease, entry.value
    if previous is not None and (previous.revision, previous.lease, previous.encoded_peer) == stored:
        return previous
    peer = decode_peer(identifier, entry.value)
    return StoredMember(peer=peer, encoded_peer=entry.value, revision=entry.mod_revision, lease=entry.lease)


def _decode_end_reason(text: str) -> dict[str, str]:
    try:
        document = json.loads(text)
        return {str(document["identifier"]): str(document["why"])}
    except ValueError, KeyError, TypeError, RecursionError:
        return {}


def _decode_hand_over(text: str) -> HandOverRequest | None:
    try:
        document = json.loads(text)
        return HandOverRequest(
            token=int(document["token"]), next_leader=str(document["to"] or ""), requester=str(document["by"])
        )
    except ValueError, KeyError, TypeError, RecursionError:
        return None
