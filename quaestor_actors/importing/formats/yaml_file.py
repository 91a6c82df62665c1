"""Parses YAML and JSON files with anchors and merge keys, and merges a project's override files."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from typing import Final

import yaml

from quaestor_actors.config.yaml.loader import MAX_NESTING_DEPTH, MAX_NODES, UNQUOTED_SCALAR_TAG, LimitedYamlLoader
from quaestor_actors.config.yaml.syntax_errors import explain_syntax_error
from quaestor_actors.config.yaml.values import parse_scalar
from quaestor_actors.importing.settings import SettingNode
from quaestor_actors.importing.source import SourceFile, SourceLine

_OVERRIDE_TAGS: Final = frozenset({"!override", "!reset"})
"""With these tags of docker-compose, a value replaces that of an earlier file, and is not merged with it."""


class _Override(SettingNode):
    __slots__ = ()


def read_yaml(source: SourceFile) -> SettingNode:
    """Return a tree in which all scalars are text, or raise `ConfigError`."""
    try:
        root = LimitedYamlLoader(source.text).get_single_node()
    except yaml.reader.ReaderError as error:
        message = f"character U+{error.character:04X} is not allowed in YAML; remove it"
        raise source.find_line(error.position).build_error(message) from None
    except yaml.MarkedYAMLError as error:
        position = error.problem_mark or error.context_mark
        assert position is not None  # noqa: S101 - for the type checker
        place, cause = explain_syntax_error(error, source.text, position)
        raise SourceLine(source.file, place.line).build_error(cause) from None
    reader = _TreeBuilder(source)
    tree = SettingNode(None, SourceLine(source.file)) if root is None else reader.convert(root, root, 0)
    source.keep_comments(reader.find_comments())
    return tree


class _TreeBuilder:
    def __init__(self, source: SourceFile) -> None:
        self._source = source
        self._scalar_spans: set[tuple[int, int]] = set()
        self._node_count = 0

    def convert(self, node: yaml.Node, key: yaml.Node, depth: int) -> SettingNode:
        origin = self._source.find_line(key.start_mark.index)
        self._node_count += 1
        if depth > MAX_NESTING_DEPTH or self._node_count > MAX_NODES:
            raise origin.build_error(
                "the aliases (`*name`) contain themselves, or give too many values; write them out"
            )
        kind = _Override if node.tag in _OVERRIDE_TAGS else SettingNode
        if node.tag == "!reset":
            return kind(None, origin)
        if isinstance(node, yaml.SequenceNode):
            return kind([self.convert(item, item, depth + 1) for item in node.value], origin)
        if isinstance(node, yaml.MappingNode):
            return kind(self._convert_mapping(node, depth), origin)
        self._scalar_spans.add((node.start_mark.index, node.end_mark.index))
        if re.search("[\0\ud800-\udfff]", node.value):
            raise origin.build_error("an escape gives a NUL or half a character, which no program can get; remove it")
        return kind(None if parse_scalar(node) is None else node.value, origin)

    def _convert_mapping(self, node: yaml.MappingNode, depth: int) -> dict[str, SettingNode]:
        own: dict[str, SettingNode] = {}
        inherited: dict[str, SettingNode] = {}
        for key, value in node.value:
            name, entry = self.convert(key, key, depth + 1), self.convert(value, key, depth + 1)
            if not isinstance(key, yaml.ScalarNode):
                raise name.origin.build_error("a key is a list or a mapping; put a value with braces in quotes")
            if key.value == "<<" and key.tag == UNQUOTED_SCALAR_TAG:
                for each in entry.value if isinstance(entry.value, list) else [entry]:
                    if not isinstance(each.value, dict):
                        raise entry.origin.build_error("<< takes mappings; name the anchor of one")
                    inherited = each.value | inherited
            elif key.value in own:
                raise entry.origin.build_error(
                    f"{key.value} is in line {own[key.value].origin.line} already; remove one"
                )
            else:
                own[key.value] = entry
        return inherited | own

    def find_comments(self) -> Iterator[tuple[int, int]]:
        scalars, after = sorted(self._scalar_spans), 0
        for found in re.finditer(r"(?<!\S)#", self._source.text):
            at = bisect_right(scalars, (found.start(), len(self._source.text)))
            if found.start() >= max(after, scalars[at - 1][1] if at else 0):
                end = self._source.text.find("\n", found.start())
                after = len(self._source.text) if end < 0 else end
                yield found.start(), after


def add_override(files: Sequence[Path]) -> Sequence[Path]:
    """Add a file such as `compose.override.yml`, if it exists and a single file with a default name was given."""
    if len(files) > 1 or files[0].stem not in {"compose", "docker-compose", "process-compose"}:
        return files
    others = (files[0].with_suffix(f".override.{ending}") for ending in ("yml", "yaml"))
    return [files[0], *(file for file in others if file.is_file())][:2]


def merge_trees(
    below: SettingNode | None, above: SettingNode, *, joined: Container[str], name: str = ""
) -> SettingNode:
    """Mappings merge by key, and the lists under the keys in `joined` are concatenated."""
    if below is None or isinstance(above, _Override):
        return above
    if above.value is None:
        return below
    if isinstance(below.value, dict) and isinstance(above.value, dict):
        changed = {
            key: merge_trees(below.value.get(key), node, joined=joined, name=key) for key, node in above.value.items()
        }
        return SettingNode(below.value | changed, below.origin)
    if name in joined and below.value is not None:
        lists = [node.value if isinstance(node.value, list) else [node] for node in (below, above)]
        return SettingNode([*lists[0], *lists[1]], below.origin)
    return above
