"""A key of a YAML mapping, with its value and their places in the file."""

from __future__ import annotations

import math
from functools import lru_cache

import yaml

from quaestor_actors.config.yaml.nodes import find_pairs
from quaestor_actors.config.yaml.report import ConfigReport, PlaceInFile, locate_node
from quaestor_actors.config.yaml.values import describe_node, excerpt, parse_scalar
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.json_types import Json

_format_key = lru_cache(maxsize=256)(excerpt)


def join_key_path(path: str, key: str) -> str:
    return f"{path}.{_format_key(key)}" if path else _format_key(key)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyEntry:
    key_place: PlaceInFile
    value_place: PlaceInFile
    value_node: yaml.Node
    default_count: int = 0
    """The number of items at the start of this list or mapping that come from `agentDefaults`."""

    def locate_item(self, index: int) -> PlaceInFile:
        return locate_node(self.value_node.value[index], f"{self.value_place.key_path}[{index}]")

    def find_child(self, name: str) -> KeyEntry:
        """Find an entry or item of the value by its name in any case, or raise `KeyError`."""
        for key, value in find_pairs(self.value_node, name):
            path = join_key_path(self.value_place.key_path, key.value)
            return KeyEntry(key_place=locate_node(key, path), value_place=locate_node(value, path), value_node=value)
        if isinstance(self.value_node, yaml.SequenceNode):
            for index, item in enumerate(self.value_node.value):
                if isinstance(item, yaml.ScalarNode) and item.value.lower() == name.lower():
                    place = self.locate_item(index)
                    return KeyEntry(key_place=place, value_place=place, value_node=item)
        raise KeyError(name)


def read_json_value(node: yaml.Node, path: str, report: ConfigReport) -> Json:
    """Read free-form data of the user. Sequences become lists, not tuples as elsewhere in the loader."""
    if isinstance(node, yaml.SequenceNode):
        return [read_json_value(item, f"{path}[{at}]", report) for at, item in enumerate(node.value)]
    if not isinstance(node, yaml.MappingNode):
        value = parse_scalar(node)
        if isinstance(value, float) and not math.isfinite(value):
            report.add_error(locate_node(node, path), f"expected a finite number, found {describe_node(node)}")
        return value
    found: dict[str, Json] = {}
    for key, value in node.value:
        if not isinstance(key, yaml.ScalarNode):
            report.add_error(locate_node(key, path), "expected text as the key")
        elif key.value in found:
            report.add_error(locate_node(key, join_key_path(path, key.value)), "duplicate key; remove one")
        else:
            found[key.value] = read_json_value(value, join_key_path(path, key.value), report)
    return found
