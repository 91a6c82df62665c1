"""Reads YAML and JSON, with anchors and merge keys, and lays the files of one project over each other."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from typing import Final

import yaml

from quaestor_actors.config.yaml.loader import MAX_DEPTH, MAX_NODES, PLAIN_TAG, Loader
from quaestor_actors.config.yaml.syntax_errors import cause_of
from quaestor_actors.config.yaml.values import scalar_value
from quaestor_actors.importing.settings import Node
from quaestor_actors.importing.source import Origin, Source

_REPLACING: Final = frozenset({"!override", "!reset"})
"""With these tags a value of docker-compose replaces that of an earlier file, and is not merged with it."""


class Replacement(Node):
    """A value that replaces that of an earlier file as a whole."""

    __slots__ = ()


def read_yaml(source: Source) -> Node:
    """Return the tree of a file. All single values are texts.

    Raises:
        ConfigError: the file is not YAML.
    """
    try:
        root = Loader(source.text).get_single_node()
    except yaml.reader.ReaderError as error:
        message = f"character U+{error.character:04X} is not allowed in YAML; remove it"
        raise source.origin_at(error.position).error(message) from None
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        assert mark is not None  # noqa: S101 - for the type checker
        place, cause = cause_of(error, source.text, mark)
        raise Origin(source.file, place.line).error(cause) from None
    reader = _Reader(source)
    tree = Node(None, Origin(source.file)) if root is None else reader.node(root, root, 0)
    source.keep_comments(reader.comments())
    return tree


class _Reader:
    def __init__(self, source: Source) -> None:
        self._source = source
        self._scalars: set[tuple[int, int]] = set()
        self._nodes = 0

    def node(self, node: yaml.Node, key: yaml.Node, depth: int) -> Node:
        origin = self._source.origin_at(key.start_mark.index)
        self._nodes += 1
        if depth > MAX_DEPTH or self._nodes > MAX_NODES:
            raise origin.error("the aliases (`*name`) contain themselves, or give too many values; write them out")
        kind = Replacement if node.tag in _REPLACING else Node
        if node.tag == "!reset":
            return kind(None, origin)
        if isinstance(node, yaml.SequenceNode):
            return kind([self.node(item, item, depth + 1) for item in node.value], origin)
        if isinstance(node, yaml.MappingNode):
            return kind(self._mapping(node, depth), origin)
        self._scalars.add((node.start_mark.index, node.end_mark.index))
        if re.search("[\0\ud800-\udfff]", node.value):
            raise origin.error("an escape gives a NUL or half a character, which no program can get; remove it")
        return kind(None if scalar_value(node) is None else node.value, origin)

    def _mapping(self, node: yaml.MappingNode, depth: int) -> dict[str, Node]:
        own: dict[str, Node] = {}
        inherited: dict[str, Node] = {}
        for key, value in node.value:
            name, entry = self.node(key, key, depth + 1), self.node(value, key, depth + 1)
            if not isinstance(key, yaml.ScalarNode):
                raise name.origin.error("a key is a list or a mapping; put a value with braces in quotes")
            if key.value == "<<" and key.tag == PLAIN_TAG:
                for each in entry.value if isinstance(entry.value, list) else [entry]:
                    if not isinstance(each.value, dict):
                        raise entry.origin.error("<< takes mappings; name the anchor of one")
                    inherited = each.value | inherited
            elif key.value in own:
                raise entry.origin.error(f"{key.value} is in line {own[key.value].origin.line} already; remove one")
            else:
                own[key.value] = entry
        return inherited | own

    def comments(self) -> Iterator[tuple[int, int]]:
        scalars, after = sorted(self._scalars), 0
        for found in re.finditer(r"(?<!\S)#", self._source.text):
            at = bisect_right(scalars, (found.start(), len(self._source.text)))
            if found.start() >= max(after, scalars[at - 1][1] if at else 0):
                end = self._source.text.find("\n", found.start())
                after = len(self._source.text) if end < 0 else end
                yield found.start(), after


def with_override(files: Sequence[Path]) -> Sequence[Path]:
    """Return the files of a project. One file with the usual name brings its `.override` file along."""
    if len(files) > 1 or files[0].stem not in {"compose", "docker-compose", "process-compose"}:
        return files
    others = (files[0].with_suffix(f".override.{ending}") for ending in ("yml", "yaml"))
    return [files[0], *(file for file in others if file.is_file())][:2]


def merged(below: Node | None, above: Node, *, joined: Container[str], name: str = "") -> Node:
    """Return one tree over another. Mappings merge by their keys, and the lists of the keys in `joined` add up."""
    if below is None or isinstance(above, Replacement):
        return above
    if above.value is None:
        return below
    if isinstance(below.value, dict) and isinstance(above.value, dict):
        changed = {
            key: merged(below.value.get(key), node, joined=joined, name=key) for key, node in above.value.items()
        }
        return Node(below.value | changed, below.origin)
    if name in joined and below.value is not None:
        lists = [node.value if isinstance(node.value, list) else [node] for node in (below, above)]
        return Node([*lists[0], *lists[1]], below.origin)
    return above
