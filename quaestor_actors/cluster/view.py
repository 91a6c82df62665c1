"""This process's view of its group, and the events that result from comparing two views."""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from typing import TYPE_CHECKING, NamedTuple

from quaestor_actors.cluster.peer import Changed, Event, Joined, LeaderChanged, Left, Peer

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import GroupMemberJson

_UNKNOWN_REASON = "this process had lost its connection meanwhile"
"""For changes for which the daemon has sent none."""


class GroupView(NamedTuple):
    """The members and the leader of the group, as far as this process knows them."""

    peers: Mapping[str, Peer]
    """The members, by identifier."""
    leader: Peer | None = None


EMPTY_VIEW = GroupView({})


def build_view(peers: Mapping[str, Peer], leader: str | None) -> GroupView:
    found = {name: with_leader_flag(peer, is_leader=name == leader) for name, peer in peers.items()}
    if leader is None:
        return GroupView(found)
    # A program that takes part in etcd's own election is no member.
    return GroupView(found, found.get(leader) or Peer("", 0, leader, {}, is_leader=True))


def with_leader_flag(peer: Peer, *, is_leader: bool) -> Peer:
    if peer.is_leader == is_leader:
        return peer
    found = copy(peer)
    found.is_leader = is_leader
    return found


def parse_peer(document: GroupMemberJson) -> Peer:
    return Peer(
        document["host"],
        document["port"],
        document["identifier"],
        document["metadata"],
        standby=document["standby"],
        machine=document["machine"],
        pid=document["pid"],
        since=document["since"],
    )


def diff_views(before: GroupView, after: GroupView, reasons: Mapping[str, str], why: str) -> list[Event]:
    """`reasons` are for the members that are gone, and `why` is for a change of leader."""
    events: list[Event] = []
    for name, peer in after.peers.items():
        previous = before.peers.get(name)
        if previous is None:
            events.append(Joined(peer))
        elif previous is not peer and with_leader_flag(previous, is_leader=peer.is_leader) != peer:
            events.append(Changed(peer))
    gone = (peer for name, peer in before.peers.items() if name not in after.peers)
    events += (Left(peer, reasons.get(peer.identifier, _UNKNOWN_REASON)) for peer in gone)
    old, new = before.leader, after.leader
    if (None if old is None else old.identifier) != (None if new is None else new.identifier):
        events.append(LeaderChanged(old, new, why or _UNKNOWN_REASON))
    return events
