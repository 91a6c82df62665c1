"""Reads a YAML mapping into validated keys that know their places.

A wrong value is reported and then left out. So the rules between values can still be checked on the rest, and one run
reports all faults.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import yaml
from pydantic import ValidationError

from quaestor_actors.config.keys.entries import KeyEntry, key_path
from quaestor_actors.config.keys.messages import error_message, key_hint, probably_meant, unknown_key
from quaestor_actors.config.keys.models import Keys
from quaestor_actors.config.keys.unintended_values import warn_of_unintended_values
from quaestor_actors.config.yaml.lists import as_list, as_ports
from quaestor_actors.config.yaml.report import Place, Report, place_of
from quaestor_actors.config.yaml.values import Value, described, is_null, plain_value

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from pydantic_core import ErrorDetails

KeysT = TypeVar("KeysT", bound=Keys)

_NAMED_VALUES: Final = frozenset({"environmentVariables", "rlimits", "dependsOn"})
"""Keys whose values hold names that must be unique."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Section(Generic[KeysT]):
    """A mapping of the file, with its keys validated."""

    keys: KeysT
    """The values; defaults where a key is missing or wrong."""
    entries: dict[str, KeyEntry]
    """The keys in the file, right or wrong, in their proper spelling; without keys that have no value."""
    broken: frozenset[str]
    """Keys with a fault, or probably misspelt. Rules that need them cannot be checked."""
    place: Place
    """The place of the mapping; if it is missing, the place where it belongs."""

    def place_of(self, key: str) -> Place:
        """Return the place of a key's value; without the key, the place of the mapping."""
        return self.entries[key].value if key in self.entries else self.place

    def path_of(self, key: str) -> str:
        """Return the name of a key in messages."""
        return key_path(self.place.path, key)


def read_entries(node: yaml.Node, known: tuple[str, ...] | None, *, report: Report, path: str) -> dict[str, KeyEntry]:
    """Return the entries of a mapping by the proper spelling of their keys; report wrong keys.

    Args:
        node: the mapping; another node is a fault.
        known: the valid keys, which may be in any case; None: every key is valid.
        report: takes the faults.
        path: the name of the mapping in messages.
    """
    if not isinstance(node, yaml.MappingNode):
        report.fault(place_of(node, path), f"expected a mapping, found {described(node)}{key_hint(node)}")
        return {}
    proper = {name.lower(): name for name in known or ()}
    entries: dict[str, KeyEntry] = {}
    first_lines: dict[str, int] = {}
    for key_node, value_node in node.value:
        if not isinstance(key_node, yaml.ScalarNode):
            report.fault(place_of(key_node, path), f"expected text as the key, found {described(key_node)}")
            continue
        text: str = key_node.value
        key = place_of(key_node, key_path(path, text))
        if text.lower() in first_lines:
            report.fault(key, f"duplicate key; it is already in line {first_lines[text.lower()]}")
            continue
        first_lines[text.lower()] = key.line
        if known is not None and text.lower() not in proper:
            report.fault(key, unknown_key(text, known))
            if meant := probably_meant(text, known):
                report.misspelt.add(key_path(path, meant))
            continue
        value = place_of(value_node, key.path)
        entries[proper.get(text.lower(), text)] = KeyEntry(key=key, value=value, node=value_node)
    return entries


def read_section(
    node: yaml.Node | None,
    kind: type[KeysT],
    *,
    report: Report,
    place: Place,
    completed: Callable[[dict[str, KeyEntry]], dict[str, KeyEntry]] = dict,
) -> Section[KeysT]:
    """Read a mapping with the keys of a model; a node of None reads as an empty mapping.

    Args:
        node: the mapping.
        kind: the model.
        report: takes the faults.
        place: of the mapping.
        completed: returns the entries of the mapping together with those that it gets from elsewhere.
    """
    entries = {} if node is None else read_entries(node, kind.names(), report=report, path=place.path)
    warn_of_unintended_values(entries, report)
    entries = completed(entries)
    # A key with nothing after the colon counts as absent.
    entries = {key: _with_lists(key, entry, kind) for key, entry in entries.items() if not is_null(entry.node)}
    values = {key: plain_value(entry.node, as_written=_is_text(key, entry.node)) for key, entry in entries.items()}
    broken = _repeated_names(entries, report) | _report_wrong_values(kind, values, entries=entries, report=report)
    broken |= {key for key in kind.names() if key not in entries and key_path(place.path, key) in report.misspelt}
    usable = {key: value for key, value in values.items() if key not in broken}
    return Section(keys=kind.model_validate(usable), entries=entries, broken=broken, place=place)


def _is_text(key: str, node: yaml.Node) -> bool:
    """Tell whether to keep the text of a value. A umask of 18 may be 022 that a program has converted."""
    return key != "umask" or (isinstance(node, yaml.ScalarNode) and node.value.startswith("0"))


def _with_lists(key: str, entry: KeyEntry, kind: type[Keys]) -> KeyEntry:
    if key == "ports":
        return replace(entry, node=as_ports(entry.node))
    return replace(entry, node=as_list(entry.node)) if key in {*kind.lists(), "dependsOn"} else entry


def _repeated_names(entries: dict[str, KeyEntry], report: Report) -> frozenset[str]:
    """Report duplicate names, and return the keys that have them."""
    before, broken = len(report.faults), set()
    for key in _NAMED_VALUES & entries.keys():
        # Names of variables are the only ones where case matters.
        fold = str if key == "environmentVariables" else str.lower
        noun = "variable" if key == "environmentVariables" else "name"
        first_lines: dict[str, int] = {}
        for place, name in _names_in(entries[key], report):
            if fold(name) in first_lines:
                report.fault(place, f"duplicate {noun}; it is already in line {first_lines[fold(name)]}")
            first_lines.setdefault(fold(name), place.line)
        if len(report.faults) > before:
            before = len(report.faults)
            broken.add(key)
    return frozenset(broken)


def _names_in(entry: KeyEntry, report: Report) -> Iterator[tuple[Place, str]]:
    """Yield the keys of a mapping, or the items of a list, that are text; report other keys."""
    if isinstance(entry.node, yaml.MappingNode):
        for node, _ in entry.node.value:
            place = place_of(node, entry.value.path)
            if isinstance(node, yaml.ScalarNode):
                yield place.named(key_path(place.path, node.value)), node.value
            else:
                report.fault(place, f"expected text as the key, found {described(node)}")
    elif isinstance(entry.node, yaml.SequenceNode):
        for index, node in enumerate(entry.node.value):
            if isinstance(node, yaml.ScalarNode):
                yield entry.item(index), node.value


def _report_wrong_values(
    kind: type[KeysT], values: dict[str, Value], *, entries: dict[str, KeyEntry], report: Report
) -> frozenset[str]:
    """Report values that break the rules of the model, and return their keys."""
    try:
        kind.model_validate(values)
    except ValidationError as errors:
        # Links to pydantic's documentation do not help the authors of YAML files.
        details = errors.errors(include_url=False)
    else:
        return frozenset()
    for error in details:
        place, node = _place_of_error(entries[str(error["loc"][0])], error)
        report.fault(place, error_message(error, node))
    return frozenset(str(error["loc"][0]) for error in details)


def _place_of_error(entry: KeyEntry, error: ErrorDetails) -> tuple[Place, yaml.Node]:
    """Return the node that an error is about, and its place."""
    place, node = entry.value, entry.node
    of_key = error["loc"][2:] == ("[key]",)
    for step in error["loc"][1:2]:
        if isinstance(step, int):
            node = node.value[step]
            place = place_of(node, f"{place.path}[{step}]")
        elif isinstance(node, yaml.MappingNode):
            found = [pair for pair in node.value if getattr(pair[0], "value", None) == step]
            node = found[0][0 if of_key else 1]
            place = place_of(node, key_path(place.path, step))
    return place, node
