"""Applies `agentDefaults` to each agent, except for keys that it sets itself or that do not fit it."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.sections import read_section
from quaestor_actors.config.yaml.lists import to_env_file_list_node
from quaestor_actors.config.yaml.values import is_null, parse_boolean
from quaestor_actors.core.keys.agent import JOB_ONLY_KEYS, PROBE_KIND_BY_KEY, SERVICE_ONLY_KEYS, AgentKeys
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import ConfigReport

_FORBIDDEN_KEYS: Final = ("agentType", "ports", "memberValues", "schedule")
_MERGED_KEYS: Final = frozenset({"environmentVariables", "rlimits"})


def read_defaults(entry: KeyEntry | None, report: ConfigReport) -> dict[str, KeyEntry]:
    """Return the valid entries of `agentDefaults`, and report the invalid ones."""
    if entry is None:
        return {}
    section = read_section(entry.value_node, AgentKeys, report=report, place=entry.value_place)
    for key in section.entries.keys() & _FORBIDDEN_KEYS:
        report.add_error(section.entries[key].key_place, "belongs to one agent; move it there")
    return {
        key: replace(each, default_count=len(each.value_node.value))
        if isinstance(each.value_node, yaml.CollectionNode)
        else each
        for key, each in section.entries.items()
        if key not in {*section.invalid_keys, *_FORBIDDEN_KEYS}
    }


def with_defaults(own: Mapping[str, KeyEntry], *, defaults: Mapping[str, KeyEntry], name: str) -> dict[str, KeyEntry]:
    """Merge an agent's entries with the defaults that apply to it. A key without a value cancels a default.

    `name` is the agent's key in a mapping of agents, and empty in a list.
    """
    name = _get_text(own.get("agentType")) or name
    if name == KEY_VALUE_STORE or (name == LOAD_BALANCER and "executablePath" not in own):
        # The cluster knows how its own parts are started and checked.
        return dict(own)
    conflicts = _find_conflicts(own, defaults)
    entries = {key: entry for key, entry in defaults.items() if key not in conflicts}
    if "dependsOn" in entries:
        entries["dependsOn"] = _remove_agent(entries["dependsOn"], name)
    for key, entry in own.items():
        entries[key] = _merge(key, entries[key], entry) if key in entries else entry
    return entries


def _get_text(entry: KeyEntry | None) -> str:
    node = None if entry is None else entry.value_node
    return node.value if isinstance(node, yaml.ScalarNode) and not is_null(node) else ""


def _find_conflicts(own: Mapping[str, KeyEntry], defaults: Mapping[str, KeyEntry]) -> set[str]:
    """Return the default keys that would contradict the agent's own keys."""
    given = {key for key, entry in own.items() if not is_null(entry.value_node)}
    probe = _get_text(own.get("probe") or defaults.get("probe")).lower()
    conflicts = {key for key, needed in PROBE_KIND_BY_KEY.items() if probe != needed}
    conflicts |= SERVICE_ONLY_KEYS if "schedule" in given else JOB_ONLY_KEYS
    if parse_boolean(_get_text(own.get("neverRunTwice"))) is True:
        conflicts.add("maxSurge")
    if "floating" in given:
        conflicts |= {"hosts", "processCount", "clusterShutdownAction"}
    if given & {"hosts", "processCount"}:
        conflicts.add("floating")
    if "intensity" not in given and ("intensity" in own or "intensity" not in defaults):
        conflicts.add("periodSeconds")
    return conflicts


def _merge(key: str, default: KeyEntry, own: KeyEntry) -> KeyEntry:
    """Only `environmentVariables`, `rlimits` and `envFile` are merged. Otherwise the agent's value wins."""
    first, node = default.value_node, own.value_node
    if key in _MERGED_KEYS and isinstance(node, yaml.MappingNode):
        fold = str if key == "environmentVariables" else str.lower
        names = {fold(name.value) for name, _ in node.value if isinstance(name, yaml.ScalarNode)}
        kept = [pair for pair in first.value if fold(pair[0].value) not in names]
        merged = yaml.MappingNode(node.tag, kept + node.value, node.start_mark, node.end_mark)
        return replace(own, value_node=merged, default_count=len(kept))
    if key == "envFile" and isinstance(files := to_env_file_list_node(node), yaml.SequenceNode):
        joined = yaml.SequenceNode(files.tag, first.value + files.value, node.start_mark, node.end_mark)
        return replace(own, value_node=joined, default_count=default.default_count)
    return own


def _remove_agent(entry: KeyEntry, name: str) -> KeyEntry:
    """Return the default `dependsOn` without the agent `name`, since it cannot depend on itself."""
    node = entry.value_node
    is_mapping = isinstance(node, yaml.MappingNode)
    kept = [each for each in node.value if (each[0] if is_mapping else each).value.lower() != name.lower()]
    return replace(entry, value_node=type(node)(node.tag, kept, node.start_mark, node.end_mark))
