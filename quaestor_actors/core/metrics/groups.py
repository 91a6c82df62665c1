"""Builds the Prometheus metrics of peer groups from a snapshot of the peers daemon.

Several hosts may show the same group. So only the members of this host have a series of their own.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Literal

from quaestor_actors.cluster.snapshot_states import EtcdHostState, PeerRole
from quaestor_actors.core.etcd.space import SPACE_METRIC_DESCRIPTIONS, describe_space_warning, parse_database_space
from quaestor_actors.core.metrics.exposition import Labels, MetricFamily, counter, gauge

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import DaemonEtcdSnapshot, DaemonSnapshot, EtcdHostSnapshot

_OWN_ETCD = "own"
"""The label of the etcd that the peers daemon itself runs for groups on one machine."""

_COUNTERS: dict[Literal["messages", "messages_failed", "state_changes"], str] = {
    "messages": "Messages that peers on this host have sent to their group, and that have arrived.",
    "messages_failed": "Messages that peers on this host have sent, and that did not arrive or got no response.",
    "state_changes": "Changes of a group's shared states that peers on this host have made.",
}


def build_group_metric_families(snapshot: DaemonSnapshot) -> Iterator[MetricFamily]:
    """Only groups that have members on this host count. One without elections has no `quaestor_peer_leads`."""
    stores = snapshot["stores"]
    # Members with different leases are in different stores of the daemon, and may be in the same group.
    groups = [group for store in stores for group in store["groups"] if any(peer["is_here"] for peer in group["peers"])]
    yield gauge(
        "quaestor_peer_leads",
        "Whether a peer on this host leads its group: 1 or 0.",
        [
            ((("group", group["group"]), ("member", peer["identifier"])), peer["role"] == PeerRole.LEADS)
            for group in groups
            for peer in group["peers"]
            # In a group without a leader, nothing is wrong when no member leads.
            if peer["is_here"] and peer["role"] != PeerRole.MEMBER
        ],
    )
    yield gauge(
        "quaestor_peer_members",
        "Peers of a group, on all hosts.",
        [((("group", group["group"]),), len(group["peers"])) for group in groups],
    )
    yield counter(
        "quaestor_peer_leader_changes_total",
        "Changes of a group's leader.",
        [((("group", group["group"]),), group["leader_changes"]) for group in groups],
    )
    for field, text in _COUNTERS.items():
        yield counter(
            f"quaestor_peer_{field}_total",
            text,
            # A daemon of an earlier version does not count them.
            [((("group", group["group"]),), group[field]) for group in groups if field in group],
        )
    yield gauge(
        "quaestor_peer_lease_renewal_seconds",
        "Duration of the last renewal of this host's lease in an etcd.",
        [(_label_store(store), store["renewal_s"]) for store in stores],
    )
    yield gauge(
        "quaestor_peer_etcd_answers",
        "Whether an etcd that groups use responds: 1 or 0.",
        [(_label_store(store), store["trouble"] is None) for store in stores],
    )
    yield from _build_space(stores)
    yield gauge(
        "quaestor_peer_host_answers",
        "Whether another host of the groups' built-in etcd responds: 1 or 0.",
        [
            ((("host", host["address"]),), host["state"] != EtcdHostState.LOST)
            for store in stores
            for host in _list_hosts(store)
            if not host["is_here"] and host["state"] is not None
        ],
    )


def _build_space(stores: list[DaemonEtcdSnapshot]) -> Iterator[MetricFamily]:
    spaces = [(_label_store(store), space) for store in stores if (space := parse_database_space(store.get("space")))]
    for field, text in SPACE_METRIC_DESCRIPTIONS.items():
        yield gauge(f"quaestor_peer_etcd_{field}", text, [(labels, getattr(each, field)) for labels, each in spaces])
    yield gauge(
        "quaestor_peer_etcd_space_low",
        "Whether the database of the groups' etcd is full, or nearly: 1 or 0.",
        [(labels, describe_space_warning(each, is_managed=True) is not None) for labels, each in spaces],
    )


def _list_hosts(store: DaemonEtcdSnapshot) -> list[EtcdHostSnapshot]:
    """Return the hosts that run this etcd together, from a peers daemon's snapshot, with this host first.

    The list is empty if the daemon is from an older quaestor version, whose snapshot has no hosts.
    """
    return list(store.get("hosts", ()))


def _label_store(store: DaemonEtcdSnapshot) -> Labels:
    if hosts := _list_hosts(store):
        return (("etcd", hosts[0]["address"]),)
    return (("etcd", _OWN_ETCD if store["is_own"] else store["etcd"]),)
