"""Decides on which hosts of a cluster an agent runs, and so whether it runs on this host."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from quaestor_actors.config.checks.registered_host import belongs_in_registry
from quaestor_actors.config.keys.entries import KeyEntry
from quaestor_actors.config.keys.filling import build_spec
from quaestor_actors.config.keys.sections import ConfigSection, read_section
from quaestor_actors.core.keys.agent import FloatingKeys
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER, Floating, ShutdownAction

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quaestor_actors.config.hosts import ConfiguredHosts
    from quaestor_actors.config.keys.agents import AgentSection
    from quaestor_actors.config.yaml.report import ConfigReport


def place_agents(
    agents: Iterable[AgentSection], hosts: ConfiguredHosts, report: ConfigReport
) -> tuple[AgentSection, ...]:
    """Return the agents with their hosts, process count and address resolved for this host."""
    agents = tuple(agents)
    types = {agent.agent_type for agent in agents}
    if not hosts.has_hosts_key:
        for agent in agents:
            _reject_placement(agent, report)
        return agents
    # An agent whose type is missing or wrong may be the etcd.
    has_etcd = bool(types & {KEY_VALUE_STORE, ""})
    return tuple(
        _place_etcd(agent, hosts, report)
        if agent.agent_type == KEY_VALUE_STORE
        else _add_host_name(_let_float(_pin(agent, hosts, report), hosts, has_etcd=has_etcd, report=report), hosts)
        for agent in agents
    )


def _reject_placement(agent: AgentSection, report: ConfigReport) -> None:
    is_nearly_etcd = agent.agent_type.lower() == KEY_VALUE_STORE.lower()
    # `keyvaluestore` is an error in the type. Its `hosts` are right.
    keys = ("floating",) if is_nearly_etcd or not agent.agent_type else ("floating", "hosts")
    reject_host_keys(agent.section, keys, report)


def reject_host_keys(section: ConfigSection[Any], keys: Iterable[str], report: ConfigReport) -> None:
    """Report each of these keys that a section has, in a cluster without `hosts`."""
    for key in keys:
        if entry := section.entries.get(key):
            report.add_error(entry.key_place, "clusterConfig has no hosts; add them there, or remove this")


def _pin(agent: AgentSection, hosts: ConfiguredHosts, report: ConfigReport) -> AgentSection:
    section = agent.section
    if (entry := section.get_valid_entry("hosts")) is None:
        return replace(agent, runs_here=hosts.own_host is not None)
    if not section.keys.hosts:
        report.add_error(
            entry.value_place, "names no host; remove it to run on all hosts, or set processCount: 0 to run on none"
        )
    names = resolve_hosts(entry, section.keys.hosts, hosts, report)
    return replace(agent, hosts=names, runs_here=hosts.own_host is not None and hosts.own_host.name in names)


def resolve_hosts(
    entry: KeyEntry, names: tuple[str, ...], hosts: ConfiguredHosts, report: ConfigReport
) -> tuple[str, ...]:
    """Return host names as `clusterConfig` spells them, and report unknown and repeated names."""
    known: dict[str, None] = {}
    for at, name in enumerate(names):
        host = hosts.find(name)
        if host is None:
            if hosts.are_all_valid:
                report.add_error(entry.locate_item(at), hosts.describe_unknown(name))
        elif host.name in known:
            report.add_error(entry.locate_item(at), f"{host.name} is named twice; remove one")
        else:
            known[host.name] = None
    return tuple(known)


def _let_float(agent: AgentSection, hosts: ConfiguredHosts, *, has_etcd: bool, report: ConfigReport) -> AgentSection:
    section = agent.section
    if (entry := section.get_valid_entry("floating")) is None:
        return agent
    if "hosts" in section.entries:
        report.add_error(
            entry.key_place, "contradicts hosts: a floating agent may run on every host; remove one of them"
        )
    if "processCount" in section.entries:
        report.add_error(
            section.entries["processCount"].key_place,
            "contradicts floating, whose count is the number of members; remove this",
        )
    if "clusterShutdownAction" in section.entries and section.keys.cluster_shutdown_action != ShutdownAction.KILL:
        message = "a floating agent always stops with the cluster, so that another host can run it; remove this"
        report.add_error(section.entries["clusterShutdownAction"].key_place, message)
    if agent.is_builtin_balancer:
        report.add_error(
            entry.key_place, f"the built-in {LOAD_BALANCER} cannot float; pin it with hosts, or remove this"
        )
    if not has_etcd:
        message = (
            "needs etcd, which assigns floating members to hosts; set etcd: true in clusterConfig, or use hosts instead"
        )
        report.add_error(entry.key_place, message)
    inner = read_section(entry.value_node, FloatingKeys, report=report, place=entry.value_place)
    prefer: tuple[str, ...] = ()
    if "prefer" in inner.entries:
        prefer = resolve_hosts(inner.entries["prefer"], inner.keys.prefer, hosts, report)
    floating = build_spec(Floating, inner.keys, agent=agent.agent_type, count=inner.keys.count, prefer=prefer)
    if agent.is_builtin_balancer:
        return agent
    keys = section.keys.with_values(process_count=floating.count)
    # With a wrong count, the right number of ports is unknown.
    broken = section.invalid_keys | ({"processCount"} if "count" in inner.invalid_keys else set())
    return replace(agent, section=replace(section, keys=keys, invalid_keys=broken), floating=floating)


def _add_host_name(agent: AgentSection, hosts: ConfiguredHosts) -> AgentSection:
    """An agent that other hosts must find gets this host's address, unless it has a `hostName`."""
    section = agent.section
    is_own_given = not section.lacks("hostName")
    if hosts.own_host is None or is_own_given or not (belongs_in_registry(agent) or agent.is_builtin_balancer):
        return agent
    return replace(agent, section=replace(section, keys=section.keys.with_values(host_name=hosts.own_host.address)))


def _place_etcd(agent: AgentSection, hosts: ConfiguredHosts, report: ConfigReport) -> AgentSection:
    """Replace the names in etcd's `hosts` by addresses. Its process count is 0 if this host does not run it."""
    section, keys = agent.section, agent.keys
    if "floating" in section.entries:
        message = "etcd cannot float, as its data stay on their host; name its hosts, and remove this"
        report.add_error(section.entries["floating"].key_place, message)
    is_managed = keys.process_count > 0
    if not keys.hosts:
        is_open = not section.invalid_keys & {"hosts", "executablePath", "processCount"}
        if is_managed and is_open and len(hosts.specs) > 1 and "executablePath" not in section.entries:
            message = (
                "each host would have a separate etcd; name the hosts that run it in hosts, or set processCount: 0"
            )
            report.add_error(agent.place, message)
        return replace(agent, runs_here=hosts.own_host is not None)
    by_address = {host.address: host for host in hosts.specs}
    addresses, names = [], []
    for at, written in enumerate(keys.hosts):
        host = hosts.find(written) or by_address.get(written)
        addresses.append(written if host is None else host.address)
        if host is not None:
            names.append(host.name)
        elif is_managed and hosts.are_all_valid:
            report.add_error(section.entries["hosts"].locate_item(at), hosts.describe_unknown(written))
    is_here = hosts.own_host is not None and (not is_managed or hosts.own_host.name in names)
    count = keys.process_count if is_here else 0
    keys = keys.with_values(hosts=tuple(addresses), process_count=count)
    return replace(
        agent,
        section=replace(section, keys=keys),
        hosts=tuple(names) if is_managed else (),
        runs_here=is_here,
    )
