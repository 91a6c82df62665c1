"""Reads `agents`, which is a list of agents or a mapping from name to agent."""

from __future__ import annotations

from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING

import yaml

from quaestor_actors.config.keys.defaults import with_defaults
from quaestor_actors.config.keys.entries import KeyEntry, join_key_path
from quaestor_actors.config.keys.sections import ConfigSection, read_entries, read_section
from quaestor_actors.config.keys.value_rules import find_name_error
from quaestor_actors.config.yaml.nodes import find_pairs
from quaestor_actors.config.yaml.values import describe_node, excerpt, is_null
from quaestor_actors.core.keys.agent import AgentKeys
from quaestor_actors.core.spec import LOAD_BALANCER, Floating
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSection:
    """The section of the configuration file that defines one agent."""

    section: ConfigSection[AgentKeys]
    agent_type: str
    """Its name, such as `Worker`. Empty if that is missing or invalid, which has been reported."""
    place: PlaceInFile
    """Where the name stands: it is a value in a list of agents, and a key in a mapping."""
    hosts: tuple[str, ...] = ()
    """Empty if it runs on every host."""
    floating: Floating | None = None
    runs_here: bool = True
    """Also true if it only may run on this host."""
    has_cookie_tls: bool = False
    """Whether the agent is the etcd of `clusterConfig.etcd`, whose TLS is derived from the cookie."""

    @property
    def keys(self) -> AgentKeys:
        return self.section.keys

    @property
    def is_builtin_balancer(self) -> bool:
        return self.agent_type == LOAD_BALANCER and "executablePath" not in self.section.entries


def read_agents(
    entry: KeyEntry | None, report: ConfigReport, defaults: Mapping[str, KeyEntry] = MappingProxyType({})
) -> tuple[AgentSection, ...]:
    if entry is None:
        return ()
    if isinstance(entry.value_node, yaml.MappingNode) and _is_one_agent(entry.value_node):
        report.add_error(
            entry.value_place, "expected a list of agents, found the keys of one; write `- ` before its first key"
        )
        return ()
    if isinstance(entry.value_node, yaml.MappingNode):
        named = read_entries(entry.value_node, None, report=report, path=entry.value_place.key_path)
        agents = [_read_named(name, agent, report, defaults) for name, agent in named.items()]
    elif isinstance(entry.value_node, yaml.SequenceNode):
        agents = [
            _read_listed(item, entry.locate_item(at), report, defaults)
            for at, item in enumerate(entry.value_node.value)
        ]
    else:
        report.add_error(entry.value_place, f"expected a list of agents, found {describe_node(entry.value_node)}")
        return ()
    return tuple(agents)


def _is_one_agent(node: yaml.MappingNode) -> bool:
    return any(isinstance(value, yaml.ScalarNode) for _, value in find_pairs(node, "agentType"))


def _read_listed(
    node: yaml.Node, place: PlaceInFile, report: ConfigReport, defaults: Mapping[str, KeyEntry]
) -> AgentSection:
    if name := _find_name_as_key(node):
        report.add_error(place, f"in a list write agentType: {excerpt(name)}, and the other keys below that")
        # The key is there, only in the wrong form. So it is not reported as missing.
        report.misspelt_paths.add(join_key_path(place.key_path, "executablePath"))
        section = read_section(None, AgentKeys, report=report, place=place)
        return AgentSection(section=section, agent_type="", place=place)
    add_defaults = partial(with_defaults, defaults=defaults, name="")
    section = read_section(node, AgentKeys, report=report, place=place, add_defaults=add_defaults)
    if isinstance(node, yaml.MappingNode) and section.lacks("agentType"):
        report.add_error(place, "agentType is missing")
    agent_type = section.keys.agent_type or ""
    return AgentSection(section=section, agent_type=agent_type, place=section.locate_key("agentType"))


def _find_name_as_key(node: yaml.Node) -> str:
    """Return NAME if an item of the `agents` list is wrongly written as `NAME: {...}`, or else ""."""
    if not isinstance(node, yaml.MappingNode) or len(node.value) != 1:
        return ""
    key, value = node.value[0]
    is_inner = isinstance(key, yaml.ScalarNode) and isinstance(value, yaml.MappingNode)
    return (
        key.value if is_inner and key.value.lower() not in {name.lower() for name in AgentKeys.list_key_names()} else ""
    )


def _read_named(name: str, entry: KeyEntry, report: ConfigReport, defaults: Mapping[str, KeyEntry]) -> AgentSection:
    node = None if is_null(entry.value_node) else entry.value_node
    add_defaults = partial(with_defaults, defaults=defaults, name=name)
    section = read_section(node, AgentKeys, report=report, place=entry.value_place, add_defaults=add_defaults)
    if "agentType" in section.entries:
        agent_type = section.keys.agent_type or ""
        return AgentSection(section=section, agent_type=agent_type, place=section.locate_key("agentType"))
    if problem := find_name_error(name):
        report.add_error(entry.key_place, problem)
    return AgentSection(section=section, agent_type="" if problem else name, place=entry.key_place)


def check_unique_types(agents: Iterable[AgentSection], report: ConfigReport) -> None:
    first: dict[str, PlaceInFile] = {}
    for agent in agents:
        # Files and actors are named after types, and commands find them in any case.
        name = agent.agent_type.lower()
        if name and name in first:
            where = first[name].describe_from(agent.place)
            report.add_error(agent.place, f"the agent type {agent.agent_type} is already in {where}; use another name")
        first.setdefault(name, agent.place)
