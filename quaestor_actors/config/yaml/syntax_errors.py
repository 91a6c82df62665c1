"""Turns PyYAML's syntax errors into messages that tell users the cause and the remedy."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, Protocol

from quaestor_actors.config.yaml.report import SPECIAL_SPACE_PATTERN, PlaceInFile, escape_unprintable
from quaestor_actors.config.yaml.text import LINE_BREAK

if TYPE_CHECKING:
    import yaml

# PyYAML's wording, and our explanation for users.
_REMEDIES: Final = (
    (r"cannot start any token", "this character cannot begin a value; put the text in quotes"),
    (r"mapping values are not allowed", "unexpected `:`; correct the indentation, or put the text in quotes"),
    (r"could not find expected ':'", "a key without `:`; add it"),
    (r"expected <block end>", "the indentation does not match the lines above"),
    (r"expected alphabetic or numeric character", "`*` and `&` begin aliases and anchors; put the value in quotes"),
    (r"undefined alias", "an alias (`*name`) without its anchor (`&name`)"),
    (r"duplicate anchor|second occurrence", "a second anchor (`&name`) with the same name; rename one"),
    (r"end of stream", "the file ends inside a quoted text; close the quotes"),
    (r"',' or '[\]}]'", "a list or mapping in brackets is not closed, or lacks a comma"),
    (r"another document", "a second document begins; put it in its own file"),
    (r"unknown escape character", "an unknown escape after the backslash; use single quotes to keep the text as it is"),
)

# The beginnings of lines that do not belong in the file, and the remedy.
_FOREIGN_LINES: Final = (
    (r"(?:<{7}|={7}|>{7})(?: |$)", "a mark of an unfinished merge; choose one side, and remove the marks"),
    (r"```", "a line of Markdown around the file; remove it"),
)

_MISPLACED_SPACE: Final = re.compile(rf"[ \t]*(?:- *)*(?:[^\s:#'\"]+:)?[ \t]*({SPECIAL_SPACE_PATTERN})")
"""A special space in the indentation or after a colon. YAML needs a plain one there, and reads this one as text."""

_MISSING_SPACE: Final = re.compile(r"[ \t]*(?:- +)*(?:([A-Za-z]\w*:)(?=[^\s/\\:])|(-)(?=[A-Za-z]\w*:(?:\s|$)))")
"""The space after a key's colon or a list's dash is missing."""


class YamlPosition(Protocol):
    """A line and column in a YAML text, counted from 0 as PyYAML does."""

    line: int
    column: int


def to_place(position: YamlPosition) -> PlaceInFile:
    return PlaceInFile(line=position.line + 1, column=position.column + 1)


def explain_syntax_error(error: yaml.MarkedYAMLError, text: str, position: YamlPosition) -> tuple[PlaceInFile, str]:
    """Return the place and the explanation of the first error in a text. PyYAML has noticed it at `position`."""
    lines = LINE_BREAK.split(text)[: position.line + 1]
    written = [(number, line) for number, line in enumerate(lines, 1) if line.strip() and line.lstrip()[0] != "#"]
    # PyYAML may notice the error in a line only at the next one.
    for number, line in reversed(written[-2:]):
        if found := _explain_line(line):
            column, cause = found
            return PlaceInFile(line=number, column=column), cause
    return to_place(position), _suggest_remedy(
        error, lines[position.line] if position.line < len(lines) else "", position.column
    )


def _explain_line(line: str) -> tuple[int, str] | None:
    for beginning, remedy in _FOREIGN_LINES:
        if re.match(beginning, line):
            return 1, remedy
    if found := _MISPLACED_SPACE.match(line):
        return found.start(1) + 1, f"a {escape_unprintable(found[1]).strip('<>')} here; type an ordinary space"
    if found := _MISSING_SPACE.match(line):
        return found.end() + 1, f"a space is missing after `{found[1] or found[2]}`"
    return None


def _suggest_remedy(error: yaml.MarkedYAMLError, line: str, column: int) -> str:
    problem = error.problem or error.context or "the text is not YAML"
    if line[column:].startswith("\t"):
        return "a tab here; use a space" if line[:column].strip() else "a tab in the indentation; use spaces"
    if "expected <block end>" in problem and line[:column].strip(" -"):
        return "there is text after a closing quote or bracket; put the whole value in single quotes"
    for wording, remedy in _REMEDIES:
        if re.search(wording, problem):
            return remedy
    return problem
