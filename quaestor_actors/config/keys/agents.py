"""Reads `agents`, which is a list of agents or a mapping from name to agent."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING

import yaml

from quaestor_actors.config.keys.defaults import with_defaults
from quaestor_actors.config.keys.entries import KeyEntry, key_path
from quaestor_actors.config.keys.models import AgentKeys
from quaestor_actors.config.keys.sections import Section, read_entries, read_section
from quaestor_actors.config.keys.value_rules import name_problem
from quaestor_actors.config.yaml.values import described, is_null, shown
from quaestor_actors.core.spec import LOAD_BALANCER, Floating

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from quaestor_actors.config.yaml.report import Place, Report


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentSection:
    """One agent as the file gives it."""

    section: Section[AgentKeys]
    agent_type: str
    """Empty when the type is missing or wrong; the report has that fault already."""
    type_place: Place
    """The place of the agent's type: a value in the list form, a key in the mapping form."""
    hosts: tuple[str, ...] = ()
    """Names of the hosts to which the agent is pinned; empty: it runs on every host."""
    floating: Floating | None = None
    is_here: bool = True
    """The agent runs, or may run, on this host."""
    has_cookie_tls: bool = False
    """It stands for `clusterConfig.etcd`."""

    @property
    def is_builtin_balancer(self) -> bool:
        """True when this agent is the balancer within the cluster rather than processes."""
        return self.agent_type == LOAD_BALANCER and "executablePath" not in self.section.entries


def read_agents(
    entry: KeyEntry | None, report: Report, defaults: Mapping[str, KeyEntry] = MappingProxyType({})
) -> tuple[AgentSection, ...]:
    """Read all agents, in either form and with the entries of `agentDefaults`; report the faults of each."""
    if entry is None:
        return ()
    if isinstance(entry.node, yaml.MappingNode) and _is_one_agent(entry.node):
        report.fault(entry.value, "expected a list of agents, found the keys of one; write `- ` before its first key")
        return ()
    if isinstance(entry.node, yaml.MappingNode):
        named = read_entries(entry.node, None, report=report, path=entry.value.path)
        agents = [_named_agent(name, agent, report, defaults) for name, agent in named.items()]
    elif isinstance(entry.node, yaml.SequenceNode):
        agents = [_listed_agent(item, entry.item(at), report, defaults) for at, item in enumerate(entry.node.value)]
    else:
        report.fault(entry.value, f"expected a list of agents, found {described(entry.node)}")
        return ()
    return tuple(agents)


def _is_one_agent(node: yaml.MappingNode) -> bool:
    """Tell whether a mapping has the keys of one agent, where a mapping from name to agent is expected."""
    return any(
        isinstance(value, yaml.ScalarNode) and isinstance(key, yaml.ScalarNode) and key.value.lower() == "agenttype"
        for key, value in node.value
    )


def _listed_agent(node: yaml.Node, place: Place, report: Report, defaults: Mapping[str, KeyEntry]) -> AgentSection:
    if name := _name_around(node):
        report.fault(place, f"in a list write agentType: {shown(name)}, and the other keys below that")
        # The key is there, only in the wrong form. So it is not reported as missing.
        report.misspelt.add(key_path(place.path, "executablePath"))
        return AgentSection(
            section=read_section(None, AgentKeys, report=report, place=place), agent_type="", type_place=place
        )
    completed = partial(with_defaults, defaults=defaults, name="")
    section = read_section(node, AgentKeys, report=report, place=place, completed=completed)
    is_missing = "agentType" not in section.entries and "agentType" not in section.broken
    if isinstance(node, yaml.MappingNode) and is_missing:
        report.fault(place, "agentType is missing")
    agent_type = section.keys.agent_type or ""
    return AgentSection(section=section, agent_type=agent_type, type_place=section.place_of("agentType"))


def _name_around(node: yaml.Node) -> str:
    """Return the name of a listed agent that is written in the mapping form; empty: it is written as a list item."""
    if not isinstance(node, yaml.MappingNode) or len(node.value) != 1:
        return ""
    key, value = node.value[0]
    is_inner = isinstance(key, yaml.ScalarNode) and isinstance(value, yaml.MappingNode)
    return key.value if is_inner and key.value.lower() not in {name.lower() for name in AgentKeys.names()} else ""


def _named_agent(name: str, entry: KeyEntry, report: Report, defaults: Mapping[str, KeyEntry]) -> AgentSection:
    node = None if is_null(entry.node) else entry.node
    completed = partial(with_defaults, defaults=defaults, name=name)
    section = read_section(node, AgentKeys, report=report, place=entry.value, completed=completed)
    if "agentType" in section.entries:
        agent_type = section.keys.agent_type or ""
        return AgentSection(section=section, agent_type=agent_type, type_place=section.place_of("agentType"))
    if problem := name_problem(name):
        report.fault(entry.key, problem)
    return AgentSection(section=section, agent_type="" if problem else name, type_place=entry.key)


def check_unique(agents: Iterable[AgentSection], report: Report) -> None:
    """Report agents that have the same type within one cluster."""
    first: dict[str, Place] = {}
    for agent in agents:
        # Files and actors are named after types, and commands find them in any case.
        name = agent.agent_type.lower()
        if name and name in first:
            where = first[name].line_from(agent.type_place)
            report.fault(agent.type_place, f"the agent type {agent.agent_type} is already in {where}; use another name")
        first.setdefault(name, agent.type_place)
