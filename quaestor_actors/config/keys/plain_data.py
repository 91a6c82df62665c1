"""Reads free-form data of the user, whose keys have no meaning to the configuration loader."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

import yaml

from quaestor_actors.config.keys.entries import join_key_path
from quaestor_actors.config.yaml.report import locate_node
from quaestor_actors.config.yaml.values import describe_node, parse_scalar
from quaestor_actors.util.json_types import Json

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport


def read_json_value(node: yaml.Node, path: str, report: ConfigReport) -> Json:
    """Convert a YAML node to JSON data, and report duplicate keys and values that JSON cannot hold.

    YAML sequences become Python lists, not tuples as elsewhere in the loader.
    """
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
