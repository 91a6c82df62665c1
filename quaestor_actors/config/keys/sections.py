"""Reads a YAML mapping into validated values that remember their positions in the file.

A wrong value is reported and then left out. So the rules between values can still be checked on the rest, and one run
reports all errors.
"""

from __future__ import annotations

from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import yaml
from pydantic import BaseModel, ConfigDict, Field, ValidationError

from quaestor_actors.config.keys.entries import KeyEntry, join_key_path
from quaestor_actors.config.keys.messages import describe_invalid, describe_unknown_key, guess_key, suggest_key_syntax
from quaestor_actors.config.keys.unintended_values import warn_of_mistakes
from quaestor_actors.config.keys.value_rules import add_validators
from quaestor_actors.config.yaml.lists import expand_port_ranges, to_env_file_list_node, to_list_node
from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile, locate_node
from quaestor_actors.config.yaml.values import Value, describe_node, is_null, to_plain_value
from quaestor_actors.core.keys.declaration import SectionKeys
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from pydantic_core import ErrorDetails

KeysT = TypeVar("KeysT", bound=SectionKeys)
InnerT = TypeVar("InnerT", bound=SectionKeys)

_KEYS_OF_NAMES: Final = frozenset({"environmentVariables", "rlimits", "dependsOn"})
"""In the values of these keys, no name may appear twice."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigSection(Generic[KeysT]):
    """One mapping of a configuration file, such as `clusterConfig`, with its validated values."""

    keys: KeysT
    """It has the default where a key is missing or invalid."""
    entries: dict[str, KeyEntry]
    """Each key that has a value in the file, valid or not, in its proper spelling."""
    invalid_keys: frozenset[str]
    """Keys that are invalid or probably misspelt. Rules that need them cannot be checked."""
    place: PlaceInFile
    """If the section is missing, the place where it belongs."""

    def locate_key(self, key: str) -> PlaceInFile:
        """Return the place of a key's value, or that of the section if the key is missing."""
        return self.entries[key].value_place if key in self.entries else self.place

    def locate_missing(self, key: str) -> PlaceInFile:
        return self.place.with_key_path(join_key_path(self.place.key_path, key))

    def lacks(self, key: str) -> bool:
        """Return whether a key is neither set nor probably misspelt."""
        return key not in self.entries and key not in self.invalid_keys

    def require(self, key: str, remedy: str, report: ConfigReport) -> None:
        if self.lacks(key):
            report.add_error(self.locate_missing(key), f"missing; {remedy}")

    def get_valid_entry(self, key: str) -> KeyEntry | None:
        return None if key in self.invalid_keys else self.entries.get(key)

    def read_inner(self, key: str, kind: type[InnerT], report: ConfigReport) -> ConfigSection[InnerT] | None:
        """Read the section under a key, or return None if the key is missing or invalid."""
        entry = self.get_valid_entry(key)
        return None if entry is None else read_section(entry.value_node, kind, report=report, place=entry.value_place)

    def read_named(
        self, key: str, kind: type[InnerT], report: ConfigReport
    ) -> Iterator[tuple[str, PlaceInFile, ConfigSection[InnerT]]]:
        """Read the sections under a key such as `hosts`, and yield each after its name and the name's position."""
        if (entry := self.get_valid_entry(key)) is None:
            return
        for name, each in read_entries(entry.value_node, None, report=report, path=entry.value_place.key_path).items():
            yield name, each.key_place, read_section(each.value_node, kind, report=report, place=each.value_place)


def read_entries(
    node: yaml.Node, known_keys: tuple[str, ...] | None, *, report: ConfigReport, path: str
) -> dict[str, KeyEntry]:
    """Return a mapping's entries by the proper spelling of their keys. If `known_keys` is None, every key is valid."""
    if not isinstance(node, yaml.MappingNode):
        report.add_error(
            locate_node(node, path), f"expected a mapping, found {describe_node(node)}{suggest_key_syntax(node)}"
        )
        return {}
    proper = {name.lower(): name for name in known_keys or ()}
    entries: dict[str, KeyEntry] = {}
    first_lines: dict[str, int] = {}
    for key_node, value_node in node.value:
        if not isinstance(key_node, yaml.ScalarNode):
            report.add_error(locate_node(key_node, path), f"expected text as the key, found {describe_node(key_node)}")
            continue
        text: str = key_node.value
        key = locate_node(key_node, join_key_path(path, text))
        if text.lower() in first_lines:
            report.add_error(key, f"duplicate key; it is already in line {first_lines[text.lower()]}")
            continue
        first_lines[text.lower()] = key.line
        if known_keys is not None and text.lower() not in proper:
            report.add_error(key, describe_unknown_key(text, known_keys))
            if meant := guess_key(text, known_keys):
                report.misspelt_paths.add(join_key_path(path, meant))
            continue
        value = locate_node(value_node, key.key_path)
        entries[proper.get(text.lower(), text)] = KeyEntry(key_place=key, value_place=value, value_node=value_node)
    return entries


def read_section(
    node: yaml.Node | None,
    kind: type[KeysT],
    *,
    report: ConfigReport,
    place: PlaceInFile,
    add_defaults: Callable[[dict[str, KeyEntry]], dict[str, KeyEntry]] = dict,
) -> ConfigSection[KeysT]:
    """Validate a mapping against the keys that `kind` declares. A node of None reads as an empty mapping."""
    entries = {} if node is None else read_entries(node, kind.list_key_names(), report=report, path=place.key_path)
    warn_of_mistakes(entries, report)
    entries = add_defaults(entries)
    # A key with nothing after the colon counts as absent.
    entries = {key: _expand_list(key, entry, kind) for key, entry in entries.items() if not is_null(entry.value_node)}
    values = {
        key: to_plain_value(entry.value_node, keeps_text=_stays_text(key, entry.value_node))
        for key, entry in entries.items()
    }
    broken = _check_duplicates(entries, report) | _check_values(kind, values, entries=entries, report=report)
    if report.misspelt_paths:
        broken |= {
            key
            for key in kind.list_key_names()
            if key not in entries and join_key_path(place.key_path, key) in report.misspelt_paths
        }
    usable = {key: value for key, value in values.items() if key not in broken}
    return ConfigSection(keys=validate_keys(kind, usable), entries=entries, invalid_keys=broken, place=place)


def _stays_text(key: str, node: yaml.Node) -> bool:
    """Every value reaches the validation as text, except a `umask` without a leading zero.

    That one is a number, because `18` may be the octal `022` that another program has converted to decimal.
    """
    return key != "umask" or (isinstance(node, yaml.ScalarNode) and node.value.startswith("0"))


def _expand_list(key: str, entry: KeyEntry, kind: type[SectionKeys]) -> KeyEntry:
    if key == "ports":
        return replace(entry, value_node=expand_port_ranges(entry.value_node))
    if key == "envFile":
        return replace(entry, value_node=to_env_file_list_node(entry.value_node))
    return (
        replace(entry, value_node=to_list_node(entry.value_node))
        if key in {*kind.find_list_keys(), "dependsOn"}
        else entry
    )


def _check_duplicates(entries: dict[str, KeyEntry], report: ConfigReport) -> frozenset[str]:
    """Report names that appear twice in a value such as `rlimits`, and return the affected keys."""
    before, broken = len(report.errors), set()
    for key in _KEYS_OF_NAMES & entries.keys():
        # Names of variables are the only ones where case matters.
        fold = str if key == "environmentVariables" else str.lower
        noun = "variable" if key == "environmentVariables" else "name"
        first_lines: dict[str, int] = {}
        for place, name in _iter_names(entries[key], report):
            if fold(name) in first_lines:
                report.add_error(place, f"duplicate {noun}; it is already in line {first_lines[fold(name)]}")
            first_lines.setdefault(fold(name), place.line)
        if len(report.errors) > before:
            before = len(report.errors)
            broken.add(key)
    return frozenset(broken)


def _iter_names(entry: KeyEntry, report: ConfigReport) -> Iterator[tuple[PlaceInFile, str]]:
    """Yield the scalar keys of a mapping or items of a list. A key that is no scalar is an error."""
    if isinstance(entry.value_node, yaml.MappingNode):
        for node, _ in entry.value_node.value:
            place = locate_node(node, entry.value_place.key_path)
            if isinstance(node, yaml.ScalarNode):
                yield place.with_key_path(join_key_path(place.key_path, node.value)), node.value
            else:
                report.add_error(place, f"expected text as the key, found {describe_node(node)}")
    elif isinstance(entry.value_node, yaml.SequenceNode):
        for index, node in enumerate(entry.value_node.value):
            if isinstance(node, yaml.ScalarNode):
                yield entry.locate_item(index), node.value


def _check_values(
    kind: type[KeysT], values: dict[str, Value], *, entries: dict[str, KeyEntry], report: ConfigReport
) -> frozenset[str]:
    """Report the values that fail pydantic's validation, and return their keys."""
    try:
        validate_keys(kind, values)
    except ValidationError as errors:
        # Links to pydantic's documentation do not help the authors of YAML files.
        details = errors.errors(include_url=False)
    else:
        return frozenset()
    for error in details:
        place, node = _locate_error(entries[str(error["loc"][0])], error)
        report.add_error(place, describe_invalid(error, node))
    return frozenset(str(error["loc"][0]) for error in details)


def validate_keys(kind: type[KeysT], values: Mapping[str, object]) -> KeysT:
    """`values` has the keys as they are spelled in YAML. Raise pydantic's `ValidationError` if one is wrong."""
    section_class: type = kind
    model = _build_model(section_class).model_validate(values)
    return kind(**{attribute: getattr(model, attribute) for attribute in model.model_fields_set})


@cache
def _build_model(kind: type[SectionKeys]) -> type[BaseModel]:
    """The model has no defaults, because the declarations of the keys supply them."""
    value_types = kind.resolve_types()
    namespace = {
        "__module__": __name__,
        "__annotations__": {key.attribute: add_validators(value_type) for key, value_type in value_types.items()},
        "model_config": ConfigDict(extra="forbid", strict=True),
        **{key.attribute: Field(default=None, alias=key.name) for key in value_types},
    }
    return type(kind.__name__, (BaseModel,), namespace)


def _locate_error(entry: KeyEntry, error: ErrorDetails) -> tuple[PlaceInFile, yaml.Node]:
    place, node = entry.value_place, entry.value_node
    of_key = error["loc"][2:] == ("[key]",)
    for step in error["loc"][1:2]:
        if isinstance(step, int):
            node = node.value[step]
            place = locate_node(node, f"{place.key_path}[{step}]")
        elif isinstance(node, yaml.MappingNode):
            found = [pair for pair in node.value if getattr(pair[0], "value", None) == step]
            node = found[0][0 if of_key else 1]
            place = locate_node(node, join_key_path(place.key_path, step))
    return place, node
