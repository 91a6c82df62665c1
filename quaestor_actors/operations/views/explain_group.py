"""Pure functions that format the output of `quaestor explain` for a peer group or one of its members."""

from __future__ import annotations

from quaestor_actors.cluster.snapshot_states import PeerRole
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.event import Event
from quaestor_actors.operations.views.explain import (
    ExplainPage,
    build_bare_document,
    format_event_lines,
    format_plain_lines,
)
from quaestor_actors.operations.views.fields import build_document, build_optional_document
from quaestor_actors.operations.views.listing import Colour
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
from quaestor_actors.operations.views.text import MISSING, label_first
from quaestor_actors.util.data_classes import dataclass

MAX_PEERS = 10
ALREADY_LEADER_REASON = "it was already the leader when the peers daemon started"


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupExplanation:
    group: GroupView
    peer: PeerView | None
    """None if the whole group is explained."""
    events: tuple[Event, ...]
    """The newest first."""
    now: float

    def build_page(self) -> ExplainPage:
        group, peer, now = self.group, self.peer, self.now
        name = group.group if peer is None else f"{group.group}/{peer.identifier}"
        if peer is None:
            (title,) = format_plain_lines(f"group {name}: {summarise_group(group, now)}")
        else:
            role = (peer.role, Colour.GREEN if peer.role == PeerRole.LEADS else None)
            title = ((f"{name}: ", None), role, (_describe_age(peer, now), None))
        facts = _list_group_facts(group, now) if peer is None else _list_peer_facts(group, peer, now)
        return ExplainPage(
            title=title,
            facts=facts + _list_etcd_facts(group, now),
            event_lines=format_event_lines(
                self.events, now, has_subjects=any(each.subject != name for each in self.events)
            ),
            rows=self.events,
            document={
                **build_bare_document("", name, self.events),
                "group": build_document(GroupDocument, group, now),
                "peer": build_optional_document(PeerDocument, peer, now),
            },
        )


def is_about(event: Event, group: GroupView, peer: PeerView | None) -> bool:
    """The events about a member include the start and the end of its terms as leader."""
    if peer is None or event.subject == f"{group.group}/{peer.identifier}":
        return True
    return event.subject == group.group and peer.identifier in {event.before, event.after}


def _list_group_facts(group: GroupView, now: float) -> list[tuple[str, str]]:
    peers = sort_peers(group)
    members = [f"{peer.name} {peer.role}{_describe_age(peer, now)}" for peer in peers[:MAX_PEERS]]
    if len(peers) > MAX_PEERS:
        members.append(f"and {len(peers) - MAX_PEERS} more: quaestor peers {group.group}")
    return _list_election_facts(group) + label_first("members", members)


def _list_election_facts(group: GroupView) -> list[tuple[str, str]]:
    if not has_elections(group):
        return [("leader", "none: its members have joined without elections")]
    if group.leader is None:
        return [("before", group.why)] if group.why else []
    return [
        ("why", group.why or ALREADY_LEADER_REASON),
        ("term", f"{group.token}; changes of leader since the peers daemon started: {group.leader_changes}"),
        ("next", _describe_candidates(group)),
    ]


def _describe_candidates(group: GroupView) -> str:
    followers = sorted(peer.identifier for peer in group.peers if peer.role == PeerRole.FOLLOWS)
    if len(followers) > MAX_PEERS:
        return f"when it ends, one of {len(followers)} others leads"
    return f"when it ends, one of these leads: {', '.join(followers)}" if followers else "no other member may lead"


def _list_peer_facts(group: GroupView, peer: PeerView, now: float) -> list[tuple[str, str]]:
    if peer.joined_at is None:
        return [("why", "another program takes part in the election through etcd itself")]
    leader = "none" if group.leader is None else group.leader.name
    reasons: dict[str, str] = {
        PeerRole.LEADS: group.why or ALREADY_LEADER_REASON,
        PeerRole.FOLLOWS: f"the leader is {leader}",
        PeerRole.STANDBY: f"it never leads; the leader is {leader}",
        PeerRole.UNKNOWN: f"it was the leader; {explain_missing_leader(group)}",
    }
    return [
        ("why", reasons.get(peer.role, "the group has no elections")),
        ("process", f"pid {peer.pid} on {peer.machine}, joined {format_duration(now - peer.joined_at)} ago"),
        *([] if format_peer_address(peer) == MISSING else [("address", format_peer_address(peer))]),
        ("metadata", format_metadata(peer.metadata)),
    ]


def _describe_age(peer: PeerView, now: float) -> str:
    return "" if peer.since is None else f" for {format_duration(now - peer.since)}"


def _list_etcd_facts(group: GroupView, now: float) -> list[tuple[str, str]]:
    store = group.store
    left = "" if store.lease_left_s is None else f", {store.lease_left_s:.1f}s of {store.lease_s:g}s left of the lease"
    status = describe_etcd_error(store) if store.last_error else f"answers{left}"
    hosts = label_first("hosts", (describe_etcd_host(host, now) for host in store.hosts))
    return [("etcd", f"{store.name} {status}"), *hosts]
