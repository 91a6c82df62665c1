"""Prepares members' output for a client that shows it to people, and is no terminal."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from enum import StrEnum
from functools import lru_cache

from quaestor_actors.core.member.last_error import find_error_line
from quaestor_actors.core.member.log_search import TERMINAL_SEQUENCE
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.operations.queries.output_of_hosts import encode_json_lines

MAX_MARKED_LINES = 1000
"""Of those that a member has written at one time. The page shows no more, and marking takes far longer than sending."""
_MAX_JUDGED_BYTES = 1000
_BEGINNING_CHARS = 200
"""A line's level stands within these, except in JSON."""
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"000000000")
_CODE_WITHOUT_COLOUR = re.compile(rf"(?!\x1b\[[0-9;:]*m){TERMINAL_SEQUENCE.pattern}")
_CHARACTER_SET_SHIFTS = b"\x0e\x0f"
"""`tput` writes them for some terminals."""


class OutputStyle(StrEnum):
    RAW = "raw"
    PLAIN = "plain"
    MARKED = "marked"


def encode_styled_lines(lines: OutputLines, style: OutputStyle) -> str:
    if style is OutputStyle.RAW or not lines.texts:
        return encode_json_lines(lines)
    if style is OutputStyle.PLAIN:
        return encode_json_lines(replace(lines, texts=_remove_codes(lines.texts, TERMINAL_SEQUENCE)))
    texts = _remove_codes(lines.texts[-MAX_MARKED_LINES:], _CODE_WITHOUT_COLOUR)
    errors = [index for index, text in enumerate(texts) if _is_error(text)]
    return encode_json_lines(replace(lines, texts=texts), errors=errors)


def _remove_codes(lines: Sequence[bytes], code: re.Pattern[str]) -> list[bytes]:
    text = code.sub("", b"\n".join(lines).translate(None, _CHARACTER_SET_SHIFTS).decode(errors="replace"))
    return [(_drop_overwritten_text(line) if "\r" in line else line).encode() for line in text.split("\n")]


def _drop_overwritten_text(line: str) -> str:
    """Keep the last state of a progress bar."""
    return next((state for state in reversed(line.split("\r")) if TERMINAL_SEQUENCE.sub("", state)), "")


def _is_error(line: bytes) -> bool:
    if line.startswith(b'{"') and len(line) <= _MAX_JUDGED_BYTES:
        return _names_error(line.decode())
    # Most lines of a fast log differ only in their numbers, so the cache knows them.
    text = line[:_MAX_JUDGED_BYTES].translate(_DIGITS_TO_ZERO).decode(errors="replace")
    return _names_error(TERMINAL_SEQUENCE.sub("", text)[:_BEGINNING_CHARS])


@lru_cache(maxsize=MAX_MARKED_LINES)
def _names_error(text: str) -> bool:
    return bool(find_error_line([text]))
