"""The etcds of groups and the hosts that run them, from the peers daemon's answer. Pure functions."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quaestor_actors.cluster.snapshot_states import EtcdHostState
from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.etcd.majority import compute_majority, format_address_list
from quaestor_actors.core.etcd.space import (
    DatabaseSpace,
    describe_built_in_shortage,
    is_database_full_error,
    parse_space,
)
from quaestor_actors.core.peers.space_snapshot import describe_database_space
from quaestor_actors.operations.views.text import format_timestamp

if TYPE_CHECKING:
    from quaestor_actors.cluster.snapshot import DaemonSnapshot, StoreSnapshot
    from quaestor_actors.operations.views.peers_documents import GroupEtcdDocument


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdHostView:
    """One of the hosts that jointly run an etcd."""

    address: str
    is_local: bool
    state: str | None
    """The host's `EtcdHostState`; None if it is not known yet."""
    since: float | None
    """The time when the state began, in epoch seconds; None if that was before the daemon's first poll."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreView:
    """The etcd of groups, as the peers daemon sees it."""

    name: str
    """The address of the etcd, for people."""
    lease_s: float
    lease_left_s: float | None
    """The seconds that are left of the lease; None if the daemon has no lease at the moment."""
    last_error: str
    """The reason why the etcd does not answer; empty if it answers."""
    hosts: tuple[EtcdHostView, ...] = ()
    """The hosts that jointly run the etcd, this host first; empty for any other etcd."""
    waiting_members: tuple[tuple[str, int], ...] = ()
    """The local members that have not joined yet, as `GROUP/MEMBER`, each with its pid."""
    space: DatabaseSpace | None = None
    """The space used by its database on this host; None if unknown, or if the daemon does not keep it."""

    @property
    def is_current(self) -> bool:
        """Whether the leaders are known. If etcd does not answer, they are until this host's lease expires."""
        return not self.last_error or bool(self.lease_left_s)

    @property
    def lost_hosts(self) -> tuple[EtcdHostView, ...]:
        """The hosts that do not answer."""
        return tuple(each for each in self.hosts if each.state == EtcdHostState.LOST)


def parse_stores(reply: DaemonSnapshot) -> tuple[StoreView, ...]:
    """Return the etcds in an answer of the peers daemon."""
    return tuple(map(parse_store, reply["stores"]))


def parse_store(document: StoreSnapshot) -> StoreView:
    """Return an etcd from the answer of the peers daemon, which may be of an earlier version."""
    return StoreView(
        name=document["etcd"],
        lease_s=document["lease_s"],
        lease_left_s=document["lease_left_s"],
        last_error=document["trouble"] or "",
        hosts=tuple(
            EtcdHostView(address=each["address"], is_local=each["is_here"], state=each["state"], since=each["since"])
            for each in document.get("hosts", ())
        ),
        waiting_members=tuple(
            (f"{each['group']}/{each['identifier']}", each["pid"]) for each in document.get("waiting", ())
        ),
        space=parse_space(document.get("space")),
    )


def format_store_problems(stores: Iterable[StoreView], now: float) -> tuple[str, ...]:
    """Return a line for each thing that is wrong with an etcd, or with the hosts that keep it."""
    lines = []
    for store in stores:
        if store.last_error:
            lines.append(f"etcd ({store.name}) {describe_store_error(store)}")
        elif store.lost_hosts:
            lines.append(_describe_lost_hosts(store, now))
        if (shortage := describe_built_in_shortage(store.space)) is not None:
            lines.append(f"{store.name}: {'; '.join(shortage)}")
        if store.waiting_members:
            members = ", ".join(f"{name} (pid {pid})" for name, pid in store.waiting_members)
            lines.append(f"not joined yet: {members}")
    # Members with different leases have their etcd several times.
    return tuple(dict.fromkeys(lines))


def describe_store_error(store: StoreView) -> str:
    """Return what is wrong with an etcd, and what that means for its groups."""
    left = store.lease_left_s
    if is_database_full_error(store.last_error):
        return f"is full, and no member can join: {store.last_error}"
    leaders = f"leaders here lead for {left:.1f}s more" if left else "no member here leads"
    return f"does not answer, and {leaders}: {store.last_error}"


def _describe_lost_hosts(store: StoreView, now: float) -> str:
    """Describe which hosts are lost while the others keep running."""
    lost, hosts = store.lost_hosts, len(store.hosts)
    missing = f"host {describe_etcd_host(lost[0], now)}"
    if len(lost) > 1:
        missing = f"hosts {format_address_list(each.address for each in lost)} do not answer"
    left = hosts - len(lost)
    spare = left - compute_majority(hosts)
    may = f"{spare} more may be lost" if spare > 0 else "none of them may be lost"
    return f"{missing}; the other {left} of {hosts} hosts keep the groups going, and {may}"


def describe_etcd_host(host: EtcdHostView, now: float) -> str:
    """Return the state of a host: `10.0.0.8:7170 has not answered for 3m12s`."""
    if host.is_local:
        return f"{host.address} is this host"
    match host.state:
        case None:
            text = "has yet to be asked"
        case EtcdHostState.LOST:
            text = (
                "does not answer" if host.since is None else f"has not answered for {format_duration(now - host.since)}"
            )
        case EtcdHostState.WAITS:
            text = "answers, and its etcd does not"
        case _:
            text = "serves"
    return f"{host.address} {text}"


def build_store_document(store: StoreView) -> GroupEtcdDocument:
    """Return an etcd as plain data."""
    return {
        "etcd": store.name,
        "trouble": store.last_error or None,
        "lease_s": store.lease_s,
        "lease_left_s": store.lease_left_s,
        "hosts": [
            {
                "host": each.address,
                "is_here": each.is_local,
                "state": each.state,
                "since": None if each.since is None else format_timestamp(each.since),
            }
            for each in store.hosts
        ],
        "waiting": [{"member": name, "pid": pid} for name, pid in store.waiting_members],
        "space": describe_database_space(store.space),
    }
