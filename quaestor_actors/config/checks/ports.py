"""Finds conflicts in which two programs are configured to listen on the same port."""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

from quaestor_actors.core.port_numbers import parse_port_range
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.keys.sections import ConfigSection
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile
    from quaestor_actors.core.keys.cluster import ClusterKeys


@dataclass(frozen=True, slots=True, kw_only=True)
class PortClaim:
    """A port on which a configured program will listen."""

    owner: str
    host_name: str
    port: int
    place: PlaceInFile | None
    """None if the port is set in another file."""
    hosts: frozenset[str] = frozenset()
    """Empty for all hosts."""


def list_claims(agents: Iterable[AgentSection], *, host_name: str | None = None) -> list[PortClaim]:
    """`host_name` replaces each agent's own."""
    return [
        PortClaim(
            owner=agent.agent_type or "another agent",
            host_name=host_name or agent.keys.host_name,
            port=port,
            place=agent.section.entries["ports"].locate_item(at),
            hosts=frozenset(agent.hosts),
        )
        for agent in agents
        for at, port in enumerate(agent.keys.ports)
    ]


def check_port_count(agent: AgentSection, report: ConfigReport) -> None:
    """Report an agent that has ports, but not exactly one for each of its processes."""
    section = agent.section
    ports, count = section.keys.ports, section.keys.process_count
    if section.invalid_keys & {"ports", "processCount"}:
        return
    # An agent with no processes keeps its ports for the next time that it is scaled up.
    if not ports or count in {0, len(ports)}:
        return
    source = "processCount" if agent.floating is None else "the count of floating"
    message = (
        f"{len(ports)} {'port' if len(ports) == 1 else 'ports'} for {count} "
        f"{'process' if count == 1 else 'processes'}; list one port for each member ({source}), or remove ports"
    )
    report.add_error(section.locate_key("ports"), message)


def check_member_ports(claims: Iterable[PortClaim], section: ConfigSection[ClusterKeys], report: ConfigReport) -> None:
    """Report a fixed port within `memberPorts`, because a member could get it while its program is down."""
    ports = parse_port_range(section.keys.member_ports)
    if (claim := next((each for each in claims if each.port in ports), None)) is not None:
        message = f"contains {claim.port}, the port of {claim.owner}; choose a range without fixed ports"
        report.add_error(section.locate_key("memberPorts"), message)


def check_conflicts(
    claims: Iterable[PortClaim], *, report: ConfigReport, is_same_interface: Callable[[str, str], bool]
) -> None:
    """Report each port that an earlier program already uses on the same network interface."""
    earlier: dict[int, list[PortClaim]] = {}
    for claim in claims:
        taken = [
            other
            for other in earlier.get(claim.port, [])
            if _may_share_host(other, claim) and is_same_interface(other.host_name, claim.host_name)
        ]
        if taken and claim.place is not None:
            where = f", in {taken[0].place.describe_from(claim.place)}" if taken[0].place is not None else ""
            report.add_error(claim.place, f"port {claim.port} is taken by {taken[0].owner}{where}; use another one")
        earlier.setdefault(claim.port, []).append(claim)


def _may_share_host(one: PortClaim, other: PortClaim) -> bool:
    return not one.hosts or not other.hosts or bool(one.hosts & other.hosts)


def may_share_interface(one: str, other: str) -> bool:
    """Only two different IP addresses, of which neither is a wildcard, surely mean different interfaces."""
    try:
        first, second = (
            ipaddress.ip_address("127.0.0.1" if name.lower() == "localhost" else name) for name in (one, other)
        )
    except ValueError:
        return True
    return first == second or first.is_unspecified or second.is_unspecified


def is_same_host(one: str, other: str) -> bool:
    """Compare as text, without asking DNS."""
    return normalize_host(one) == normalize_host(other)


def normalize_host(name: str) -> str:
    return "127.0.0.1" if name.lower() == "localhost" else name.lower()
