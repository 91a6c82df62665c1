"""Pure functions that format the output of `quaestor explain` for a peer group or one of its members."""

from __future__ import annotations

from datetime import tzinfo
from typing import TYPE_CHECKING

from quaestor_actors.cluster.snapshot_states import PeerRole
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.event import Event
from quaestor_actors.operations.views.events import build_event_columns
from quaestor_actors.operations.views.explain import build_bare_explanation, format_event_lines, format_labelled_facts
from quaestor_actors.operations.views.fields import (
    build_document,
    build_optional_document,
)
from quaestor_actors.operations.views.listing import Colour, OutputListing, TextSpan
from quaestor_actors.operations.views.peers import (
    GroupDocument,
    GroupView,
    PeerDocument,
    PeerView,
    explain_missing_leader,
    format_metadata,
    format_peer_address,
    has_elections,
    sort_peers,
    summarise_group,
)
from quaestor_actors.operations.views.peers_etcd import describe_etcd_error, describe_etcd_host
from quaestor_actors.operations.views.text import MISSING_VALUE_TEXT
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.operations.views.documents.listings import ExplainDocument

MAX_DISPLAYED_PEERS = 10
"""The maximum number of members that `quaestor explain` lists for a group."""

ALREADY_LEADER_REASON = "it was already the leader when the peers daemon started"


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupExplanation:
    """The data that `quaestor explain` shows about a group or one of its members, at one moment."""

    group: GroupView
    peer: PeerView | None
    """The explained member; None if the whole group is explained."""
    events: tuple[Event, ...]
    """The recent events, newest first."""
    now: float
    """The current time, in seconds since the epoch."""

    @property
    def group_or_member_name(self) -> str:
        """The group's or member's name in the form that `quaestor explain` accepts, such as `shop/server_a`."""
        return self.group.group if self.peer is None else f"{self.group.group}/{self.peer.identifier}"


def is_event_about_group_or_peer(event: Event, group: GroupView, peer: PeerView | None) -> bool:
    """Return whether an event concerns the explained group or member.

    For a member, that includes the start and end of its terms as leader.
    """
    if peer is None or event.subject == f"{group.group}/{peer.identifier}":
        return True
    return event.subject == group.group and peer.identifier in {event.before, event.after}


def build_group_explain_listing(
    explanation: GroupExplanation, *, width: int | None = None, is_wide: bool = False, zone: tzinfo | None = None
) -> OutputListing[Event]:
    """Build the output of `quaestor explain` for a peer group or one of its members.

    `build_explain_listing` does the same for a member of a cluster.
    """
    facts = (
        _list_group_facts(explanation) if explanation.peer is None else _list_peer_facts(explanation, explanation.peer)
    )
    above = [_format_title(explanation), *format_labelled_facts(facts, None if is_wide else width)]
    has_subjects = any(event.subject != explanation.group_or_member_name for event in explanation.events)
    return OutputListing(
        columns=build_event_columns(zone),
        rows=explanation.events,
        document=_build_explain_document(explanation),
        header_lines=tuple("".join(text for text, _ in line) for line in above) if is_wide else (),
        lines_instead_of_table=None
        if is_wide
        else (*above, *format_event_lines(explanation.events, explanation.now, has_subjects=has_subjects)),
    )


def _format_title(explanation: GroupExplanation) -> tuple[TextSpan, ...]:
    peer = explanation.peer
    if peer is None:
        return (
            (f"group {explanation.group_or_member_name}: {summarise_group(explanation.group, explanation.now)}", None),
        )
    since = "" if peer.since is None else f" for {format_duration(explanation.now - peer.since)}"
    return (
        (f"{explanation.group_or_member_name}: ", None),
        (peer.role, Colour.GREEN if peer.role == PeerRole.LEADS else None),
        (since, None),
    )


def _list_group_facts(explanation: GroupExplanation) -> list[tuple[str, str]]:
    group = explanation.group
    facts = _list_election_facts(explanation)
    peers = sort_peers(group)
    for number, peer in enumerate(peers[:MAX_DISPLAYED_PEERS]):
        facts.append(("" if number else "members", _describe_peer(peer, explanation.now)))
    if len(peers) > MAX_DISPLAYED_PEERS:
        facts.append(("", f"and {len(peers) - MAX_DISPLAYED_PEERS} more: quaestor peers {group.group}"))
    return [*facts, *_list_etcd_facts(group, explanation.now)]


def _list_election_facts(explanation: GroupExplanation) -> list[tuple[str, str]]:
    group = explanation.group
    if not has_elections(group):
        return [("leader", "none: its members have joined without elections")]
    if group.leader is None:
        return [("before", group.leader_change_reason)] if group.leader_change_reason else []
    return [
        ("why", group.leader_change_reason or ALREADY_LEADER_REASON),
        ("term", f"{group.token}; changes of leader since the peers daemon started: {group.leader_changes}"),
        ("next", _describe_leader_candidates(group)),
    ]


def _describe_leader_candidates(group: GroupView) -> str:
    followers = sorted(peer.identifier for peer in group.peers if peer.role == PeerRole.FOLLOWS)
    if len(followers) > MAX_DISPLAYED_PEERS:
        return f"when it ends, one of {len(followers)} others leads"
    return f"when it ends, one of these leads: {', '.join(followers)}" if followers else "no other member may lead"


def _list_peer_facts(explanation: GroupExplanation, peer: PeerView) -> list[tuple[str, str]]:
    group = explanation.group
    if peer.joined_at is None:
        return [
            ("why", "another program takes part in the election through etcd itself"),
            *_list_etcd_facts(group, explanation.now),
        ]
    leader = "none" if group.leader is None else group.leader.name
    reasons: dict[str, str] = {
        PeerRole.LEADS: group.leader_change_reason or ALREADY_LEADER_REASON,
        PeerRole.FOLLOWS: f"the leader is {leader}",
        PeerRole.STANDBY: f"it never leads; the leader is {leader}",
        PeerRole.UNKNOWN: f"it was the leader; {explain_missing_leader(group)}",
    }
    return [
        ("why", reasons.get(peer.role, "the group has no elections")),
        (
            "process",
            f"pid {peer.pid} on {peer.machine}, joined {format_duration(explanation.now - peer.joined_at)} ago",
        ),
        *([] if format_peer_address(peer) == MISSING_VALUE_TEXT else [("address", format_peer_address(peer))]),
        ("metadata", format_metadata(peer.metadata)),
        *_list_etcd_facts(group, explanation.now),
    ]


def _describe_peer(peer: PeerView, now: float) -> str:
    since = "" if peer.since is None else f" for {format_duration(now - peer.since)}"
    return f"{peer.name} {peer.role}{since}"


def _list_etcd_facts(group: GroupView, now: float) -> list[tuple[str, str]]:
    store = group.store
    left = "" if store.lease_left_s is None else f", {store.lease_left_s:.1f}s of {store.lease_s:g}s left of the lease"
    status = describe_etcd_error(store) if store.last_error else f"answers{left}"
    hosts = [("" if number else "hosts", describe_etcd_host(host, now)) for number, host in enumerate(store.hosts)]
    return [("etcd", f"{store.name} {status}"), *hosts]


def _build_explain_document(explanation: GroupExplanation) -> ExplainDocument:
    return {
        **build_bare_explanation("", explanation.group_or_member_name, explanation.events),
        "group": build_document(GroupDocument, explanation.group, explanation.now),
        "peer": build_optional_document(PeerDocument, explanation.peer, explanation.now),
    }
