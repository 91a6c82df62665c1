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


def choose_host_name(agent: AgentSection, own_host: str | None) -> str:
    """An agent without `hostName` gets `own_host`, the name that this machine has in etcd's `hosts`.

    Thus only that list has to name the machines, and all of them can use the same configuration file.
    """
    if own_host is None or not agent.section.lacks("hostName") or not belongs_in_registry(agent):
        return agent.keys.host_name
    return own_host


def check_registration(
    agents: Iterable[AgentSection], *, own_host: str | None, stores: Iterable[StoreSpec], report: ConfigReport
) -> None:
    """Warn of agents that a shared registry would list under a loopback name, or any registry under 0.0.0.0.

    Other machines take both for themselves.
    """
    is_shared = any(not is_loopback(host) for store in stores for host, _ in store.endpoints)
    for agent in agents:
        host = choose_host_name(agent, own_host)
        if belongs_in_registry(agent) and is_wildcard(host):
            report.warn(
                agent.section.locate_key("hostName"),
                f"clients would get {host} as the address of the members, which reaches no other machine; write the "
                f"address by which they reach this one, and give {host} only to the program",
            )
        elif is_shared and belongs_in_registry(agent) and is_loopback(host):
            entries = agent.section.entries
            place = entries["hostName"].value_place if "hostName" in entries else agent.place
            message = f"other machines would look for {host} on themselves; set hostName"
            report.warn(place, message)


def is_wildcard(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_unspecified
    except ValueError:
        return False


def belongs_in_registry(agent: AgentSection) -> bool:
    keys = agent.keys
    return bool(keys.service_names) and not keys.exclude_from_service_registry and not agent.is_builtin_balancer
