"""Groups of services, their members and leaders, from the answer of the peers daemon to lists. Pure functions."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quaestor_actors.core.etcd.space import is_full_refusal
from quaestor_actors.core.location import join_address
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Column, ShownList, Tier, since_column
from quaestor_actors.operations.views.peers_etcd import StoreView, store_document, store_lines, store_of
from quaestor_actors.operations.views.text import NOTHING, age, moment

LEADS = "leads"
FOLLOWS = "follows"
STANDBY = "standby"
UNKNOWN = "unknown"
"""The role of the last known leader while etcd does not answer."""

MOST_LINES = 5
"""`quaestor status` has lines for so many groups."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerView:
    """A member of a group."""

    identifier: str
    role: str
    """`leads`, `follows`, `standby`, `unknown`, or `member` in a group without elections."""
    since: float | None
    """When its role began, in seconds since the epoch: a leader's with its term, any other with its joining."""
    joined: float | None
    """None: it takes part through etcd alone, and no peers daemon knows it."""
    machine: str = ""
    pid: int | None = None
    host: str = ""
    port: int = 0
    metadata: Mapping[str, Any]
    standby: bool = False
    is_here: bool = False
    """It joined through the peers daemon that answers."""
    boot: str = ""
    """The boot of its machine; empty: not known."""

    @property
    def name(self) -> str:
        """Its identifier with its machine. Default identifiers have that already: `Worker/2@a1`, `a1-4121`."""
        has_machine = self.identifier.endswith(f"@{self.machine}") or self.identifier == f"{self.machine}-{self.pid}"
        return self.identifier if not self.machine or has_machine else f"{self.identifier}@{self.machine}"


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupView:
    """A group at one moment."""

    group: str
    store: StoreView
    leader: PeerView | None
    token: int | None
    """That of the present term."""
    why: str
    """The reason of the last change of leader."""
    leader_changes: int
    """How many the daemon has seen."""
    peers: tuple[PeerView, ...]
    """By identifier, and after them a leader that is no member."""


def groups_of(shown: Mapping[str, Any]) -> tuple[GroupView, ...]:
    """Return the groups in an answer of the peers daemon, by name.

    The daemon shows a group several times if its members here have chosen different times for their leases, or name the
    endpoints of one etcd differently. These views differ in which of the members are here.
    """
    found: dict[tuple[Any, ...], GroupView] = {}
    for store in shown["stores"]:
        view = store_of(store)
        for document in store["groups"]:
            group = _group(document, view)
            if not group.peers:
                # All its members have left.
                continue
            content = (group.group, group.token, *((peer.identifier, peer.joined) for peer in group.peers))
            found[content] = _merged(found[content], group) if content in found else group
    return tuple(sorted(found.values(), key=lambda one: (one.group, one.store.name)))


def _group(document: Mapping[str, Any], store: StoreView) -> GroupView:
    leader = document["leader"] if store.is_current else None
    peers = [_peer(each, leader) for each in document["peers"]]
    if not store.is_current:
        peers = [replace(each, role=UNKNOWN, since=None) if each.role == LEADS else each for each in peers]
    leading = None
    if leader is not None:
        leading = next((each for each in peers if each.identifier == leader["identifier"]), None)
        if leading is None:
            # Another program takes part in the election.
            leading = PeerView(
                identifier=leader["identifier"], role=LEADS, since=leader.get("since"), joined=None, metadata={}
            )
            peers.append(leading)
    return GroupView(
        group=document["group"],
        store=store,
        leader=leading,
        token=None if leader is None else leader["token"],
        why=document["why"] or "",
        leader_changes=document["leader_changes"],
        peers=tuple(peers),
    )


def _peer(document: Mapping[str, Any], leader: Mapping[str, Any] | None) -> PeerView:
    leads = leader is not None and leader["identifier"] == document["identifier"]
    return PeerView(
        identifier=document["identifier"],
        role=document["role"],
        since=leader.get("since") if leads and leader is not None else document["since"],
        joined=document["since"],
        machine=document["machine"],
        pid=document["pid"],
        host=document["host"],
        port=document["port"],
        metadata=document["metadata"],
        standby=document["standby"],
        is_here=document["is_here"],
        boot=document.get("boot", ""),
    )


def _merged(one: GroupView, other: GroupView) -> GroupView:
    here = {each.identifier for view in (one, other) for each in view.peers if each.is_here}
    better = one if any(each.is_here for each in one.peers) else other
    peers = tuple(replace(each, is_here=each.identifier in here) for each in better.peers)
    return replace(better, peers=peers)


# The table

_COLOURS = {LEADS: Colour.GREEN, UNKNOWN: Colour.YELLOW}


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerRow:
    """A member in the table."""

    group: GroupView
    peer: PeerView


def peers_listing(
    groups: Sequence[GroupView], stores: Sequence[StoreView], *, now: float, notes: Sequence[str] = ()
) -> ShownList[PeerRow]:
    """Return all members of groups, the leader of each group first.

    Args:
        groups: the groups.
        stores: the etcds of these groups, or of members that have not joined yet.
        now: seconds since the epoch.
        notes: added to the list's own remarks.
    """
    rows = [PeerRow(group=group, peer=peer) for group in groups for peer in in_order(group)]
    return ShownList(
        columns=_columns(now),
        rows=rows,
        document={
            "schemaVersion": SCHEMA_VERSION,
            "groups": [group_document(group, now) for group in groups],
            "etcds": [store_document(each) for each in stores],
        },
        head=store_lines(stores, now),
        notes=(
            *(
                f"{group.group} has no leader: {why_no_leader(group)}"
                for group in groups
                if group.leader is None and has_elections(group)
            ),
            *notes,
        ),
    )


def in_order(group: GroupView) -> list[PeerView]:
    """Return the members of a group: the leader first, and standby members last."""
    places = {LEADS: 0, UNKNOWN: 0, STANDBY: 2}
    return sorted(group.peers, key=lambda one: (places.get(one.role, 1), one.identifier))


def has_elections(group: GroupView) -> bool:
    """Return whether the group is one with a leader."""
    return any(peer.role in {LEADS, FOLLOWS, STANDBY, UNKNOWN} for peer in group.peers)


def why_no_leader(group: GroupView) -> str:
    """Return why no member leads a group with elections."""
    if group.store.trouble:
        return "etcd is full" if is_full_refusal(group.store.trouble) else "etcd does not answer"
    if all(peer.role != FOLLOWS for peer in group.peers):
        return "all its members are on standby"
    return "an election is under way"


def _columns(now: float) -> tuple[Column[PeerRow], ...]:
    return (
        Column(title="GROUP", text=lambda one: one.group.group),
        Column(title="MEMBER", text=lambda one: one.peer.identifier),
        Column(title="HOST", text=lambda one: one.peer.machine or NOTHING, tier=Tier.CONDENSED),
        Column(
            title="ROLE",
            text=lambda one: one.peer.role,
            colour=lambda one: _COLOURS.get(one.peer.role),
        ),
        since_column(lambda one: one.peer.since, now, tier=Tier.CONDENSED),
        Column(title="PID", text=lambda one: str(one.peer.pid or NOTHING), tier=Tier.FULL),
        Column(title="ADDRESS", text=lambda one: address_of(one.peer), tier=Tier.WIDE),
        Column(title="ETCD", text=lambda one: one.group.store.name, tier=Tier.WIDE),
        Column(
            title="METADATA",
            text=lambda one: metadata_text(one.peer.metadata),
            exact=lambda one: json.dumps(dict(one.peer.metadata), separators=(",", ":")),
            takes_rest=True,
        ),
    )


def address_of(peer: PeerView) -> str:
    """Return where others reach a member: its host, with the port if it has named one."""
    return join_address(peer.host, peer.port) if peer.port else peer.host or NOTHING


def metadata_text(metadata: Mapping[str, Any]) -> str:
    """Return metadata for people: `http=10.0.0.7:8080 zone={"a":1}`."""
    texts = {
        key: value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))
        for key, value in metadata.items()
    }
    return " ".join(f"{key}={value}" for key, value in texts.items()) or NOTHING


# Lines for `quaestor status`


def group_lines(groups: Sequence[GroupView], stores: Sequence[StoreView], now: float) -> tuple[str, ...]:
    """Return a line for each group; of many groups, those without a leader come first, and the rest is counted."""
    ordered = sorted(groups, key=lambda one: one.leader is not None or not has_elections(one))
    shown, left = ordered[:MOST_LINES], len(ordered) - MOST_LINES
    lines = [*store_lines(stores, now), *(f"group {group.group}: {summary(group, now)}" for group in shown)]
    return (*lines, f"{left} more: `quaestor peers` shows all groups") if left > 0 else tuple(lines)


def summary(group: GroupView, now: float) -> str:
    """Return the state of a group: `server_a@a1 leads since 3m12s, 3 members, 1 standby`."""
    members = [peer for peer in group.peers if peer.joined is not None]
    standby = sum(peer.role == STANDBY for peer in members)
    parts = [f"{len(members)} member{'' if len(members) == 1 else 's'}", *([f"{standby} standby"] if standby else [])]
    if has_elections(group):
        parts.insert(0, _leader_text(group, now))
    return ", ".join(parts)


def _leader_text(group: GroupView, now: float) -> str:
    if group.leader is None:
        return f"no leader ({why_no_leader(group)})"
    since = "" if group.leader.since is None else f" since {age(now - group.leader.since)}"
    return f"{group.leader.name} leads{since}"


# Everything as plain data. Within a schema version fields are only added.


def group_document(group: GroupView, now: float) -> dict[str, Any]:
    """Return a group as plain data."""
    leader = group.leader
    return {
        "group": group.group,
        "leader": None if leader is None else leader.identifier,
        "token": group.token,
        "why": group.why,
        "leader_changes": group.leader_changes,
        "etcd": group.store.name,
        "trouble": group.store.trouble or None,
        "lease_s": group.store.lease_s,
        "lease_left_s": group.store.lease_left_s,
        "members": [peer_document(peer, now) for peer in in_order(group)],
    }


def peer_document(peer: PeerView, now: float) -> dict[str, Any]:
    """Return a member as plain data."""
    return {
        "member": peer.identifier,
        "role": peer.role,
        "since": None if peer.since is None else moment(peer.since),
        "for_s": None if peer.since is None else round(max(0.0, now - peer.since), 3),
        "joined": None if peer.joined is None else moment(peer.joined),
        "machine": peer.machine,
        "pid": peer.pid,
        "host": peer.host,
        "port": peer.port,
        "metadata": dict(peer.metadata),
        "standby": peer.standby,
        "is_here": peer.is_here,
    }
