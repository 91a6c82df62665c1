"""The difference between the files of two configurations, line by line, with masks over values that may be secrets."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from typing import Final

import yaml

from quaestor_actors.config.yaml.document import document_of
from quaestor_actors.config.yaml.report import Report
from quaestor_actors.config.yaml.text import LINE_BREAK, decoded
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.secrets.configuration_masking import MASK, is_secret, masked

_CONTEXT: Final = 3
"""Unchanged lines around a change, as in `diff -u`."""


def difference(old: Configuration, new: Configuration) -> tuple[str, ...]:
    """Return the lines of a unified diff; none if the files have the same lines.

    Files are compared by name, as a configuration may have moved to another folder.
    """
    before, after = old.by_name, new.by_name
    found: list[str] = []
    for name in dict.fromkeys((*before, *after)):
        one, other = old.files.get(before.get(name, ""), b""), new.files.get(after.get(name, ""), b"")
        if hunks := list(_hunks(*_lines(one), *_lines(other))):
            found += [f"--- {before.get(name, '/dev/null')}", f"+++ {after.get(name, '/dev/null')}", *hunks]
    return tuple(found)


def _hunks(old: Sequence[str], old_shown: Sequence[str], new: Sequence[str], new_shown: Sequence[str]) -> Iterator[str]:
    # The original lines are compared, so a changed secret is a change, too.
    for group in SequenceMatcher(None, old, new).get_grouped_opcodes(_CONTEXT):
        _, old_start, _, new_start, _ = group[0]
        _, _, old_end, _, new_end = group[-1]
        yield f"@@ -{_range(old_start, old_end)} +{_range(new_start, new_end)} @@"
        for kind, start, end, other_start, other_end in group:
            if kind == "equal":
                yield from (f" {line}" for line in old_shown[start:end])
                continue
            yield from (f"-{line}" for line in old_shown[start:end])
            yield from (f"+{line}" for line in new_shown[other_start:other_end])


def _range(start: int, end: int) -> str:
    # An empty range begins at the line before it.
    return f"{start + (end > start)},{end - start}"


def _lines(content: bytes) -> tuple[list[str], list[str]]:
    """Return the lines of a file, and the same lines with masks."""
    text = decoded(content, Report(file=""))
    if text is None or not text.text:
        return [], []
    lines = LINE_BREAK.split(text.text.removesuffix("\n").removesuffix("\r"))
    shown = list(lines)
    root = document_of(content, Report(file=""))
    # From the end, so that the places before stay valid.
    places = {} if root is None else {(node.start_mark.line, node.start_mark.column): node for node in _secrets(root)}
    for _, node in sorted(places.items(), reverse=True, key=lambda place: place[0]):
        _mask(shown, node)
    return lines, [masked(line) for line in shown]


def _secrets(node: yaml.Node, *, is_inside: bool = False) -> Iterator[yaml.Node]:
    """Yield the values that have the name of a secret, and texts of several lines with a secret inside."""
    if isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            is_named = isinstance(key, yaml.ScalarNode) and is_secret(key.value)
            yield from _secrets(value, is_inside=is_inside or is_named)
    elif isinstance(node, yaml.SequenceNode):
        for item in node.value:
            yield from _secrets(item, is_inside=is_inside)
    elif is_inside or (node.end_mark.line > node.start_mark.line and masked(node.value) != node.value):
        yield node


def _mask(lines: list[str], node: yaml.Node) -> None:
    """Put a mask over a value. The number of lines stays the same."""
    start, end = node.start_mark, node.end_mark
    if start.line == end.line:
        lines[start.line] = lines[start.line][: start.column] + MASK + lines[start.line][end.column :]
        return
    lines[start.line] = lines[start.line][: start.column] + MASK
    # A text in a block ends at the beginning of the next line.
    for at in range(start.line + 1, min(end.line + (end.column > 0), len(lines))):
        rest = lines[at][end.column :] if at == end.line else ""
        lines[at] = lines[at][: len(lines[at]) - len(lines[at].lstrip())] + MASK + rest
