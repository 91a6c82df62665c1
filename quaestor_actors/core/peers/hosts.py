"""Derives the addresses of the built-in etcd from the addresses of the peers daemons."""

from __future__ import annotations

from collections.abc import Iterable

from quaestor_actors.core.etcd.founding import EtcdMemberHost
from quaestor_actors.core.etcd.majority import format_address_list
from quaestor_actors.core.location import join_address, split_address

_ETCD_PORT_OFFSET = 10_000
_HIGHEST_PORT = 65535


def derive_etcd_port(port: int) -> int:
    """Return the port at which a host's etcd listens for other hosts, given its peers daemon's port."""
    return port + (_ETCD_PORT_OFFSET if port + _ETCD_PORT_OFFSET <= _HIGHEST_PORT else -_ETCD_PORT_OFFSET)


def build_etcd_host(address: str) -> EtcdMemberHost:
    """Return the `EtcdMemberHost`, including its etcd URL, for the address of a peers daemon."""
    host, port = split_address(address)
    return EtcdMemberHost(address, f"https://{join_address(host, derive_etcd_port(port))}")


def describe_unreachable_etcds(hosts: Iterable[str]) -> str:
    """Return an error message for hosts that answer while their etcd ports are unreachable.

    The message is empty if `hosts` is empty.
    """
    ports = [f"port {derive_etcd_port(int(each.rpartition(':')[2]))} of {each.rpartition(':')[0]}" for each in hosts]
    return (
        f"no way to {format_address_list(ports)}, where etcd listens: look at the firewall, and at etcd's log there"
        if ports
        else ""
    )
