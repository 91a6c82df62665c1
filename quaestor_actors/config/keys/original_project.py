"""Translates legacy configuration keys, from the original .NET Quaestor, to this project's keys.

The nodes keep their positions in the file, so messages name the lines that the user wrote.
"""

from __future__ import annotations

import re
from typing import Final

import yaml

from quaestor_actors.config.keys.entries import join_key_path
from quaestor_actors.config.yaml.nodes import Pairs, find_pairs, find_value, get_text, with_value
from quaestor_actors.config.yaml.report import ConfigReport, locate_node
from quaestor_actors.config.yaml.values import parse_scalar
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER

_IGNORED_KEYS: Final = {
    "logging": "has no effect; use clusterConfig.logLevel",
    "bootstrapcluster": "has no effect; remove it",
}
"""These top-level keys had a meaning only to .NET itself, or to the first release of the .NET Quaestor."""

_DOTNET_BALANCER: Final = re.compile(r"(?:.*[\\/])?quaestor(?:-loadbalancer)?\.exe", re.IGNORECASE)

_LAUNCH_KEYS: Final = frozenset(
    {"executablepath", "commandlinearguments", "environmentvariables", "recyclingintervalhours"}
)


def translate_legacy(root: yaml.Node, report: ConfigReport, *, starts_agents: bool) -> yaml.Node:
    """Return a translated copy of a document. A balancer that runs alone does not start the agents of its file."""
    if not isinstance(root, yaml.MappingNode):
        return root
    recycling_hours = find_pairs(find_value(root, "clusterconfig"), "memberrecyclingintervalhours")
    pairs: Pairs = []
    for key, value in root.value:
        match get_text(key).lower():
            case "serverconfig" if find_value(root, "loadbalancerconfig") is None:
                pairs.append((with_value(key, "loadBalancerConfig"), value))
            case "serverconfig":
                report.warn(locate_node(key, key.value), "has no effect beside loadBalancerConfig; remove it")
            case name if name in _IGNORED_KEYS:
                report.warn(locate_node(key, key.value), _IGNORED_KEYS[name])
            case "clusterconfig" if recycling_hours and isinstance(value, yaml.MappingNode):
                pairs.append((key, with_value(value, [pair for pair in value.value if pair not in recycling_hours])))
            case "agents":
                agents_report = report if starts_agents else ConfigReport(file="")
                pairs.append((key, _translate_agents(value, recycling_hours, key.value, agents_report)))
            case _:
                pairs.append((key, value))
    return with_value(root, pairs)


def _translate_agents(node: yaml.Node, recycling_hours: Pairs, path: str, report: ConfigReport) -> yaml.Node:
    if isinstance(node, yaml.MappingNode):
        named = []
        for key, value in node.value:
            name = get_text(key)
            named.append((key, _translate_agent(value, name, recycling_hours, join_key_path(path, name), report)))
        return with_value(node, named)
    if isinstance(node, yaml.SequenceNode):
        listed = [
            _translate_agent(item, "", recycling_hours, f"{path}[{at}]", report) for at, item in enumerate(node.value)
        ]
        return with_value(node, listed)
    return node


def _translate_agent(node: yaml.Node, name: str, recycling_hours: Pairs, path: str, report: ConfigReport) -> yaml.Node:
    """`recycling_hours` is the old cluster-wide interval. It is copied to each agent that has none of its own."""
    if not isinstance(node, yaml.MappingNode):
        return node
    agent_type = get_text(find_value(node, "agenttype")) or name
    program = find_value(node, "executablepath")
    pairs = [pair for pair in node.value if not _is_zero_wait(pair)]
    if agent_type == LOAD_BALANCER and program is not None and _DOTNET_BALANCER.fullmatch(get_text(program)):
        message = "a Windows program; the built-in balancer runs instead"
        report.warn(locate_node(program, join_key_path(path, "executablePath")), message)
        pairs = [pair for pair in pairs if get_text(pair[0]).lower() not in _LAUNCH_KEYS]
    elif agent_type not in {LOAD_BALANCER, KEY_VALUE_STORE} and find_value(node, "recyclingintervalhours") is None:
        pairs += [(with_value(key, "recyclingIntervalHours"), value) for key, value in recycling_hours]
    return with_value(node, pairs)


def _is_zero_wait(pair: tuple[yaml.Node, yaml.Node]) -> bool:
    """`startupWaitSeconds: 0` is the legacy way to ask for the default."""
    key, value = pair
    return (
        get_text(key).lower() == "startupwaitseconds"
        and isinstance(value, yaml.ScalarNode)
        and parse_scalar(value) == 0
    )
