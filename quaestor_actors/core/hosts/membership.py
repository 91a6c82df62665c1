"""The hosts of a cluster, and which of them are online, as one host knows it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from types import MappingProxyType

from quaestor_actors.core import wire_message
from quaestor_actors.core.hosts.capabilities import (
    CLEAN_SHUTDOWN_CAPABILITY,
    CONNECTION_REFUSED_CAPABILITY,
    HOST_NAME_CAPABILITY,
    ROOT_ADDRESS_CAPABILITY,
    Capabilities,
)
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.util.data_classes import dataclass

HOST_LEFT_REASON = "it was shut down"

_REFUSED_REASON = (
    "it closes this host's connections without an answer: either the cookies differ, or this host is in neither its "
    "`hosts` nor its `allowedNetworks`; its system.log says which"
)
_ABSENCE_REASONS = {HostConnectionState.AWAITED: "not heard yet", HostConnectionState.LOST: "no longer responds"}


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownHost:
    name: str
    admin_address: str
    """The `host:port` of the host's actor system, as configured."""
    state: HostConnectionState
    since: float
    """When the host entered its state, in seconds of the caller's monotonic clock."""
    reason: str = ""
    """The reason for the state, or a problem with the host."""
    root_address: object = None
    """The address of the host's root actor, or None if it is unknown or the host must not be asked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HostMembership:
    """All hosts by name, in the order of the configuration."""

    hosts: Mapping[str, KnownHost] = field(default_factory=lambda: MappingProxyType({}))

    def list_roots(self) -> dict[str, object]:
        """Return the root actors of the other hosts that are online, by host."""
        return {
            host.name: host.root_address
            for host in self.hosts.values()
            if host.state is HostConnectionState.JOINED and host.root_address is not None
        }

    def find_by_address(self, admin_address: str) -> KnownHost | None:
        return next((host for host in self.hosts.values() if host.admin_address == admin_address), None)


def create_membership(admin_addresses: Mapping[str, str], *, own: str, now: float) -> HostMembership:
    """Return the hosts before any other has been heard from. Each has the `host:port` of its actor system."""
    hosts = {
        name: KnownHost(
            name=name,
            admin_address=admin_address,
            state=HostConnectionState.HERE if name == own else HostConnectionState.AWAITED,
            since=now,
            reason="" if name == own else _ABSENCE_REASONS[HostConnectionState.AWAITED],
        )
        for name, admin_address in admin_addresses.items()
    }
    return HostMembership(hosts=MappingProxyType(hosts))


def keep_known_states(new: HostMembership, before: HostMembership) -> HostMembership:
    """Return a new list of hosts, in which those with the same name and address as before keep their states."""
    known = {(host.name, host.admin_address): host for host in before.hosts.values()}
    hosts = {name: known.get((name, host.admin_address), host) for name, host in new.hosts.items()}
    return HostMembership(hosts=MappingProxyType(hosts))


def record_online(
    membership: HostMembership, admin_address: str, capabilities: Capabilities, now: float
) -> tuple[HostMembership, KnownHost | None]:
    """Record that a host's actor system has announced itself. Also return the host, if it was not there before."""
    before = membership.find_by_address(admin_address)
    if before is None or before.state is HostConnectionState.HERE:
        return membership, None
    was_there = before.state is HostConnectionState.JOINED
    version_error = wire_message.explain_protocol_mismatch(capabilities.get(wire_message.PROTOCOL_VERSIONS_CAPABILITY))
    after = replace(
        before,
        state=HostConnectionState.JOINED,
        since=before.since if was_there else now,
        reason=version_error or _check_name(before, capabilities),
        # A host with an incompatible version would not understand a request.
        root_address=None if version_error else capabilities.get(ROOT_ADDRESS_CAPABILITY),
    )
    return _with_host(membership, after), None if was_there else after


def record_loss(
    membership: HostMembership, admin_address: str, capabilities: Capabilities, now: float
) -> tuple[HostMembership, KnownHost | None]:
    """Record that another host has shut down, no longer answers, or refuses this host's connections.

    Also return the host, if it was there before or its reason has changed.
    """
    before = membership.find_by_address(admin_address)
    if before is not None and before.state in _ABSENCE_REASONS and CONNECTION_REFUSED_CAPABILITY in capabilities:
        is_refusing = capabilities[CONNECTION_REFUSED_CAPABILITY]
        after = replace(before, reason=_REFUSED_REASON if is_refusing else _ABSENCE_REASONS[before.state])
        return _with_host(membership, after), None if after == before else after
    if before is None or before.state is not HostConnectionState.JOINED:
        return membership, None
    has_left = CLEAN_SHUTDOWN_CAPABILITY in capabilities
    reason = HOST_LEFT_REASON if has_left else _ABSENCE_REASONS[HostConnectionState.LOST]
    after = replace(before, state=HostConnectionState.LOST, since=now, reason=reason, root_address=None)
    return _with_host(membership, after), after


def _check_name(host: KnownHost, capabilities: Capabilities) -> str:
    name = capabilities.get(HOST_NAME_CAPABILITY, host.name)
    return "" if name == host.name else f"it calls itself {name}: the configurations of the hosts differ"


def _with_host(membership: HostMembership, host: KnownHost) -> HostMembership:
    return replace(membership, hosts=MappingProxyType({**membership.hosts, host.name: host}))
