"""The hosts of a cluster, and which of them are there, as one host knows it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from types import MappingProxyType
from typing import Any

from quaestor_actors.core import crossing

HOST = "Quaestor Host"
"""Capability of an actor system: the name of its host."""

ROOT = "Quaestor Root"
"""Capability of an actor system: the address of its root actor, as soon as the root works."""

FAREWELL = "Quaestor Farewell"
"""Capability of an actor system that has left in order: it sends this with its last greeting."""

LEFT = "it has left"
"""The reason for the loss of such a host."""

REFUSAL = "Quaestor Refusal"
"""In place of the capabilities of a host that is not there: whether it closes this host's connections unanswered."""

_REFUSES = (
    "it closes this host's connections without an answer, as it does for another cookie, and for an address that its "
    "`hosts` and `allowedNetworks` lack; its system.log says which"
)
_SILENT = {"awaited": "not heard yet", "lost": "not heard any more"}


class HostState(StrEnum):
    """The state of a host, as this host knows it."""

    HERE = "here"
    """It is this host."""
    AWAITED = "awaited"
    """It has sent nothing since this host began to listen."""
    JOINED = "joined"
    LOST = "lost"
    """It was there, and is silent now, or has left."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Host:
    """One host of the cluster."""

    name: str
    administrator: str
    """`host:port` of its actor system, as configured."""
    state: HostState
    since: float
    """Seconds of the caller's monotonic clock."""
    reason: str = ""
    """The reason of the state, or trouble with the host, for people."""
    root: Any = None
    """The address of its root actor; None: it is unknown, or the host must not be asked."""
    newest: int = crossing.NEWEST
    """The newest message version that it understands."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Membership:
    """All hosts by name, in the order of the configuration."""

    hosts: Mapping[str, Host] = field(default_factory=lambda: MappingProxyType({}))

    def reachable(self) -> dict[str, Any]:
        """Return the root actors of the other hosts that are there, by host."""
        return {
            host.name: host.root
            for host in self.hosts.values()
            if host.state is HostState.JOINED and host.root is not None
        }

    def at(self, administrator: str) -> Host | None:
        """Return the host whose actor system has this address."""
        return next((host for host in self.hosts.values() if host.administrator == administrator), None)


def create(administrators: Mapping[str, str], *, own: str, now: float) -> Membership:
    """Return the hosts of a configuration before any other host was heard.

    Args:
        administrators: `host:port` of the actor system of each, by name.
        own: the name of this host.
        now: monotonic seconds.
    """
    hosts = {
        name: Host(
            name=name,
            administrator=administrator,
            state=HostState.HERE if name == own else HostState.AWAITED,
            since=now,
            reason="" if name == own else _SILENT[HostState.AWAITED],
        )
        for name, administrator in administrators.items()
    }
    return Membership(hosts=MappingProxyType(hosts))


def greeted(
    membership: Membership, administrator: str, capabilities: Mapping[str, Any], now: float
) -> tuple[Membership, Host | None]:
    """Record the greeting of a host.

    Args:
        membership: the hosts before.
        administrator: the address of its actor system.
        capabilities: of that actor system.
        now: monotonic seconds.

    Returns:
        The hosts, and this one if it was not there before; else None.
    """
    before = membership.at(administrator)
    if before is None or before.state is HostState.HERE:
        return membership, None
    was_there = before.state is HostState.JOINED
    trouble = crossing.trouble_with(capabilities.get(crossing.CAPABILITY))
    after = replace(
        before,
        state=HostState.JOINED,
        since=before.since if was_there else now,
        reason=trouble or _contradiction(before, capabilities),
        # A host that speaks another version would not understand a request.
        root=None if trouble else capabilities.get(ROOT),
        newest=crossing.newest_of(capabilities.get(crossing.CAPABILITY)),
    )
    return _put(membership, after), None if was_there else after


def lost(
    membership: Membership, administrator: str, capabilities: Mapping[str, Any], now: float
) -> tuple[Membership, Host | None]:
    """Record that a host has left, is silent, or refuses this one.

    Args:
        membership: the hosts before.
        administrator: the address of its actor system.
        capabilities: the last ones of that actor system.
        now: monotonic seconds.

    Returns:
        The hosts, and this one if it was there before, or its reason has changed; else None.
    """
    before = membership.at(administrator)
    if before is not None and before.state in _SILENT and REFUSAL in capabilities:
        after = replace(before, reason=_REFUSES if capabilities[REFUSAL] else _SILENT[before.state])
        return _put(membership, after), None if after == before else after
    if before is None or before.state is not HostState.JOINED:
        return membership, None
    reason = LEFT if FAREWELL in capabilities else _SILENT[HostState.LOST]
    after = replace(before, state=HostState.LOST, since=now, reason=reason, root=None)
    return _put(membership, after), after


def _contradiction(host: Host, capabilities: Mapping[str, Any]) -> str:
    name = capabilities.get(HOST, host.name)
    return "" if name == host.name else f"it calls itself {name}: the configurations of the hosts differ"


def _put(membership: Membership, host: Host) -> Membership:
    return replace(membership, hosts=MappingProxyType({**membership.hosts, host.name: host}))
