"""Translates legacy configuration keys, from the original .NET Quaestor, to this project's keys.

The nodes keep their positions in the file, so messages name the lines that the user wrote.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.entries import join_key_path
from quaestor_actors.config.yaml.report import ConfigReport, locate_node
from quaestor_actors.config.yaml.values import parse_scalar
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER

if TYPE_CHECKING:
    from collections.abc import Iterable

YamlKeyValuePairs = list[tuple[yaml.Node, yaml.Node]]

_IGNORED_KEY_WARNINGS: Final = {
    "logging": "has no effect; use clusterConfig.logLevel",
    "bootstrapcluster": "has no effect; remove it",
}
"""The warning text for each obsolete top-level key that the loader ignores.

These keys had a meaning only to .NET itself, or to the first release of the .NET Quaestor.
"""

_DOTNET_BALANCER_EXE_PATH_PATTERN: Final = re.compile(r"(?:.*[\\/])?quaestor(?:-loadbalancer)?\.exe", re.IGNORECASE)
"""The pattern of a path to the Windows balancer executable of the original .NET project."""

_PROCESS_LAUNCH_KEYS: Final = frozenset(
    {"executablepath", "commandlinearguments", "environmentvariables", "recyclingintervalhours"}
)


def translate_legacy_keys(root: yaml.Node, report: ConfigReport, *, starts_agents: bool) -> yaml.Node:
    """Return a YAML document with its legacy keys translated, and warn of keys without effect.

    Args:
        root: the document; it is not changed.
        report: collects the warnings.
        starts_agents: the cluster starts the agents. A balancer that runs alone only balances them.
    """
    if not isinstance(root, yaml.MappingNode):
        return root
    recycling_hours = _find_mapping_entries(_find_mapping_value(root, "clusterconfig"), "memberrecyclingintervalhours")
    pairs: YamlKeyValuePairs = []
    for key, value in root.value:
        match _get_lowercase_key(key):
            case "serverconfig" if _find_mapping_value(root, "loadbalancerconfig") is None:
                pairs.append((_build_scalar_node(key, "loadBalancerConfig"), value))
            case "serverconfig":
                report.warn(locate_node(key, key.value), "has no effect beside loadBalancerConfig; remove it")
            case name if name in _IGNORED_KEY_WARNINGS:
                report.warn(locate_node(key, key.value), _IGNORED_KEY_WARNINGS[name])
            case "clusterconfig" if recycling_hours and isinstance(value, yaml.MappingNode):
                pairs.append(
                    (key, _build_mapping_node(value, [pair for pair in value.value if pair not in recycling_hours]))
                )
            case "agents":
                pairs.append(
                    (
                        key,
                        _translate_legacy_agents(
                            value, recycling_hours, key.value, report if starts_agents else ConfigReport(file="")
                        ),
                    )
                )
            case _:
                pairs.append((key, value))
    return _build_mapping_node(root, pairs)


def _translate_legacy_agents(
    node: yaml.Node, recycling_hours: YamlKeyValuePairs, path: str, report: ConfigReport
) -> yaml.Node:
    """Translate the legacy keys of all agents, keeping `agents` as a list or as a mapping."""
    if isinstance(node, yaml.MappingNode):
        named = [
            (
                key,
                _translate_legacy_agent(
                    value, _get_scalar_text(key), recycling_hours, join_key_path(path, _get_scalar_text(key)), report
                ),
            )
            for key, value in node.value
        ]
        return _build_mapping_node(node, named)
    if isinstance(node, yaml.SequenceNode):
        listed = [
            _translate_legacy_agent(item, "", recycling_hours, f"{path}[{at}]", report)
            for at, item in enumerate(node.value)
        ]
        return yaml.SequenceNode(node.tag, listed, node.start_mark, node.end_mark, node.flow_style)
    return node


def _translate_legacy_agent(
    node: yaml.Node, name: str, recycling_hours: YamlKeyValuePairs, path: str, report: ConfigReport
) -> yaml.Node:
    """Return an agent's YAML node with the keys of the .NET Quaestor translated to this project's.

    `recycling_hours` holds the old cluster-wide key `memberRecyclingIntervalHours`, which is copied to each agent that
    sets no interval of its own.
    """
    if not isinstance(node, yaml.MappingNode):
        return node
    agent_type = _get_scalar_text(_find_mapping_value(node, "agenttype")) or name
    program = _find_mapping_value(node, "executablepath")
    pairs = [pair for pair in node.value if not _is_zero_startup_wait(pair)]
    if (
        agent_type == LOAD_BALANCER
        and program is not None
        and _DOTNET_BALANCER_EXE_PATH_PATTERN.fullmatch(_get_scalar_text(program))
    ):
        message = "a Windows program; the built-in balancer runs instead"
        report.warn(locate_node(program, join_key_path(path, "executablePath")), message)
        pairs = [pair for pair in pairs if _get_lowercase_key(pair[0]) not in _PROCESS_LAUNCH_KEYS]
    elif (
        agent_type not in {LOAD_BALANCER, KEY_VALUE_STORE}
        and _find_mapping_value(node, "recyclingintervalhours") is None
    ):
        pairs += [(_build_scalar_node(key, "recyclingIntervalHours"), value) for key, value in recycling_hours]
    return _build_mapping_node(node, pairs)


def _find_mapping_entries(node: yaml.Node | None, name: str) -> YamlKeyValuePairs:
    """Return the entries of a mapping whose key, in lower case, is `name`."""
    return (
        [pair for pair in node.value if _get_lowercase_key(pair[0]) == name]
        if isinstance(node, yaml.MappingNode)
        else []
    )


def _find_mapping_value(node: yaml.Node, name: str) -> yaml.Node | None:
    return next((value for _, value in _find_mapping_entries(node, name)), None)


def _is_zero_startup_wait(pair: tuple[yaml.Node, yaml.Node]) -> bool:
    """Return whether a YAML entry is `startupWaitSeconds: 0`, the legacy way to ask for the default."""
    key, value = pair
    return (
        _get_lowercase_key(key) == "startupwaitseconds"
        and isinstance(value, yaml.ScalarNode)
        and parse_scalar(value) == 0
    )


def _get_lowercase_key(key: yaml.Node) -> str:
    return _get_scalar_text(key).lower()


def _get_scalar_text(node: yaml.Node | None) -> str:
    return node.value if isinstance(node, yaml.ScalarNode) else ""


def _build_scalar_node(node: yaml.Node, text: str) -> yaml.Node:
    return yaml.ScalarNode(node.tag, text, node.start_mark, node.end_mark)


def _build_mapping_node(node: yaml.MappingNode, pairs: Iterable[tuple[yaml.Node, yaml.Node]]) -> yaml.Node:
    return yaml.MappingNode(node.tag, list(pairs), node.start_mark, node.end_mark, node.flow_style)
