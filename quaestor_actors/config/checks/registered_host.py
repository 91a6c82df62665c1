"""Chooses the host name under which an agent's members appear in the registry.

In a shared registry, `localhost` would mislead the other machines.
"""

from __future__ import annotations

import ipaddress
from typing import TYPE_CHECKING

from quaestor_actors.core.location import is_loopback

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport
    from quaestor_actors.core.spec import StoreSpec


def choose_registered_host(agent: AgentSection, own_host: str | None) -> str:
    """Return the host name under which an agent's members appear in the registry.

    An agent without `hostName` gets the name that this machine has in etcd's `hosts` list. Thus that list is all
    that has to name the machines, and all of them can use the same configuration file.

    Args:
        agent: the agent as the file gives it.
        own_host: the name of this machine in the list of etcd's hosts, or None if there is no such list.
    """
    if own_host is None or not agent.parsed_section.lacks("hostName") or not belongs_in_registry(agent):
        return agent.parsed_section.keys.host_name
    return own_host


def warn_of_loopback_registration(
    agents: Iterable[AgentSection], *, own_host: str | None, stores: Iterable[StoreSpec], report: ConfigReport
) -> None:
    """Warn of agents that a shared registry would list under a loopback name, or any registry under 0.0.0.0.

    Other machines take both for themselves.
    """
    is_shared = any(not is_loopback(host) for store in stores for host, _ in store.endpoints)
    for agent in agents:
        host = choose_registered_host(agent, own_host)
        if belongs_in_registry(agent) and is_wildcard(host):
            report.warn(
                agent.parsed_section.locate_key("hostName"),
                f"clients would get {host} as the address of the members, which reaches no other machine; write the "
                f"address by which they reach this one, and give {host} only to the program",
            )
        elif is_shared and belongs_in_registry(agent) and is_loopback(host):
            place = (
                agent.parsed_section.entries["hostName"].value_place
                if "hostName" in agent.parsed_section.entries
                else agent.agent_name_position
            )
            message = f"other machines would look for {host} on themselves; set hostName"
            report.warn(place, message)


def is_wildcard(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_unspecified
    except ValueError:
        return False


def belongs_in_registry(agent: AgentSection) -> bool:
    """Return whether the members of an agent belong in the registry."""
    keys = agent.parsed_section.keys
    return bool(keys.service_names) and not keys.exclude_from_service_registry and not agent.is_builtin_balancer
