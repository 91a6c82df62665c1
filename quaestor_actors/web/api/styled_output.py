"""Prepares members' output for a client that shows it to people, and is no terminal."""

from __future__ import annotations

import re
from dataclasses import replace
from enum import StrEnum
from functools import lru_cache

from quaestor_actors.adapters.output.member_output import TERMINAL_SEQUENCE
from quaestor_actors.core.member.last_error import find_error_line
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.operations.queries.output_of_hosts import encode_json_lines

MAX_JUDGED_LINES = 1000
"""Of those that a member has written at one time. Judging a line takes far longer than sending it."""
_MAX_JUDGED_BYTES = 1000
_BEGINNING_CHARS = 200
"""A line's level stands within these, except in JSON."""
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"000000000")
_CODE_WITHOUT_COLOUR = re.compile(TERMINAL_SEQUENCE.pattern.replace(r"\x1b", r"\x1b(?!\[[0-9;:]*m)", 1))
"""A lookahead before the first character would take several times as long."""
_CHARACTER_SET_SHIFTS = b"\x0e\x0f"
"""`tput` writes them for some terminals."""


class OutputStyle(StrEnum):
    RAW = "raw"
    PLAIN = "plain"
    MARKED = "marked"


def encode_styled_lines(lines: OutputLines, style: OutputStyle) -> str:
    if style is OutputStyle.RAW or not lines.texts:
        return encode_json_lines(lines)
    text = b"\n".join(lines.texts).translate(None, _CHARACTER_SET_SHIFTS).decode(errors="replace")
    text = (TERMINAL_SEQUENCE if style is OutputStyle.PLAIN else _CODE_WITHOUT_COLOUR).sub("", text)
    if "\r" in text:
        text = "\n".join(map(_drop_overwritten_text, text.split("\n")))
    lines = replace(lines, texts=text.encode().split(b"\n"))
    judged = range(len(lines.texts))[-MAX_JUDGED_LINES:] if style is OutputStyle.MARKED else ()
    return encode_json_lines(lines, errors=[index for index in judged if _is_error(lines.texts[index])])


def _drop_overwritten_text(line: str) -> str:
    """Keep the last state of a progress bar."""
    return next((state for state in reversed(line.split("\r")) if TERMINAL_SEQUENCE.sub("", state)), "")


def _is_error(line: bytes) -> bool:
    if line.startswith(b'{"') and len(line) <= _MAX_JUDGED_BYTES:
        return _names_error(line.decode())
    # Most lines of a fast log differ only in their numbers, so the cache knows them.
    text = line[:_MAX_JUDGED_BYTES].translate(_DIGITS_TO_ZERO).decode(errors="replace")
    return _names_error(TERMINAL_SEQUENCE.sub("", text)[:_BEGINNING_CHARS])


@lru_cache(maxsize=MAX_JUDGED_LINES)
def _names_error(text: str) -> bool:
    return bool(find_error_line([text]))
