"""Looks into YAML nodes of unknown kind, and builds changed copies that keep their position in the file."""

from __future__ import annotations

from copy import copy
from typing import TypeVar

import yaml

NodeT = TypeVar("NodeT", bound=yaml.Node)
Pairs = list[tuple[yaml.Node, yaml.Node]]


def get_text(node: yaml.Node | None) -> str:
    """Return a scalar as it is written, or an empty string for anything else."""
    return node.value if isinstance(node, yaml.ScalarNode) else ""


def find_pairs(mapping: yaml.Node | None, key: str) -> Pairs:
    """Return the entries of a mapping that have this key, in any case. Other nodes have none."""
    pairs = mapping.value if isinstance(mapping, yaml.MappingNode) else []
    return [pair for pair in pairs if get_text(pair[0]).lower() == key.lower()]


def find_value(mapping: yaml.Node | None, key: str) -> yaml.Node | None:
    return next((value for _, value in find_pairs(mapping, key)), None)


def with_value(node: NodeT, value: str | list[yaml.Node] | Pairs) -> NodeT:
    changed = copy(node)
    changed.value = value
    return changed
