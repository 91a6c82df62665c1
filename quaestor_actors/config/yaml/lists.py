"""Expands lists that are written as one value: `serviceNames: Worker`, `hosts: a1, a2`, `ports: 5161-5164`."""

from __future__ import annotations

import re
from typing import Final

import yaml

from quaestor_actors.config.yaml.nodes import with_value
from quaestor_actors.config.yaml.values import is_null

_PORT_RANGE: Final = re.compile(r"\s*([0-9]{1,5})\s*-\s*([0-9]{1,5})\s*", re.ASCII)

_MAX_PORT_COUNT: Final = 65535


def to_list_node(node: yaml.Node) -> yaml.Node:
    """Convert a scalar such as `a, b` to a YAML list, and return other nodes unchanged."""
    if not isinstance(node, yaml.ScalarNode) or is_null(node):
        return node
    items = [with_value(node, part.strip()) for part in node.value.split(",")]
    return yaml.SequenceNode("tag:yaml.org,2002:seq", items, node.start_mark, node.end_mark, flow_style=True)


def to_env_file_list_node(node: yaml.Node) -> yaml.Node:
    """A single item of `envFile` may also be a mapping."""
    if isinstance(node, yaml.MappingNode):
        return yaml.SequenceNode("tag:yaml.org,2002:seq", [node], node.start_mark, node.end_mark)
    return to_list_node(node)


def expand_port_ranges(node: yaml.Node) -> yaml.Node:
    node = to_list_node(node)
    if not isinstance(node, yaml.SequenceNode):
        return node
    items: list[yaml.Node] = []
    for item in node.value:
        ports = _parse_range(item)
        # The limit keeps a file full of ranges from using all memory.
        is_short = 0 < len(ports) <= _MAX_PORT_COUNT - len(items)
        items += (with_value(item, str(port)) for port in ports) if is_short else [item]
    return with_value(node, items)


def _parse_range(node: yaml.Node) -> range:
    """The range is empty for a node that is not like `5161-5164`."""
    found = _PORT_RANGE.fullmatch(node.value) if isinstance(node, yaml.ScalarNode) else None
    if found is None or int(found[2]) > _MAX_PORT_COUNT:
        return range(0)
    return range(int(found[1]), int(found[2]) + 1)
