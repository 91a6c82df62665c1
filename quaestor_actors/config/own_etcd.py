"""Turns `clusterConfig.etcd` into a `KeyValueStore` agent, which runs an etcd with mutual TLS."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.agents import AgentSection
from quaestor_actors.config.keys.sections import ConfigSection, read_section
from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.keys.cluster import EtcdKeys
from quaestor_actors.core.spec import KEY_VALUE_STORE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quaestor_actors.config.hosts import ConfiguredHosts
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import ConfigReport
    from quaestor_actors.core.keys.cluster import ClusterKeys

MAX_ETCD_HOSTS: Final = 5
"""Each write waits for a majority, so etcd's makers advise no more."""
_STARTUP_DEADLINE_S: Final = 120.0
"""etcd reads its whole database when it starts."""


def add_etcd_agent(
    agents: tuple[AgentSection, ...], cluster: ConfigSection[ClusterKeys], hosts: ConfiguredHosts, report: ConfigReport
) -> tuple[AgentSection, ...]:
    """Return the agents, preceded by an etcd agent if `clusterConfig.etcd` is set."""
    if cluster.keys.etcd is None:
        return agents
    entry = cluster.entries["etcd"]
    for agent in agents:
        if agent.agent_type.lower() == KEY_VALUE_STORE.lower():
            where = entry.key_place.describe_from(agent.place)
            report.add_error(agent.place, f"clusterConfig.etcd in {where} runs etcd already; remove one of them")
            return agents
    given = read_section(
        entry.value_node if cluster.keys.etcd else None, EtcdKeys, report=report, place=entry.value_place
    )
    entries, values = dict(given.entries), {name: value for name, value in vars(given.keys).items() if name != "port"}
    if "port" in entries:
        entries["ports"] = _with_list(entries.pop("port"), [given.entries["port"].value_node])
        values["ports"] = (given.keys.port,)
    if "hosts" in entries and not hosts.has_hosts_key:
        report.add_error(entries.pop("hosts").key_place, "clusterConfig has no hosts; add them there, or remove this")
        values.pop("hosts", None)
    elif not given.keys.hosts and hosts.has_hosts_key:
        values["hosts"] = names = hosts.names
        node = entry.value_node
        nodes = [yaml.ScalarNode(node.tag, name, node.start_mark, node.end_mark) for name in names]
        entries["hosts"] = _with_list(entry, nodes)
        if len(names) > MAX_ETCD_HOSTS:
            report.add_error(
                entry.key_place, f"{len(names)} hosts are too many for etcd; name three or five: etcd: {{hosts: [...]}}"
            )
    keys = AgentKeys(**values, use_tls=True, startup_wait_seconds=_STARTUP_DEADLINE_S)
    section = ConfigSection(keys=keys, entries=entries, invalid_keys=given.invalid_keys, place=entry.value_place)
    return AgentSection(
        section=section, agent_type=KEY_VALUE_STORE, place=entry.key_place, has_cookie_tls=True
    ), *agents


def _with_list(entry: KeyEntry, items: Sequence[yaml.Node]) -> KeyEntry:
    node = entry.value_node
    return replace(entry, value_node=yaml.SequenceNode(node.tag, list(items), node.start_mark, node.end_mark))
