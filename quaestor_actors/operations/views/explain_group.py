"""A group of services, or one of its members, on one screen: pure functions."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import tzinfo

from quaestor_actors.core.event import Event
from quaestor_actors.operations.views.events import event_columns, event_document
from quaestor_actors.operations.views.explain import event_lines, labelled
from quaestor_actors.operations.views.listing import SCHEMA_VERSION, Colour, Piece, ShownList
from quaestor_actors.operations.views.peers import (
    FOLLOWS,
    LEADS,
    STANDBY,
    UNKNOWN,
    GroupView,
    PeerView,
    address_of,
    group_document,
    has_elections,
    in_order,
    metadata_text,
    peer_document,
    summary,
    why_no_leader,
)
from quaestor_actors.operations.views.peers_etcd import host_text, trouble_text
from quaestor_actors.operations.views.text import NOTHING, age

MOST_MEMBERS = 10
"""The screen of a group names no more members than this."""

LED_BEFORE = "it led already when the peers daemon started"


@dataclass(frozen=True, slots=True, kw_only=True)
class ExplainedGroup:
    """Everything known about a group or one of its members, at one moment."""

    group: GroupView
    peer: PeerView | None
    """None: the group is explained."""
    events: tuple[Event, ...]
    """The newest first."""
    now: float
    """Seconds since the epoch."""

    @property
    def subject(self) -> str:
        """The name that `quaestor explain` takes."""
        return self.group.group if self.peer is None else f"{self.group.group}/{self.peer.identifier}"


def concerns(event: Event, group: GroupView, peer: PeerView | None) -> bool:
    """Return whether an event belongs on the screen: of a member, also when it began or ceased to lead."""
    if peer is None or event.subject == f"{group.group}/{peer.identifier}":
        return True
    return event.subject == group.group and peer.identifier in {event.before, event.after}


def group_listing(
    known: ExplainedGroup, *, width: int | None = None, is_wide: bool = False, zone: tzinfo | None = None
) -> ShownList[Event]:
    """Return the screen of a group or a member, as `explain_listing` does for a member of a cluster."""
    facts = _group_facts(known) if known.peer is None else _peer_facts(known, known.peer)
    above = [_title(known), *labelled(facts, None if is_wide else width)]
    has_subjects = any(event.subject != known.subject for event in known.events)
    return ShownList(
        columns=event_columns(zone),
        rows=known.events,
        document=_document(known),
        head=tuple("".join(text for text, _ in line) for line in above) if is_wide else (),
        drawing=None if is_wide else (*above, *event_lines(known.events, known.now, has_subjects=has_subjects)),
    )


def _title(known: ExplainedGroup) -> tuple[Piece, ...]:
    peer = known.peer
    if peer is None:
        return ((f"group {known.subject}: {summary(known.group, known.now)}", None),)
    since = "" if peer.since is None else f" for {age(known.now - peer.since)}"
    return (f"{known.subject}: ", None), (peer.role, Colour.GREEN if peer.role == LEADS else None), (since, None)


def _group_facts(known: ExplainedGroup) -> list[tuple[str, str]]:
    group = known.group
    facts = _election_facts(known)
    shown = in_order(group)
    for number, peer in enumerate(shown[:MOST_MEMBERS]):
        facts.append(("" if number else "members", _peer_text(peer, known.now)))
    if len(shown) > MOST_MEMBERS:
        facts.append(("", f"and {len(shown) - MOST_MEMBERS} more: quaestor peers {group.group}"))
    return [*facts, *_etcd_facts(group, known.now)]


def _election_facts(known: ExplainedGroup) -> list[tuple[str, str]]:
    group = known.group
    if not has_elections(group):
        return [("leader", "none: its members have joined without elections")]
    if group.leader is None:
        return [("before", group.why)] if group.why else []
    return [
        ("why", group.why or LED_BEFORE),
        ("term", f"{group.token}; changes of leader since the peers daemon started: {group.leader_changes}"),
        ("next", _successors(group)),
    ]


def _successors(group: GroupView) -> str:
    followers = sorted(peer.identifier for peer in group.peers if peer.role == FOLLOWS)
    if len(followers) > MOST_MEMBERS:
        return f"when it ends, one of {len(followers)} others leads"
    return f"when it ends, one of these leads: {', '.join(followers)}" if followers else "no other member may lead"


def _peer_facts(known: ExplainedGroup, peer: PeerView) -> list[tuple[str, str]]:
    group = known.group
    if peer.joined is None:
        return [
            ("why", "another program takes part in the election through etcd itself"),
            *_etcd_facts(group, known.now),
        ]
    leader = "none" if group.leader is None else group.leader.name
    whys = {
        LEADS: group.why or LED_BEFORE,
        FOLLOWS: f"the leader is {leader}",
        STANDBY: f"it never leads; the leader is {leader}",
        UNKNOWN: f"it was the leader; {why_no_leader(group)}",
    }
    return [
        ("why", whys.get(peer.role, "the group has no elections")),
        ("process", f"pid {peer.pid} on {peer.machine}, joined {age(known.now - peer.joined)} ago"),
        *([] if address_of(peer) == NOTHING else [("address", address_of(peer))]),
        ("metadata", metadata_text(peer.metadata)),
        *_etcd_facts(group, known.now),
    ]


def _peer_text(peer: PeerView, now: float) -> str:
    since = "" if peer.since is None else f" for {age(now - peer.since)}"
    return f"{peer.name} {peer.role}{since}"


def _etcd_facts(group: GroupView, now: float) -> list[tuple[str, str]]:
    store = group.store
    left = "" if store.lease_left_s is None else f", {store.lease_left_s:.1f}s of {store.lease_s:g}s left of the lease"
    standing = trouble_text(store) if store.trouble else f"answers{left}"
    hosts = [("" if number else "hosts", host_text(host, now)) for number, host in enumerate(store.hosts)]
    return [("etcd", f"{store.name} {standing}"), *hosts]


def _document(known: ExplainedGroup) -> dict[str, object]:
    """Return a group in the shape of the document of a member."""
    return {
        "schemaVersion": SCHEMA_VERSION,
        "cluster": "",
        "subject": known.subject,
        "member": None,
        "process_started": None,
        "next": None,
        "agent": None,
        "members": [],
        "supervisor": None,
        "events": [event_document(event) for event in known.events],
        "advice": [],
        "output": [],
        "output_path": None,
        "group": group_document(known.group, known.now),
        "peer": None if known.peer is None else peer_document(known.peer, known.now),
    }
