"""The etcds of groups, and the hosts that keep one together, from the answer of the peers daemon. Pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass
from typing import Any

from quaestor_actors.core.etcd.majority import majority_of, names
from quaestor_actors.core.etcd.space import Space, describe_built_in_shortage, is_full_refusal, parse_space
from quaestor_actors.core.peers.host_watch import HostState
from quaestor_actors.operations.views.text import age, moment


@dataclass(frozen=True, slots=True, kw_only=True)
class HostView:
    """One of the hosts that keep an etcd together."""

    address: str
    is_here: bool
    state: str | None
    """A `HostState`; None: not known yet."""
    since: float | None
    """When the state began, in seconds since the epoch; None: before the daemon looked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreView:
    """The etcd of groups, as the peers daemon sees it."""

    name: str
    """Its address, for people."""
    lease_s: float
    lease_left_s: float | None
    """None: the daemon has no lease at the moment."""
    trouble: str
    """The reason why it does not answer; empty: it does."""
    hosts: tuple[HostView, ...] = ()
    """Those that keep it together, this one first; none: it is another etcd."""
    waiting: tuple[tuple[str, int], ...] = ()
    """The members here that have not joined yet, as `GROUP/MEMBER`, each with its pid."""
    space: Space | None = None
    """Its database on this host; None: unknown, or the daemon does not keep it."""

    @property
    def is_current(self) -> bool:
        """Whether leaders are known. Without an answer of etcd they are, until the lease of this host is over."""
        return not self.trouble or bool(self.lease_left_s)

    @property
    def lost(self) -> tuple[HostView, ...]:
        """The hosts that do not answer."""
        return tuple(each for each in self.hosts if each.state == HostState.LOST)


def stores_of(shown: Mapping[str, Any]) -> tuple[StoreView, ...]:
    """Return the etcds in an answer of the peers daemon."""
    return tuple(map(store_of, shown["stores"]))


def store_of(document: Mapping[str, Any]) -> StoreView:
    """Return an etcd from the answer of the peers daemon, which may be of an earlier version."""
    return StoreView(
        name=document["etcd"],
        lease_s=document["lease_s"],
        lease_left_s=document["lease_left_s"],
        trouble=document["trouble"] or "",
        hosts=tuple(
            HostView(address=each["address"], is_here=each["is_here"], state=each["state"], since=each["since"])
            for each in document.get("hosts", ())
        ),
        waiting=tuple((f"{each['group']}/{each['identifier']}", each["pid"]) for each in document.get("waiting", ())),
        space=parse_space(document.get("space")),
    )


def store_lines(stores: Iterable[StoreView], now: float) -> tuple[str, ...]:
    """Return a line for each thing that is wrong with an etcd, or with the hosts that keep it."""
    lines = []
    for store in stores:
        if store.trouble:
            lines.append(f"etcd ({store.name}) {trouble_text(store)}")
        elif store.lost:
            lines.append(_loss_text(store, now))
        if (shortage := describe_built_in_shortage(store.space)) is not None:
            lines.append(f"{store.name}: {'; '.join(shortage)}")
        if store.waiting:
            members = ", ".join(f"{name} (pid {pid})" for name, pid in store.waiting)
            lines.append(f"not joined yet: {members}")
    # Members with different leases have their etcd several times.
    return tuple(dict.fromkeys(lines))


def trouble_text(store: StoreView) -> str:
    """Return what is wrong with an etcd, and what that means for its groups."""
    left = store.lease_left_s
    if is_full_refusal(store.trouble):
        return f"is full, and no member can join: {store.trouble}"
    leaders = f"leaders here lead for {left:.1f}s more" if left else "no member here leads"
    return f"does not answer, and {leaders}: {store.trouble}"


def _loss_text(store: StoreView, now: float) -> str:
    """Return which hosts are missing while the others go on."""
    lost, hosts = store.lost, len(store.hosts)
    missing = f"host {host_text(lost[0], now)}"
    if len(lost) > 1:
        missing = f"hosts {names(each.address for each in lost)} do not answer"
    left = hosts - len(lost)
    spare = left - majority_of(hosts)
    may = f"{spare} more may be lost" if spare > 0 else "none of them may be lost"
    return f"{missing}; the other {left} of {hosts} hosts keep the groups going, and {may}"


def host_text(host: HostView, now: float) -> str:
    """Return the state of a host: `10.0.0.8:7170 has not answered for 3m12s`."""
    if host.is_here:
        return f"{host.address} is this host"
    match host.state:
        case None:
            text = "has yet to be asked"
        case HostState.LOST:
            text = "does not answer" if host.since is None else f"has not answered for {age(now - host.since)}"
        case HostState.WAITS:
            text = "answers, and its etcd does not"
        case _:
            text = "serves"
    return f"{host.address} {text}"


def store_document(store: StoreView) -> dict[str, Any]:
    """Return an etcd as plain data."""
    return {
        "etcd": store.name,
        "trouble": store.trouble or None,
        "lease_s": store.lease_s,
        "lease_left_s": store.lease_left_s,
        "hosts": [
            {
                "host": each.address,
                "is_here": each.is_here,
                "state": each.state,
                "since": None if each.since is None else moment(each.since),
            }
            for each in store.hosts
        ],
        "waiting": [{"member": name, "pid": pid} for name, pid in store.waiting],
        "space": None if store.space is None else asdict(store.space),
    }
