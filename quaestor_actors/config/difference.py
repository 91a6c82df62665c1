"""Computes a line diff of the files of two configurations, and masks values that may be secrets."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from typing import Final

import yaml

from quaestor_actors.config.yaml.document import parse_document
from quaestor_actors.config.yaml.report import ConfigReport
from quaestor_actors.config.yaml.text import LINE_BREAK, decode_yaml_file
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.secrets.configuration_masking import SECRET_MASK, is_secret_name, mask_secrets

_CONTEXT_LINES: Final = 3
"""As in `diff -u`."""


def diff_configurations(old: Configuration, new: Configuration) -> tuple[str, ...]:
    """Return the lines of a unified diff of two configurations, which is empty if their lines match.

    Files are compared by name, as a configuration may have moved to another directory.
    """
    before, after = old.paths_by_name, new.paths_by_name
    found: list[str] = []
    for name in dict.fromkeys((*before, *after)):
        one, other = old.files.get(before.get(name, ""), b""), new.files.get(after.get(name, ""), b"")
        if hunks := list(_format_hunks(*_split_lines(one), *_split_lines(other))):
            found += [f"--- {before.get(name, '/dev/null')}", f"+++ {after.get(name, '/dev/null')}", *hunks]
    return tuple(found)


def _format_hunks(
    old: Sequence[str], old_masked: Sequence[str], new: Sequence[str], new_masked: Sequence[str]
) -> Iterator[str]:
    # The original lines are compared, so a changed secret is a change, too.
    for group in SequenceMatcher(None, old, new).get_grouped_opcodes(_CONTEXT_LINES):
        _, old_start, _, new_start, _ = group[0]
        _, _, old_end, _, new_end = group[-1]
        yield f"@@ -{_format_range(old_start, old_end)} +{_format_range(new_start, new_end)} @@"
        for kind, start, end, other_start, other_end in group:
            if kind == "equal":
                yield from (f" {line}" for line in old_masked[start:end])
                continue
            yield from (f"-{line}" for line in old_masked[start:end])
            yield from (f"+{line}" for line in new_masked[other_start:other_end])


def _format_range(start: int, end: int) -> str:
    # An empty range begins at the line before it.
    return f"{start + (end > start)},{end - start}"


def _split_lines(content: bytes) -> tuple[list[str], list[str]]:
    """Return the lines of a file, and the same lines with their secrets masked."""
    text = decode_yaml_file(content, ConfigReport(file=""))
    if text is None or not text.text:
        return [], []
    lines = LINE_BREAK.split(text.text.removesuffix("\n").removesuffix("\r"))
    masked_lines = list(lines)
    root = parse_document(content, ConfigReport(file=""))
    # From the end, so that the places before stay valid.
    places = (
        {} if root is None else {(node.start_mark.line, node.start_mark.column): node for node in _find_secrets(root)}
    )
    for _, node in sorted(places.items(), reverse=True, key=lambda place: place[0]):
        _mask_value(masked_lines, node)
    return lines, [mask_secrets(line) for line in masked_lines]


def _find_secrets(node: yaml.Node, *, is_secret: bool = False) -> Iterator[yaml.Node]:
    """Yield the values under a key that is named like a secret, and multi-line texts with a secret inside."""
    if isinstance(node, yaml.MappingNode):
        for key, value in node.value:
            is_named = isinstance(key, yaml.ScalarNode) and is_secret_name(key.value)
            yield from _find_secrets(value, is_secret=is_secret or is_named)
    elif isinstance(node, yaml.SequenceNode):
        for item in node.value:
            yield from _find_secrets(item, is_secret=is_secret)
    elif is_secret or (node.end_mark.line > node.start_mark.line and mask_secrets(node.value) != node.value):
        yield node


def _mask_value(lines: list[str], node: yaml.Node) -> None:
    """The number of lines stays the same."""
    start, end = node.start_mark, node.end_mark
    if start.line == end.line:
        lines[start.line] = lines[start.line][: start.column] + SECRET_MASK + lines[start.line][end.column :]
        return
    lines[start.line] = lines[start.line][: start.column] + SECRET_MASK
    # A text in a block ends at the beginning of the next line.
    for at in range(start.line + 1, min(end.line + (end.column > 0), len(lines))):
        rest = lines[at][end.column :] if at == end.line else ""
        lines[at] = lines[at][: len(lines[at]) - len(lines[at].lstrip())] + SECRET_MASK + rest
