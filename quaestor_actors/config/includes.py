"""Reads the files that the `include` key names, which define further agents."""

from __future__ import annotations

import glob
import os
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.files import report_copy_used
from quaestor_actors.config.keys.sections import read_entries
from quaestor_actors.config.yaml.document import MAX_CONFIG_BYTES
from quaestor_actors.config.yaml.lists import to_list_node
from quaestor_actors.config.yaml.report import locate_node
from quaestor_actors.config.yaml.values import describe_node, excerpt, is_null
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

    from quaestor_actors.config.files import ConfigFiles
    from quaestor_actors.config.keys.entries import KeyEntry
    from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile

MAX_INCLUDED_FILES: Final = 3000
"""The launcher checks each of them once a second."""

_MAIN_FILE_KEYS: Final = ("clusterConfig", "loadBalancerConfig", "agentDefaults", "include")


@dataclass(frozen=True, slots=True, kw_only=True)
class IncludedFile:
    file: Path
    agents: KeyEntry | None
    """None if the file has no agents, or has an error."""


def read_includes(
    entry: KeyEntry | None, files: ConfigFiles, *, environ: Mapping[str, str], report: ConfigReport
) -> tuple[IncludedFile, ...]:
    """Read the files pattern by pattern, in the order of their names."""
    if entry is None:
        return ()
    patterns = _read_patterns(entry, report)
    matches = [_expand(pattern, place, files, report) for place, pattern in patterns]
    found = dict.fromkeys(file for each in matches for file in each)
    if len(found) > MAX_INCLUDED_FILES:
        report.add_error(
            entry.value_place,
            f"matches {len(found)} files, and {MAX_INCLUDED_FILES} is the limit; put several agents in one",
        )
        return ()
    included = []
    for file in found:
        included.append(IncludedFile(file=file, agents=_read_agents(file, files, environ, report)))
        if files.total_bytes > MAX_CONFIG_BYTES:
            report.add_error(
                entry.value_place, f"the files have more than {MAX_CONFIG_BYTES >> 20} MiB together, which is too large"
            )
            break
    report.may_lack_agents = not all(matches) or not all(map(files.has_read, found))
    return tuple(included)


def _read_patterns(entry: KeyEntry, report: ConfigReport) -> Iterator[tuple[PlaceInFile, str]]:
    node = to_list_node(entry.value_node)
    for item in node.value if isinstance(node, yaml.SequenceNode) else [node]:
        place = locate_node(item, entry.value_place.key_path)
        if not isinstance(item, yaml.ScalarNode) or is_null(item) or not item.value.strip():
            report.add_error(place, f"expected a path or a pattern such as conf.d/*.yml, found {describe_node(item)}")
        elif "**" in item.value:
            report.add_error(place, "** is not supported; name each level of directories, as in services/*/agent.yml")
        elif item.value.startswith("~"):
            report.add_error(place, "~ only means the home directory in a shell; write the path in full")
        else:
            yield place, item.value


def _expand(pattern: str, place: PlaceInFile, files: ConfigFiles, report: ConfigReport) -> list[Path]:
    """A pattern may match no file, but a plain path must exist."""
    try:
        found = files.list_matches(pattern)
    except UnresponsiveError as error:
        return _list_last_known(pattern, error, place, files, report)
    if not found and glob.escape(pattern) == pattern:
        message = f"there is no file {files.folder / pattern}; create it, or remove it here"
        report.add_error(place, message, may_be_temporary=True)
    stem, ending = os.path.splitext(pattern)  # noqa: PTH122 - a pattern
    if ending in {".yml", ".yaml"} and "*" in stem:
        for other in files.list_unread(set(found), f"{stem}.[yY]*[lL]"):
            report.warn(place, f"{excerpt(pattern)} does not match {other}; rename the file if it has agents")
    return found


def _list_last_known(
    pattern: str, error: UnresponsiveError, place: PlaceInFile, files: ConfigFiles, report: ConfigReport
) -> list[Path]:
    """If a directory does not answer, take its files from the configuration in force, so that their agents stay."""
    if found := files.list_matches_in_force(pattern):
        report_copy_used(error, place, report)
    elif report.is_tolerant or files.in_force is not None:
        report.add_lack(place, str(error))
    else:
        report.add_error(place, f"{error}; bring its file system back")
    return found


def _read_agents(file: Path, files: ConfigFiles, environ: Mapping[str, str], report: ConfigReport) -> KeyEntry | None:
    file_report = report.for_file(str(file))
    root = files.load(file, file_report, environ=environ, may_be_empty=True)
    if root is None or is_null(root):
        return None
    if isinstance(root, yaml.SequenceNode):
        file_report.add_error(
            locate_node(root, ""), "expected a mapping, found a list; write `agents:` in a line above it"
        )
        return None
    entries = read_entries(root, None, report=file_report, path="")
    for name, entry in entries.items():
        if name.lower() in map(str.lower, _MAIN_FILE_KEYS):
            file_report.add_error(
                entry.key_place, "an included file has only agents; move this into the cluster's file"
            )
        elif name.lower() != "agents":
            file_report.add_error(
                entry.key_place, "unknown key; an included file has only `agents:`, and the agents below it"
            )
    return next(
        (entry for name, entry in entries.items() if name.lower() == "agents" and not is_null(entry.value_node)), None
    )
