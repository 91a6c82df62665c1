"""Prepares members' output for a client of the API: masks this host's secrets, and styles it for people."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from enum import StrEnum
from functools import lru_cache
from pathlib import Path

from quaestor_actors.adapters.records import kept_secrets
from quaestor_actors.core.member.last_error import find_error_line
from quaestor_actors.core.member.log_search import TERMINAL_SEQUENCE
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.core.secrets.log_masking import mask_lines
from quaestor_actors.core.secrets.masking import prepare_masker
from quaestor_actors.operations.queries.output_of_hosts import encode_json_lines

MAX_MARKED_LINES = 1000
"""Of the lines that a member has written at once. The web page shows no more, and marking them is slow."""
_MAX_JUDGED_BYTES = 1000
_BEGINNING_CHARS = 200
"""A line's level stands within these, except in JSON."""
_DIGITS_TO_ZERO = bytes.maketrans(b"123456789", b"000000000")
_CODE_WITHOUT_COLOUR = re.compile(rf"(?!\x1b\[[0-9;:]*m){TERMINAL_SEQUENCE.pattern}")
_CHARACTER_SET_SHIFTS = b"\x0e\x0f"
"""`tput` writes them for some terminals."""


class OutputMasker:
    """Masks secrets, even in lines that arrive in parts. Other hosts mask theirs before they send their output."""

    def __init__(self, directory: Path, *, max_line_bytes: int, is_following: bool) -> None:
        """Longer lines come in parts. Unless `is_following`, the last line may be unfinished."""
        self._directory, self._max_line_bytes, self._is_following = directory, max_line_bytes, is_following
        self._at_line_start: set[str] = set()
        """The members whose last line was complete."""

    def read_secrets(self) -> frozenset[str]:
        return kept_secrets.read_secret_values(self._directory)

    def mask(self, found: Iterable[OutputLines]) -> Iterator[OutputLines]:
        secrets = self.read_secrets()
        if not secrets:
            yield from found
            return
        masker = prepare_masker(secrets)
        for lines in found:
            is_part = len(lines.texts[-1]) >= self._max_line_bytes
            texts = mask_lines(
                masker,
                lines.texts,
                may_be_cut_at_start=lines.member not in self._at_line_start,
                may_be_cut_at_end=is_part or not self._is_following,
            )
            if is_part:
                self._at_line_start.discard(lines.member)
            else:
                self._at_line_start.add(lines.member)
            yield replace(lines, texts=texts)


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
    return [(_keep_last_state(line) if "\r" in line else line).encode() for line in text.split("\n")]


def _keep_last_state(line: str) -> str:
    """A progress bar overwrites itself."""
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
