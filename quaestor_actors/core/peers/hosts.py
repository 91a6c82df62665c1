"""The hosts that run one etcd together: the addresses of their etcds, and whether they answer."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from quaestor_actors.cluster.snapshot_states import EtcdHostState
from quaestor_actors.core.etcd.founding import EtcdMemberHost
from quaestor_actors.core.etcd.majority import format_address_list
from quaestor_actors.core.location import join_address, split_address
from quaestor_actors.util.data_classes import dataclass

_ETCD_PORT_OFFSET = 10_000
_HIGHEST_PORT = 65535
_MISSES_UNTIL_LOST = 2
"""On a busy machine, one answer may come too late."""


def derive_etcd_port(port: int) -> int:
    """Return the port at which a host's etcd listens for other hosts, given its peers daemon's port."""
    return port + (_ETCD_PORT_OFFSET if port + _ETCD_PORT_OFFSET <= _HIGHEST_PORT else -_ETCD_PORT_OFFSET)


def build_etcd_host(address: str) -> EtcdMemberHost:
    """Return the host, with its etcd's URL, whose peers daemon has this address."""
    host, port = split_address(address)
    return EtcdMemberHost(address, f"https://{join_address(host, derive_etcd_port(port))}")


def describe_unreachable_etcds(hosts: Iterable[str]) -> str:
    """Return the error for hosts that answer while their etcd does not, or "" if there are none."""
    ports = [f"port {derive_etcd_port(int(each.rpartition(':')[2]))} of {each.rpartition(':')[0]}" for each in hosts]
    return (
        f"no way to {format_address_list(ports)}, where etcd listens: look at the firewall, and at etcd's log there"
        if ports
        else ""
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchedHost:
    state: EtcdHostState | None = None
    """None until the host has been checked often enough."""
    since: float | None = None
    """The Unix time at which the host entered its state, or None if that is its first one."""
    misses: int = 0


def record_check(known: WatchedHost, answer: EtcdHostState, now: float) -> WatchedHost:
    misses = known.misses + 1 if answer is EtcdHostState.LOST else 0
    if answer is known.state or 0 < misses < _MISSES_UNTIL_LOST:
        return replace(known, misses=misses)
    return WatchedHost(state=answer, since=None if known.state is None else now, misses=misses)
