"""Pure functions that turn the peers daemon's status into tables of groups, members and leaders."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, TypedDict

from quaestor_actors.cluster.snapshot_states import PeerRole
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.etcd.space import is_database_full_error
from quaestor_actors.core.location import join_address
from quaestor_actors.operations.views.fields import Age, Count, Field, Filled, SchemaVersionField, Time, build_document
from quaestor_actors.operations.views.listing import Colour, Column, OutputListing, Tier, build_since_column
from quaestor_actors.operations.views.peers_etcd import (
    GroupEtcdDocument,
    GroupEtcdView,
    format_etcd_problems,
    parse_group_etcd,
)
from quaestor_actors.operations.views.text import MISSING, format_count
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import DaemonSnapshot, GroupSnapshot, LeaderSnapshot, PeerSnapshot
    from quaestor_actors.util.json_types import JsonObject


MAX_GROUPS_IN_STATUS = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerView:
    identifier: str
    role: str
    """The value of a `PeerRole`. A newer peers daemon may report other roles."""
    since: float | None
    """For a leader the start of its term, and for other members the time when they joined."""
    joined_at: float | None
    """None for a program that takes part in the election directly through etcd, without a peers daemon."""
    machine: str = ""
    pid: int | None = None
    host: str = ""
    port: int = 0
    metadata: JsonObject
    standby: bool = False
    is_local: bool = False
    """Whether the member joined through this machine's peers daemon."""
    boot_id: str = ""
    """Of the member's machine; empty if it is unknown."""

    @property
    def name(self) -> str:
        """Such as `Worker/2@a1`. An identifier that has the machine, such as the default `a1-4121`, stays as it is."""
        has_machine = self.identifier.endswith(f"@{self.machine}") or self.identifier == f"{self.machine}-{self.pid}"
        return self.identifier if not self.machine or has_machine else f"{self.identifier}@{self.machine}"


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupView:
    group: str
    store: GroupEtcdView
    leader: PeerView | None
    token: int | None
    """The fencing token of the current term."""
    why: str
    """The reason of the last change of leader."""
    leader_changes: int
    """The number of leader changes that the peers daemon has seen."""
    peers: tuple[PeerView, ...]
    """Sorted by identifier. A leader that is not a member comes last."""


def parse_groups(reply: DaemonSnapshot) -> tuple[GroupView, ...]:
    """Parse the groups in the peers daemon's status reply, merge duplicates, and sort them by name.

    The daemon reports a group several times if local members use different lease durations, or spell the endpoints of
    the same etcd differently. The duplicates differ only in which members they mark as local.
    """
    found: dict[tuple[object, ...], GroupView] = {}
    for store in reply["stores"]:
        view = parse_group_etcd(store)
        for document in store["groups"]:
            group = _parse_group(document, view)
            if not group.peers:
                # All its members have left.
                continue
            content = (group.group, group.token, *((peer.identifier, peer.joined_at) for peer in group.peers))
            found[content] = _merge(found[content], group) if content in found else group
    return tuple(sorted(found.values(), key=lambda one: (one.group, one.store.name)))


def _parse_group(document: GroupSnapshot, store: GroupEtcdView) -> GroupView:
    leader = document["leader"] if store.knows_leaders else None
    peers = [_parse_peer(each, leader) for each in document["peers"]]
    if not store.knows_leaders:
        peers = [
            replace(each, role=PeerRole.UNKNOWN, since=None) if each.role == PeerRole.LEADS else each for each in peers
        ]
    leading = None
    if leader is not None:
        leading = next((each for each in peers if each.identifier == leader["identifier"]), None)
        if leading is None:
            # Another program takes part in the election.
            leading = PeerView(
                identifier=leader["identifier"],
                role=PeerRole.LEADS,
                since=leader.get("since"),
                joined_at=None,
                metadata={},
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


def _parse_peer(document: PeerSnapshot, leader: LeaderSnapshot | None) -> PeerView:
    leads = leader is not None and leader["identifier"] == document["identifier"]
    return PeerView(
        identifier=document["identifier"],
        role=document["role"],
        since=leader.get("since") if leads and leader is not None else document["since"],
        joined_at=document["since"],
        machine=document["machine"],
        pid=document["pid"],
        host=document["host"],
        port=document["port"],
        metadata=document["metadata"],
        standby=document["standby"],
        is_local=document["is_here"],
        boot_id=document.get("boot", ""),
    )


def _merge(one: GroupView, other: GroupView) -> GroupView:
    here = {each.identifier for view in (one, other) for each in view.peers if each.is_local}
    better = one if any(each.is_local for each in one.peers) else other
    peers = tuple(replace(each, is_local=each.identifier in here) for each in better.peers)
    return replace(better, peers=peers)


# The table

_ROLE_COLOURS: dict[str, Colour] = {PeerRole.LEADS: Colour.GREEN, PeerRole.UNKNOWN: Colour.YELLOW}


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerRow:
    group: GroupView
    peer: PeerView


def build_peers_listing(
    groups: Sequence[GroupView], stores: Sequence[GroupEtcdView], *, now: float, remarks: Sequence[str] = ()
) -> OutputListing[PeerRow]:
    """`stores` are the etcds of these groups, or of members that have not joined yet."""
    rows = [PeerRow(group=group, peer=peer) for group in groups for peer in sort_peers(group)]
    return OutputListing(
        columns=_build_columns(now),
        rows=rows,
        document=build_document(PeersDocument, now=now, groups=groups, etcds=stores),
        header_lines=format_etcd_problems(stores, now),
        remarks=(
            *(
                f"{group.group} has no leader: {explain_missing_leader(group)}"
                for group in groups
                if group.leader is None and has_elections(group)
            ),
            *remarks,
        ),
    )


def sort_peers(group: GroupView) -> list[PeerView]:
    """Return the members of a group: the leader first, and standby members last."""
    places: dict[str, int] = {PeerRole.LEADS: 0, PeerRole.UNKNOWN: 0, PeerRole.STANDBY: 2}
    return sorted(group.peers, key=lambda one: (places.get(one.role, 1), one.identifier))


def has_elections(group: GroupView) -> bool:
    return any(
        peer.role in {PeerRole.LEADS, PeerRole.FOLLOWS, PeerRole.STANDBY, PeerRole.UNKNOWN} for peer in group.peers
    )


def explain_missing_leader(group: GroupView) -> str:
    if group.store.last_error:
        return "etcd is full" if is_database_full_error(group.store.last_error) else "etcd does not answer"
    if all(peer.role != PeerRole.FOLLOWS for peer in group.peers):
        return "all its members are on standby"
    return "an election is under way"


def _build_columns(now: float) -> tuple[Column[PeerRow], ...]:
    return (
        Column(title="GROUP", text=lambda one: one.group.group),
        Column(title="MEMBER", text=lambda one: one.peer.identifier),
        Column(title="HOST", text=lambda one: one.peer.machine or None, tier=Tier.CONDENSED),
        Column(title="ROLE", text=lambda one: one.peer.role, colour=lambda one: _ROLE_COLOURS.get(one.peer.role)),
        build_since_column(lambda one: one.peer.since, now, tier=Tier.CONDENSED),
        Column(title="PID", text=lambda one: one.peer.pid or None, tier=Tier.FULL),
        Column(title="ADDRESS", text=lambda one: format_peer_address(one.peer), tier=Tier.WIDE),
        Column(title="ETCD", text=lambda one: one.group.store.name, tier=Tier.WIDE),
        Column(
            title="METADATA",
            text=lambda one: format_metadata(one.peer.metadata),
            tsv=lambda one: json.dumps(dict(one.peer.metadata), separators=(",", ":")),
            is_flexible=True,
        ),
    )


def format_peer_address(peer: PeerView) -> str:
    """Return the address at which others reach a member: its host, and its port if it has given one."""
    return join_address(peer.host, peer.port) if peer.port else peer.host or MISSING


def format_metadata(metadata: JsonObject) -> str:
    """Format a member's metadata as `key=value` pairs: `http=10.0.0.7:8080 zone={"a":1}`."""
    texts = {
        key: value if isinstance(value, str) else json.dumps(value, separators=(",", ":"))
        for key, value in metadata.items()
    }
    return " ".join(f"{key}={value}" for key, value in texts.items()) or MISSING


# Lines for `quaestor status`


def format_group_lines(groups: Sequence[GroupView], stores: Sequence[GroupEtcdView], now: float) -> tuple[str, ...]:
    """Groups without a leader come first."""
    ordered = sorted(groups, key=lambda one: one.leader is not None or not has_elections(one))
    visible_groups, left = ordered[:MAX_GROUPS_IN_STATUS], len(ordered) - MAX_GROUPS_IN_STATUS
    lines = [
        *format_etcd_problems(stores, now),
        *(f"group {group.group}: {summarise_group(group, now)}" for group in visible_groups),
    ]
    return (*lines, f"{left} more: `quaestor peers` shows all groups") if left > 0 else tuple(lines)


def summarise_group(group: GroupView, now: float) -> str:
    """Summarise a group in one line: `server_a@a1 has led for 3m12s, 3 members, 1 standby`."""
    members = [peer for peer in group.peers if peer.joined_at is not None]
    standby = sum(peer.role == PeerRole.STANDBY for peer in members)
    parts = [format_count(len(members), "member"), *([f"{standby} standby"] if standby else [])]
    if has_elections(group):
        parts.insert(0, _describe_leader(group, now))
    return ", ".join(parts)


def _describe_leader(group: GroupView, now: float) -> str:
    if group.leader is None:
        return f"no leader ({explain_missing_leader(group)})"
    if group.leader.since is None:
        return f"{group.leader.name} leads"
    return f"{group.leader.name} has led for {format_duration(now - group.leader.since)}"


# Documents for JSON


class PeerDocument(TypedDict):
    """A process that has joined a group."""

    member: Annotated[str, Field("identifier")]
    """Its identifier."""
    role: Annotated[str, Field(examples=PeerRole)]
    """`member`: the group has no elections."""
    since: Time | None
    """ISO 8601: the beginning of the role: for a leader that of its term, for others the time of joining; null:
    unknown.
    """
    for_s: Age | None
    """Time since then, in seconds."""
    joined: Annotated[Time | None, Field("joined_at")]
    """ISO 8601; null: another program takes part in the election through etcd itself."""
    machine: str
    """The name of its host."""
    pid: int | None
    host: str
    """The address at which others reach it."""
    port: int
    """0: it has named none."""
    metadata: Mapping[str, object]
    """The member's own; any JSON object."""
    standby: bool
    """It never leads."""
    is_here: Annotated[bool, Field("is_local")]
    """It runs on this host, as a process of this user."""


class GroupDocument(TypedDict):
    """A group of services."""

    group: str
    leader: Annotated[str | None, Field("leader.identifier")]
    """The leader's identifier; null: nobody leads, or the group has no elections."""
    token: int | None
    """The token of the current term. It is greater in each term."""
    why: str
    """The reason of the last change of leader, as readable text; empty: the peers daemon has seen none."""
    leader_changes: Count
    """Changes of leader since the peers daemon started."""
    etcd: Annotated[str, Field("store.name")]
    """The address of the group's etcd, as readable text."""
    trouble: Annotated[Filled | None, Field("store.last_error")]
    """The reason why this etcd does not answer; null: it does. Otherwise this is the last known state."""
    lease_s: Annotated[float, Field("store.lease_s")]
    """The time of this host's lease."""
    lease_left_s: Annotated[float | None, Field("store.lease_left_s")]
    """The rest of it; null: the host has no lease."""
    members: Annotated[Sequence[PeerDocument], Field(lambda group, _now: sort_peers(group))]


class PeersDocument(SchemaVersionField):
    """`quaestor peers -o json`."""

    groups: Sequence[GroupDocument]
    etcds: Sequence[GroupEtcdDocument]
