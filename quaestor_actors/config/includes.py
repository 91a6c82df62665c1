"""`include`: further files with agents."""

from __future__ import annotations

import glob
import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.files import report_stand_in
from quaestor_actors.config.keys.sections import read_entries
from quaestor_actors.config.yaml.document import MAX_BYTES
from quaestor_actors.config.yaml.lists import as_list
from quaestor_actors.config.yaml.report import place_of
from quaestor_actors.config.yaml.values import described, is_null, shown
from quaestor_actors.util.bounded import UnresponsiveError

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from quaestor_actors.config.files import ConfigFiles
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import Place, Report

MAX_FILES: Final = 3000
"""The launcher looks at each of them once a second."""

_OF_CLUSTER_FILE: Final = ("clusterConfig", "loadBalancerConfig", "agentDefaults", "include")


@dataclass(frozen=True, slots=True, kw_only=True)
class Included:
    """An included file."""

    file: Path
    agents: KeyEntry | None
    """None: it has no agents, or a fault."""


def read_includes(
    entry: KeyEntry | None, files: ConfigFiles, *, environ: Mapping[str, str], report: Report
) -> tuple[Included, ...]:
    """Read the files that `include` names: pattern by pattern, in the order of their names. Report their faults."""
    if entry is None:
        return ()
    found = dict.fromkeys(
        file for place, pattern in _patterns(entry, report) for file in _matches(pattern, place, files, report)
    )
    if len(found) > MAX_FILES:
        report.fault(
            entry.value, f"matches {len(found)} files, and {MAX_FILES} is the limit; put several agents in one"
        )
        return ()
    included = []
    for file in found:
        included.append(Included(file=file, agents=_agents_in(file, files, environ, report)))
        if files.size > MAX_BYTES:
            report.fault(entry.value, f"the files have more than {MAX_BYTES >> 20} MiB together, which is too large")
            break
    return tuple(included)


def _patterns(entry: KeyEntry, report: Report) -> Iterator[tuple[Place, str]]:
    node = as_list(entry.node)
    for item in node.value if isinstance(node, yaml.SequenceNode) else [node]:
        place = place_of(item, entry.value.path)
        if not isinstance(item, yaml.ScalarNode) or is_null(item) or not item.value.strip():
            report.fault(place, f"expected a path or a pattern such as conf.d/*.yml, found {described(item)}")
        elif "**" in item.value:
            report.fault(place, "** is not supported; name each level of directories, as in services/*/agent.yml")
        elif item.value.startswith("~"):
            report.fault(place, "~ only means the home directory in a shell; write the path in full")
        else:
            yield place, item.value


def _matches(pattern: str, place: Place, files: ConfigFiles, report: Report) -> list[Path]:
    """Return the files of a pattern. A pattern may match no file, but a plain path must exist."""
    try:
        found = files.matching(pattern)
    except UnresponsiveError as error:
        return _matches_in_force(pattern, error, place, files, report)
    if not found and glob.escape(pattern) == pattern:
        report.fault(place, f"there is no file {files.folder / pattern}; create it, or remove it here")
    stem, ending = os.path.splitext(pattern)  # noqa: PTH122 - a pattern
    if ending in {".yml", ".yaml"} and "*" in stem:
        for other in files.unread_beside(set(found), f"{stem}.[yY]*[lL]"):
            report.warn(place, f"{shown(pattern)} does not match {other}; rename the file if it has agents")
    return found


def _matches_in_force(
    pattern: str, error: UnresponsiveError, place: Place, files: ConfigFiles, report: Report
) -> list[Path]:
    """Return the files that a pattern had, while it does not answer. Its agents must not count as removed."""
    if found := files.matching_in_force(pattern):
        report_stand_in(error, place, report)
    elif report.is_tolerant or files.in_force is not None:
        report.lack(place, str(error))
    else:
        report.fault(place, f"{error}; bring its file system back")
    return found


def _agents_in(file: Path, files: ConfigFiles, environ: Mapping[str, str], report: Report) -> KeyEntry | None:
    of_file = report.about(str(file))
    root = files.resolved(file, of_file, environ=environ, may_be_empty=True)
    if root is None or is_null(root):
        return None
    if isinstance(root, yaml.SequenceNode):
        of_file.fault(place_of(root, ""), "expected a mapping, found a list; write `agents:` in a line above it")
        return None
    entries = read_entries(root, None, report=of_file, path="")
    for name, entry in entries.items():
        if name.lower() in map(str.lower, _OF_CLUSTER_FILE):
            of_file.fault(entry.key, "an included file has only agents; move this into the cluster's file")
        elif name.lower() != "agents":
            of_file.fault(entry.key, "unknown key; an included file has only `agents:`, and the agents below it")
    return next(
        (entry for name, entry in entries.items() if name.lower() == "agents" and not is_null(entry.node)), None
    )
