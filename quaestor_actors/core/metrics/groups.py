"""The metrics of groups of services, as a pure function of what the peers daemon shows.

Several hosts may show the same group. So only the members of this host have a series of their own.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from quaestor_actors.core.etcd.space import SPACE_METRICS, describe_shortage, parse_space
from quaestor_actors.core.metrics.exposition import Family, Labels, MetricType, Sample

OWN_ETCD = "own"
"""The label of the etcd that the daemon keeps for groups on one machine."""

_COUNTED = {
    "messages": "Messages of members of this host to their group that have arrived.",
    "messages_failed": "Messages of members of this host to their group that have not arrived, or got no answer.",
    "state_changes": "Changes of a group's shared states by members of this host.",
}


def group_families(shown: Mapping[str, Any]) -> Iterator[Family]:
    """Yield all metrics of the groups that have members here."""
    stores = shown["stores"]
    # Members with different leases are in different stores of the daemon, and may be in the same group.
    groups = [group for store in stores for group in store["groups"] if any(peer["is_here"] for peer in group["peers"])]
    yield _family(
        "quaestor_peer_leads",
        "Whether a member of this host leads its group: 1 or 0.",
        [
            ((("group", group["group"]), ("member", peer["identifier"])), peer["role"] == "leads")
            for group in groups
            for peer in group["peers"]
            # In a group without a leader, nothing is wrong when no member leads.
            if peer["is_here"] and peer["role"] != "member"
        ],
    )
    yield _family(
        "quaestor_peer_members",
        "Members of a group, on all hosts.",
        [((("group", group["group"]),), len(group["peers"])) for group in groups],
    )
    yield _family(
        "quaestor_peer_leader_changes_total",
        "Changes of a group's leader.",
        [((("group", group["group"]),), group["leader_changes"]) for group in groups],
        MetricType.COUNTER,
    )
    for field, text in _COUNTED.items():
        yield _family(
            f"quaestor_peer_{field}_total",
            text,
            # A daemon of an earlier version does not count them.
            [((("group", group["group"]),), group[field]) for group in groups if field in group],
            MetricType.COUNTER,
        )
    yield _family(
        "quaestor_peer_lease_renewal_seconds",
        "Duration of the last renewal of this host's lease in an etcd.",
        [(_of_store(store), store["renewal_s"]) for store in stores],
    )
    yield _family(
        "quaestor_peer_etcd_answers",
        "Whether an etcd of groups answers: 1 or 0.",
        [(_of_store(store), store["trouble"] is None) for store in stores],
    )
    yield from _space_families(stores)
    yield _family(
        "quaestor_peer_host_answers",
        "Whether another host that keeps an etcd together with this one answers: 1 or 0.",
        [
            ((("host", host["address"]),), host["state"] != "lost")
            for store in stores
            for host in _hosts(store)
            if not host["is_here"] and host["state"] is not None
        ],
    )


def _space_families(stores: list[Mapping[str, Any]]) -> Iterator[Family]:
    spaces = [(_of_store(store), space) for store in stores if (space := parse_space(store.get("space")))]
    for field, text in SPACE_METRICS.items():
        yield _family(f"quaestor_peer_etcd_{field}", text, [(labels, getattr(each, field)) for labels, each in spaces])
    yield _family(
        "quaestor_peer_etcd_space_low",
        "Whether the database of the groups' etcd is full, or nearly: 1 or 0.",
        [(labels, describe_shortage(each, is_kept=True) is not None) for labels, each in spaces],
    )


def _hosts(store: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    """Return the hosts that keep an etcd together, this one first. A daemon of an earlier version names none."""
    return list(store.get("hosts", ()))


def _of_store(store: Mapping[str, Any]) -> Labels:
    if hosts := _hosts(store):
        return (("etcd", hosts[0]["address"]),)
    return (("etcd", OWN_ETCD if store["is_own"] else store["etcd"]),)


def _family(name: str, text: str, samples: list[tuple[Labels, float]], kind: MetricType = MetricType.GAUGE) -> Family:
    """Return a family in which each series occurs once: Prometheus refuses a page with two."""
    found: dict[Labels, float] = {}
    for labels, value in samples:
        found[labels] = max(value, found.get(labels, value))
    return Family(name=name, type=kind, help=text, samples=[Sample(labels, value) for labels, value in found.items()])
