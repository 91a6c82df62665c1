"""The members of a group and its leader, as the store has them."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import TypeVar

from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.keys import Parsed, Part
from quaestor_actors.core.peers.peer import Peer, decode
from quaestor_actors.core.store import Deleted, KeyValue

T = TypeVar("T")

LOST = "its host, or the connection from there to etcd, was lost"
"""The reason for an end that no peers daemon has reported."""
RESTORE = "quaestor restore"
"""The name under which a restore takes part in elections."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """A member with its key."""

    peer: Peer
    value: str
    """The value of the key, from which `peer` was read."""
    revision: int
    """That of its last change."""
    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HandOver:
    """A request to the leader."""

    token: int
    """The term that is to end."""
    to: str
    """The next leader; empty: the next in line."""
    by: str
    """Its origin, for people."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """A group. Treat the mappings as read-only."""

    members: Mapping[str, Member] = field(default_factory=dict)
    """By identifier."""
    candidates: Mapping[str, KeyValue] = field(default_factory=dict)
    """By key; each value is an identifier, or the name that another program takes in the election."""
    leader: KeyValue | None = None
    """The candidate whose key was created first. That revision is the token of its term."""
    hand_over: HandOver | None = None
    why: str = ""
    """The reason of the last change of leader."""
    leader_changes: int = 0

    @property
    def token(self) -> int:
        """The token of the present term; 0: no member leads."""
        return 0 if self.leader is None else self.leader.create_revision

    @property
    def is_being_restored(self) -> bool:
        """Whether a restore has the leader's place. For members, nobody leads then."""
        return self.leader is not None and self.leader.value == RESTORE and RESTORE not in self.members


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupChange:
    """The difference between two states of a group."""

    changed: tuple[Peer, ...] = ()
    """Members that are new or have changed."""
    gone: tuple[tuple[Peer, str], ...] = ()
    """Former members, each with the reason."""
    joined: frozenset[str] = frozenset()
    """The identifiers of the new ones among `changed`."""
    has_new_leader: bool = False
    why: str = ""
    """The reason for a new leader."""
    concerned: tuple[str, ...] = ()
    """The identifiers of all members whose keys have changed, and those of both leaders."""


def applied(
    group: Group, events: Iterable[KeyValue | Deleted], *, is_first_look: bool = False
) -> tuple[Group, GroupChange]:
    """Return the group after some changes of its keys, and the difference.

    The reason for the end of a key is in another key, which is written in the same transaction.

    Args:
        group: the group before.
        events: the changes, in their order.
        is_first_look: the events are the whole content, which was unknown before, so a leader is not a new one.
    """
    after, concerned, reasons = _after(group, events)
    leaders = {each.value: None for each in (group.leader, after.leader) if each is not None}
    known, members = group.members, after.members
    changed = [name for name in concerned if name in members and members[name] is not known.get(name)]
    gone = [name for name in concerned if name in known and name not in members]
    change = GroupChange(
        changed=tuple(members[name].peer for name in changed),
        gone=tuple((known[name].peer, reasons.get(name, LOST)) for name in gone),
        joined=frozenset(name for name in changed if name not in known),
        has_new_leader=after.token != group.token,
        concerned=tuple(leaders | concerned),
    )
    if not change.has_new_leader or is_first_look:
        return after, change
    former = "" if group.leader is None else group.leader.value
    why = f"{former}: {reasons.get(former, LOST)}" if former else "it is the first that may lead"
    return replace(after, why=why, leader_changes=group.leader_changes + 1), replace(change, why=why)


def _after(group: Group, events: Iterable[KeyValue | Deleted]) -> tuple[Group, dict[str, None], dict[str, str]]:
    """Return the group after some changes, the names that they concern, and the reasons for the ends among them."""
    members, candidates, hand_over = dict(group.members), dict(group.candidates), group.hand_over
    concerned: dict[str, None] = {}
    reasons: dict[str, str] = {}
    for event in events:
        entry = event if isinstance(event, KeyValue) else None
        match keys.parse(event.key):
            case Parsed(part=Part.MEMBERS, name=name):
                known = members.get(name)
                member = None if entry is None else _member(name, entry, known)
                if member is not known:
                    _set(members, name, member)
                    concerned[name] = None
            case Parsed(part=Part.LEADER):
                former = candidates.get(event.key)
                if entry != former:
                    _set(candidates, event.key, entry)
                    concerned |= {each.value: None for each in (former, entry) if each is not None}
            case Parsed(part=Part.HAND_OVER):
                hand_over = None if entry is None else _hand_over(entry.value)
            case Parsed(part=Part.WHY) if entry is not None:
                reasons |= _reason(entry.value)
    leader = min(candidates.values(), key=attrgetter("create_revision"), default=None)
    after = replace(group, members=members, candidates=candidates, leader=leader, hand_over=hand_over)
    return after, concerned, reasons


def reason_value(identifier: str, why: str) -> str:
    """Return the value of the key with the reason for the end of a membership or term."""
    return json.dumps({"identifier": identifier, "why": why})


def hand_over_value(request: HandOver) -> str:
    """Return the value of the key with a request to the leader."""
    return json.dumps({"token": request.token, "to": request.to, "by": request.by})


def _set(entries: dict[str, T], key: str, value: T | None) -> None:
    if value is None:
        entries.pop(key, None)
    else:
        entries[key] = value


def _member(identifier: str, entry: KeyValue, former: Member | None) -> Member:
    """Return the member that a key describes; the same object as before if nothing has changed."""
    if former is not None and (former.revision, former.lease, former.value) == (
        entry.mod_revision,
        entry.lease,
        entry.value,
    ):
        return former
    peer = decode(identifier, entry.value)
    return Member(peer=peer, value=entry.value, revision=entry.mod_revision, lease=entry.lease)


def _reason(text: str) -> dict[str, str]:
    try:
        document = json.loads(text)
        return {str(document["identifier"]): str(document["why"])}
    except (ValueError, KeyError, TypeError, RecursionError):
        return {}


def _hand_over(text: str) -> HandOver | None:
    try:
        document = json.loads(text)
        return HandOver(token=int(document["token"]), to=str(document["to"] or ""), by=str(document["by"]))
    except (ValueError, KeyError, TypeError, RecursionError):
        return None
