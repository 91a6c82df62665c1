"""Finds ports that two programs claim at the same time."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import Place, Report


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """One program listens on a port."""

    owner: str
    host_name: str
    port: int
    place: Place | None
    """None: the claim is in another file."""
    hosts: frozenset[str] = frozenset()
    """The hosts of the cluster on which the program runs; empty: all of them."""


def claims_of(agents: Iterable[AgentSection], *, host_name: str | None = None) -> list[Claim]:
    """Return the ports that agents claim, in file order. A given `host_name` replaces those of the agents."""
    return [
        Claim(
            owner=agent.agent_type or "another agent",
            host_name=host_name or agent.section.keys.host_name,
            port=port,
            place=agent.section.entries["ports"].item(at),
            hosts=frozenset(agent.hosts),
        )
        for agent in agents
        for at, port in enumerate(agent.section.keys.ports)
    ]


def check_port_count(agent: AgentSection, report: Report) -> None:
    """Report a number of ports that differs from the number of processes, unless there are no ports at all."""
    section = agent.section
    ports, count = section.keys.ports, section.keys.process_count
    if section.broken & {"ports", "processCount"}:
        return
    # An agent with no processes keeps its ports for the next time that it is scaled up.
    if not ports or count in {0, len(ports)}:
        return
    source = "processCount" if agent.floating is None else "the count of floating"
    message = (
        f"{len(ports)} {'port' if len(ports) == 1 else 'ports'} for {count} "
        f"{'process' if count == 1 else 'processes'}; name as many as {source}, or none"
    )
    report.fault(section.place_of("ports"), message)


def check_claims(claims: Iterable[Claim], *, report: Report, same_interface: Callable[[str, str], bool]) -> None:
    """Report every claim on a port that an earlier claim has on the same interface."""
    earlier: dict[int, list[Claim]] = {}
    for claim in claims:
        taken = [
            other
            for other in earlier.get(claim.port, [])
            if _share_a_host(other, claim) and same_interface(other.host_name, claim.host_name)
        ]
        if taken and claim.place is not None:
            where = f", in {taken[0].place.line_from(claim.place)}" if taken[0].place is not None else ""
            report.fault(claim.place, f"port {claim.port} is taken by {taken[0].owner}{where}; use another one")
        earlier.setdefault(claim.port, []).append(claim)


def _share_a_host(one: Claim, other: Claim) -> bool:
    return not one.hosts or not other.hosts or bool(one.hosts & other.hosts)


def on_this_machine(one: str, other: str) -> bool:
    """Tell whether two names of this machine may mean one interface. Only two different addresses cannot."""
    try:
        first, second = (
            ipaddress.ip_address("127.0.0.1" if name.lower() == "localhost" else name) for name in (one, other)
        )
    except ValueError:
        return True
    return first == second or first.is_unspecified or second.is_unspecified


def on_same_host(one: str, other: str) -> bool:
    """Tell whether two names mean the same host, judged by their text alone."""
    return host_key(one) == host_key(other)


def host_key(name: str) -> str:
    """Return a key that all names of one host share, judged by their text alone."""
    return "127.0.0.1" if name.lower() == "localhost" else name.lower()
