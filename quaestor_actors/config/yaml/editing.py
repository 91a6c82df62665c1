"""Changes single values, or adds lines, in the text of a YAML file, and keeps its comments, layout and encoding."""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

import yaml

from quaestor_actors.config.yaml.document import parse_document
from quaestor_actors.config.yaml.nodes import find_value
from quaestor_actors.config.yaml.report import ConfigReport
from quaestor_actors.config.yaml.text import LINE_BREAK
from quaestor_actors.config.yaml.values import is_null, to_plain_value
from quaestor_actors.errors import OperationError

NewValue: TypeAlias = "str | int | list[str] | Mapping[str, NewValue]"

_ENCODINGS_BY_BOM: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
    codecs.BOM_UTF8: "utf-8",
}
_COMMA: Final = re.compile(r"\s*,[ \t]*")


def find_key_index(mapping: yaml.Node | None, key: str) -> int | None:
    """Return the position of a key in any case, or None if the node is no mapping with that key."""
    pairs = mapping.value if isinstance(mapping, yaml.MappingNode) else []
    return next((at for at, (name, _) in enumerate(pairs) if str(name.value).lower() == key.lower()), None)


class EditableYaml:
    """A YAML file. Each edit changes both its text and its nodes, and `commit` checks that they still agree."""

    def __init__(self, file: str, content: bytes) -> None:
        """Raise `OperationError` if the content is not valid YAML."""
        self.file, self.content = file, content
        report = ConfigReport(file=file)
        self.root = parse_document(content, report, may_be_empty=True)
        if report.errors:
            raise OperationError(str(report.list_sorted_errors()[0]))
        self._bom = next(filter(content.startswith, _ENCODINGS_BY_BOM), b"")
        self._encoding = _ENCODINGS_BY_BOM.get(self._bom) or json.detect_encoding(content)
        self._text = content[len(self._bom) :].decode(self._encoding, "surrogateescape")
        self._newline = found[0] if (found := LINE_BREAK.search(self._text)) else "\n"
        self._is_json = re.match(r'\s*\{\s*"', self._text) is not None
        self._replacements: list[tuple[int, int, str]] = []

    def set_value(self, path: tuple[str, ...], value: NewValue) -> None:
        """Set the value below some keys, and commit. Mappings on the way are created, and replace scalars.

        Raises:
            OperationError: the file is written in a way that this class cannot change.
        """
        mapping = self.root
        if not isinstance(mapping, yaml.MappingNode):
            raise OperationError(f"{self.file}: expected a mapping; run `quaestor check`")
        while len(path) > 1 and isinstance(inner := find_value(mapping, path[0]), yaml.MappingNode):
            mapping, path = inner, path[1:]
        for key in reversed(path[1:]):
            value = {key: value}
        if (index := find_key_index(mapping, path[0])) is None:
            self._append_entry(mapping, path[0], value)
        else:
            self.replace_value(mapping, index, value)
        self.commit()

    def append_lines(self, path: tuple[str, ...], lines: Sequence[str]) -> None:
        """Add items or entries to the collection below some keys, and commit. It is created if it is missing.

        `lines` are YAML without indentation. Their comments are lost if the collection is written in brackets.
        """
        parent, index, node = None, None, self.root
        while path and node is not None and (found := find_key_index(node, path[0])) is not None:
            parent, index, node, path = node, found, node.value[found][1], path[1:]
        for key in reversed(path):
            lines = [f"{key}:", *(f"  {each}" for each in lines)]
        new = parse_document("\n".join(lines).encode(), ConfigReport(file=self.file))
        if node is None or not isinstance(new, yaml.CollectionNode):
            raise OperationError(f"{self.file}: expected a mapping; run `quaestor check`")
        value = yaml.safe_load("\n".join(lines))
        if parent is not None and index is not None and (is_null(node) or not node.value):
            self._fill_value(parent, index, lines, value)
            parent.value[index] = parent.value[index][0], new
        elif isinstance(node, yaml.CollectionNode) and node.flow_style:
            at = self._text.index("{" if isinstance(node, yaml.MappingNode) else "[", node.start_mark.index) + 1
            self._replacements.append((at, at, f"{self._format_inline(value)[1:-1]}, "))
            node.value[:0] = new.value
        else:
            first = node.value[0][0] if isinstance(node, yaml.MappingNode) else node.value[0]
            before = self._get_line_before(first.start_mark.index)
            self._insert_lines(node.end_mark.index, lines, len(before) - len(before.lstrip(" ")))
            node.value += new.value
        self.commit()

    def replace_value(self, mapping: yaml.Node, index: int, value: NewValue) -> None:
        key, old = mapping.value[index]
        new = _build_node(value)
        if _list_values(old) == _list_values(new):
            return
        start, end, text = old.start_mark.index, old.end_mark.index, self._format_inline(value)
        if isinstance(old, yaml.CollectionNode) and not old.flow_style:
            start, end, text = key.end_mark.index, self._find_block_end(end), f": {text}"
        self._replacements.append((start, end, f" {text}" if start == end else text))
        mapping.value[index] = (key, new)

    def remove_item(self, collection: yaml.CollectionNode, index: int) -> None:
        """Remove one of several entries of a mapping or items of a list."""
        items = [item if isinstance(item, tuple) else (item, item) for item in collection.value]
        start, end = items[index][0].start_mark.index, items[index][1].end_mark.index
        if not collection.flow_style:
            following = items[index + 1][0].start_mark if index + 1 < len(items) else collection.end_mark
            start, end = self._find_previous_end(start), self._find_block_end(following.index)
        elif comma := _COMMA.match(self._text, end):
            end = comma.end()
            if LINE_BREAK.match(self._text, end) and not self._get_line_before(start).strip():
                start = self._find_previous_end(start)
        elif _COMMA.fullmatch(self._text[items[index - 1][1].end_mark.index : start].rstrip()):
            start = items[index - 1][1].end_mark.index
        self._replacements.append((start, end, ""))
        del collection.value[index]

    def commit(self) -> None:
        """Put the edits into `content`, and parse it again. All nodes are then new.

        Raises:
            OperationError: the new text would not mean what the edits intend.
        """
        if not self._replacements:
            return
        text = self._text
        for start, end, new in sorted(self._replacements, reverse=True):
            text = text[:start] + new + text[end:]
        content = self._bom + text.encode(self._encoding, "surrogateescape")
        root = parse_document(content, ConfigReport(file=self.file))
        if _list_values(root) != _list_values(self.root):
            line = len(LINE_BREAK.split(self._text[: self._replacements[0][1]]))
            raise OperationError(
                f"{self.file}:{line}: cannot be edited safely as it is written; write it without anchors and aliases, "
                "or change it yourself and run `quaestor apply --hosts all --carry`"
            )
        self.content, self.root, self._text, self._replacements = content, root, text, []

    def _append_entry(self, mapping: yaml.MappingNode, key: str, value: NewValue) -> None:
        text = self._format_inline({key: value})[1:-1]
        if not mapping.value:
            at = mapping.end_mark.index - 1
        else:
            last_key, last_value = mapping.value[-1]
            indent = self._get_line_before(last_key.start_mark.index)
            line_start = " " if indent.strip() else self._newline + indent
            if mapping.flow_style:
                at, text = last_value.end_mark.index, f",{line_start}{text}"
            else:
                is_block = isinstance(last_value, yaml.MappingNode) and not last_value.flow_style
                step = last_value.value[0][0].start_mark.column - len(indent) if is_block else len(indent)
                lines = self._format_lines(key, value, " " * max(step, 2), is_block=is_block)
                at, text = self._find_block_end(mapping.end_mark.index), line_start + line_start.join(lines)
        self._replacements.append((at, at, text))
        mapping.value.append((_build_node(key), _build_node(value)))

    def _fill_value(self, mapping: yaml.Node, index: int, lines: Sequence[str], value: NewValue) -> None:
        """Replace an empty value."""
        key, old = mapping.value[index]
        start, end = old.start_mark.index, old.end_mark.index
        if isinstance(mapping, yaml.MappingNode) and mapping.flow_style:
            self._replacements.append((start, end, f" {self._format_inline(value)}"))
        else:
            following = mapping.value[index + 1][0].start_mark if index + 1 < len(mapping.value) else mapping.end_mark
            self._insert_lines(following.index, lines, key.start_mark.column + 2)
            self._replacements.append((len(self._text[:start].rstrip(" ")), end, ""))

    def _insert_lines(self, following: int, lines: Sequence[str], indent: int) -> None:
        """Put lines before the token at `following`, after the comments that are indented further than they."""
        at = self._find_block_end(following)
        if comments := re.compile(rf"(\s*[\r\n] {{{indent + 1},}}#[^\r\n]*)+").match(self._text, at):
            at = comments.end()
        self._replacements.append((at, at, "".join(f"{self._newline}{' ' * indent}{each}" for each in lines)))

    def _format_lines(self, key: str, value: NewValue, indent: str, *, is_block: bool = False) -> list[str]:
        """Return the lines of an entry. A mapping of scalars takes one line, unless `is_block` is set."""
        if isinstance(value, Mapping) and (is_block or any(isinstance(each, Mapping) for each in value.values())):
            inner = (indent + line for pair in value.items() for line in self._format_lines(*pair, indent))
            return [f"{self._format_inline(key)}:", *inner]
        return [self._format_inline({key: value})[1:-1]]

    def _format_inline(self, value: NewValue) -> str:
        if self._is_json:
            return json.dumps(value)
        return yaml.safe_dump([value], default_flow_style=True, sort_keys=False, width=1 << 30).strip()[1:-1]

    def _get_line_before(self, at: int) -> str:
        return self._text[max(self._text.rfind("\n", 0, at), self._text.rfind("\r", 0, at)) + 1 : at]

    def _find_previous_end(self, at: int) -> int:
        start = at - len(self._get_line_before(at))
        return max(0, start - (2 if self._text.endswith("\r\n", 0, start) else 1))

    def _find_block_end(self, following: int) -> int:
        """Return the end of the last line with a value before the token at `following`."""
        while following and re.fullmatch(r"\s*(#.*|-\s*)?", self._get_line_before(following)):
            following = self._find_previous_end(following)
        return following


def _build_node(value: NewValue) -> yaml.Node:
    node = yaml.compose(json.dumps(value, ensure_ascii=False), yaml.BaseLoader)
    assert node is not None  # noqa: S101 - JSON is never empty
    return node


def _list_values(node: yaml.Node | None) -> object:
    return None if node is None else to_plain_value(node, keeps_text=True)
