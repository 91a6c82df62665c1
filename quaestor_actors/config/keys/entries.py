"""Defines `KeyEntry`, which holds a YAML key's value and its file position for error messages."""

from __future__ import annotations

from functools import lru_cache

import yaml

from quaestor_actors.config.yaml.nodes import find_pairs
from quaestor_actors.config.yaml.report import PlaceInFile, locate_node
from quaestor_actors.config.yaml.values import format_safe_excerpt
from quaestor_actors.util.data_classes import dataclass

_format_key = lru_cache(maxsize=256)(format_safe_excerpt)


def join_key_path(path: str, key: str) -> str:
    """Append a key to a dotted key path, such as `agents.Worker`."""
    return f"{path}.{_format_key(key)}" if path else _format_key(key)


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyEntry:
    """One key of a YAML mapping, with its value and the positions of both in the file."""

    key_place: PlaceInFile
    value_place: PlaceInFile
    value_node: yaml.Node
    default_count: int = 0
    """The number of items at the start of this list or mapping that come from `agentDefaults`."""

    def locate_item(self, index: int) -> PlaceInFile:
        """Return the position in the file of the item at `index` in this entry's list."""
        return locate_node(self.value_node.value[index], f"{self.value_place.key_path}[{index}]")

    def find_child(self, name: str) -> KeyEntry:
        """Return the mapping entry or list item called `name` inside this entry's value, ignoring case.

        Raises:
            KeyError: there is no such entry or item.
        """
        for key, value in find_pairs(self.value_node, name):
            path = join_key_path(self.value_place.key_path, key.value)
            return KeyEntry(key_place=locate_node(key, path), value_place=locate_node(value, path), value_node=value)
        if isinstance(self.value_node, yaml.SequenceNode):
            for index, item in enumerate(self.value_node.value):
                if isinstance(item, yaml.ScalarNode) and item.value.lower() == name.lower():
                    place = self.locate_item(index)
                    return KeyEntry(key_place=place, value_place=place, value_node=item)
        raise KeyError(name)
