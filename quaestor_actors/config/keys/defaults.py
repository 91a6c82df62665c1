"""`agentDefaults`: the keys that every agent gets, unless it has its own or they do not fit it."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.models import JOB_KEYS, PROBE_KEYS, SERVICE_KEYS, AgentKeys
from quaestor_actors.config.keys.sections import read_section
from quaestor_actors.config.yaml.lists import as_list
from quaestor_actors.config.yaml.values import is_null, truth_in
from quaestor_actors.core.spec import KEY_VALUE_STORE, LOAD_BALANCER

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import Report

_OF_ONE_AGENT: Final = ("agentType", "ports", "schedule")
_MERGED_BY_NAME: Final = frozenset({"environmentVariables", "rlimits"})


def read_defaults(entry: KeyEntry | None, report: Report) -> dict[str, KeyEntry]:
    """Return the entries of `agentDefaults` that have no fault; report the others."""
    if entry is None:
        return {}
    section = read_section(entry.node, AgentKeys, report=report, place=entry.value)
    for key in section.entries.keys() & _OF_ONE_AGENT:
        report.fault(section.entries[key].key, "belongs to one agent; move it there")
    return {key: each for key, each in section.entries.items() if key not in {*section.broken, *_OF_ONE_AGENT}}


def with_defaults(own: Mapping[str, KeyEntry], *, defaults: Mapping[str, KeyEntry], name: str) -> dict[str, KeyEntry]:
    """Return the entries of an agent with the defaults that fit it. An own key without a value takes a default away.

    Args:
        own: the agent's entries.
        defaults: from `read_defaults`.
        name: the agent's key in a mapping of agents; empty in a list.
    """
    name = _text(own.get("agentType")) or name
    if name == KEY_VALUE_STORE or (name == LOAD_BALANCER and "executablePath" not in own):
        # The cluster knows how its own parts are started and checked.
        return dict(own)
    unfit = _unfit(own, defaults)
    entries = {key: entry for key, entry in defaults.items() if key not in unfit}
    if "dependsOn" in entries:
        entries["dependsOn"] = _without(entries["dependsOn"], name)
    for key, entry in own.items():
        entries[key] = _merged(key, entries[key], entry) if key in entries else entry
    return entries


def _text(entry: KeyEntry | None) -> str:
    node = None if entry is None else entry.node
    return node.value if isinstance(node, yaml.ScalarNode) and not is_null(node) else ""


def _unfit(own: Mapping[str, KeyEntry], defaults: Mapping[str, KeyEntry]) -> set[str]:
    """Return the keys that would contradict the agent's own."""
    given = {key for key, entry in own.items() if not is_null(entry.node)}
    probe = _text(own.get("probe") or defaults.get("probe")).lower()
    unfit = {key for key, needed in PROBE_KEYS.items() if probe != needed}
    unfit |= SERVICE_KEYS if "schedule" in given else JOB_KEYS
    if truth_in(_text(own.get("neverRunTwice"))) is True:
        unfit.add("maxSurge")
    if "floating" in given:
        unfit |= {"hosts", "processCount", "clusterShutdownAction"}
    if given & {"hosts", "processCount"}:
        unfit.add("floating")
    if "intensity" not in given and ("intensity" in own or "intensity" not in defaults):
        unfit.add("periodSeconds")
    return unfit


def _merged(key: str, default: KeyEntry, own: KeyEntry) -> KeyEntry:
    """Return an agent's own entry, together with the default where both can hold."""
    first, node = default.node, own.node
    if key in _MERGED_BY_NAME and isinstance(node, yaml.MappingNode):
        fold = str if key == "environmentVariables" else str.lower
        names = {fold(name.value) for name, _ in node.value if isinstance(name, yaml.ScalarNode)}
        pairs = [pair for pair in first.value if fold(pair[0].value) not in names] + node.value
        return replace(own, node=yaml.MappingNode(node.tag, pairs, node.start_mark, node.end_mark))
    if key == "envFile" and isinstance(files := as_list(node), yaml.SequenceNode):
        return replace(
            own, node=yaml.SequenceNode(files.tag, first.value + files.value, node.start_mark, node.end_mark)
        )
    return own


def _without(entry: KeyEntry, name: str) -> KeyEntry:
    """Return `dependsOn` without an agent, which cannot wait for itself."""
    node = entry.node
    is_mapping = isinstance(node, yaml.MappingNode)
    kept = [each for each in node.value if (each[0] if is_mapping else each).value.lower() != name.lower()]
    return replace(entry, node=type(node)(node.tag, kept, node.start_mark, node.end_mark))
