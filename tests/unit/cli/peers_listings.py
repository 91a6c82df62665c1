"""Invented answers of a peers daemon, and the lists that commands make of them."""

from __future__ import annotations

from datetime import UTC
from typing import Any

from support.listings import NOW

from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.operations.views.explain import build_explain_listing
from quaestor_actors.operations.views.explain_group import GroupExplanation
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.peers import build_peers_listing, parse_groups
from quaestor_actors.operations.views.peers_etcd import parse_group_etcds


def peer(identifier: str, role: str, **changes: Any) -> dict[str, Any]:
    """Return a member, as the daemon shows it."""
    return {
        "identifier": identifier,
        "host": "10.0.0.7",
        "port": 0,
        "metadata": {},
        "standby": role == "standby",
        "machine": "a1",
        "pid": 4121,
        "since": NOW - 190,
        "role": role,
        "is_here": True,
        **changes,
    }


def group(name: str, *peers: dict[str, Any], leader: str | None = None, **changes: Any) -> dict[str, Any]:
    """Return a group, as the daemon shows it."""
    leading = None if leader is None else {"identifier": leader, "token": 17, "since": NOW - 12}
    return {"group": name, "leader": leading, "why": "", "leader_changes": 1, "peers": list(peers), **changes}


def store(*groups: dict[str, Any], **changes: Any) -> dict[str, Any]:
    """Return an etcd, as the daemon shows it."""
    return {
        "etcd": "a1:2379, a2:2379, a3:2379",
        "is_own": False,
        "lease_s": 5.0,
        "lease_left_s": 4.2,
        "renewal_s": 0.005,
        "trouble": None,
        "groups": list(groups),
        **changes,
    }


def shown(*stores: dict[str, Any]) -> dict[str, Any]:
    """Return the answer to `show`."""
    return {"version": "0.1.0", "pid": 99, "stores": list(stores)}


SHOP = group(
    "shop",
    peer("server_a", "follows", metadata={"http": "10.0.0.7:8080", "zone": {"rack": 7}}),
    peer("Worker/2@a2", "leads", machine="a2", port=8080, metadata={"http": "\x1b[2J"}, is_here=False),
    peer("spare", "standby", pid=4123),
    leader="Worker/2@a2",
    why="server_a: its process has ended (pid 4121)",
)

TROUBLED = shown(
    store(SHOP, group("left")),
    store(
        group("bank", peer("b1", "standby")),
        group("cache", peer("c1", "member"), peer("c2", "member")),
        group("jobs", peer("j1", "follows"), leader="etcdctl"),
        etcd="the peers daemon's own",
        lease_left_s=None,
        trouble="no connection: Connection refused",
    ),
)
"""Groups of every kind, and an etcd that does not answer."""


def host(number: int, state: str | None, since: float | None = None) -> dict[str, Any]:
    """Return one of the hosts that keep an etcd together, as the daemon of the first one shows it."""
    return {"address": f"10.0.0.{number}:7170", "is_here": number == 1, "state": state, "since": since}


ON_HOSTS = shown(
    store(
        group("shop", peer("server_a", "leads"), peer("server_b", "follows", machine="a2"), leader="server_a"),
        etcd="the peers daemon's own at 10.0.0.1:7170",
        hosts=[host(1, "serves"), host(2, "serves"), host(3, "lost", NOW - 190)],
    ),
    store(
        etcd="the peers daemon's own at 10.0.0.1:7171",
        lease_left_s=None,
        trouble="the first start needs all hosts at once, and 10.0.0.4:7171 does not answer",
        hosts=[host(1, "waits"), host(4, None)],
        waiting=[{"group": "jobs", "identifier": "j1", "pid": 4124}],
    ),
)
"""Etcds that hosts keep together: one has lost a host, and the other one has yet to start."""

EVENTS = (
    Event(
        at=NOW - 12,
        kind=EventKind.PEERS,
        subject="shop",
        before="server_a",
        after="Worker/2@a2",
        reason="server_a: its process has ended (pid 4121)",
    ),
    Event(
        at=NOW - 12,
        kind=EventKind.PEERS,
        subject="shop/server_a",
        before="joined",
        after="gone",
        reason="its process has ended (pid 4121)",
        pid=4121,
    ),
)


def explained(name: str, *, member: str | None = None, answer: dict[str, Any] = TROUBLED) -> GroupExplanation:
    """Return everything known about a group or a member."""
    found = next(each for each in parse_groups(answer) if each.group == name)
    one = next((each for each in found.peers if each.identifier == member), None)
    return GroupExplanation(group=found, peer=one, events=EVENTS, now=NOW)


def peers_listings() -> dict[str, OutputListing[Any]]:
    """Return one list of each kind, by name."""
    return {
        "peers": build_peers_listing(parse_groups(TROUBLED), parse_group_etcds(TROUBLED), now=NOW),
        "peers-of-hosts": build_peers_listing(parse_groups(ON_HOSTS), parse_group_etcds(ON_HOSTS), now=NOW),
        "explain-group-of-hosts": build_explain_listing(explained("shop", answer=ON_HOSTS), zone=UTC),
        "explain-group": build_explain_listing(explained("shop"), zone=UTC),
        "explain-peer": build_explain_listing(explained("shop", member="Worker/2@a2"), zone=UTC),
    }
