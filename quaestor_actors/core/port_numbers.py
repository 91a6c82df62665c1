"""Derives the ports of members and of the peers daemon from a configuration."""

from __future__ import annotations

from quaestor_actors.core.spec import ClusterSpec

PEERS_PORT_OFFSET = 100
"""The distance from a host's `adminPort` to the port of its peers daemon."""

_HIGHEST_PORT = 65535


def parse_port_range(text: str | None) -> range:
    """Return the ports of a validated text such as `20000-20999`, or an empty range for None."""
    if text is None:
        return range(0)
    first, _, last = text.partition("-")
    return range(int(first), int(last) + 1)


def derive_peers_port(spec: ClusterSpec, host_name: str) -> int:
    """Return the fixed port of a host's peers daemon, or 0 if the configuration uses that port otherwise."""
    host = next((each for each in spec.hosts if each.name == host_name), None)
    if host is None:
        return 0
    used = {
        *(port for agent in spec.agents for port in agent.ports),
        *(each.admin_port for each in spec.hosts if each.address == host.address),
        *(each.port for each in (spec.balancer, spec.metrics, spec.api) if each is not None),
    }
    port = host.admin_port + PEERS_PORT_OFFSET
    return 0 if port in used or port > _HIGHEST_PORT else port
