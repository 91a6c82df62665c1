"""Decides whether a search of logs may start, and which lines it finds.

A pattern can take any time and memory. So only the process of `adapters.output.search_process` compiles one.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from itertools import compress
from typing import Final

from quaestor_actors.errors import QuaestorError
from quaestor_actors.util.data_classes import dataclass

MAX_PATTERN_CHARS: Final = 1000
MAX_CONCURRENT_SEARCHES: Final = 16
"""Of one actor."""

TERMINAL_SEQUENCE: Final = re.compile(r"\x1b(?:\[[0-?]*+[ -/]*+[@-~]|\][^\x07\x1b\n]*+(?:\x07|\x1b\\)?|[ -/]*+[0-~])")
"""Terminal escape sequences (ECMA-48) within one line, such as colours."""
_POSIX_CLASS: Final = re.compile(
    r"(?<!\\)\[:(?:al(?:num|pha)|blank|cntrl|x?digit|graph|lower|print|punct|space|upper):\]"
)
_SPECIAL_CHARACTER: Final = re.compile(r"[.^$*+?{}\[\]\\()]")
_ESCAPED_BYTE: Final = re.compile("[\udc80-\udcff]")
"""A byte of a command's argument that is not UTF-8, as Python passes it on."""
_LEADING_WILDCARD: Final = re.compile(r"\A\.\*(?![+?])")
"""It changes no result, and makes the time grow with the square of a line's length."""


def explain_search_refusal(running: Counter[str | None], token: str | None) -> str:
    """A token gets a place only while it holds fewer than are free. So it takes at most half of what the others leave.

    `running` counts the searches by the name of their token, which is None for one that needs none.
    """
    free = MAX_CONCURRENT_SEARCHES - running.total()
    if free <= 0:
        return f"{MAX_CONCURRENT_SEARCHES} searches are running; try again when one has ended"
    if token is not None and running[token] >= free:
        return (
            f"this token runs {running[token]} of {running.total()} searches, and the other places are kept for other "
            "tokens; try again when one has ended"
        )
    return ""


class InvalidPatternError(QuaestorError):
    """A pattern is no valid regular expression."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogPattern:
    text: str
    ignores_case: bool = False
    is_fixed_string: bool = False


class LineMatcher:
    """Finds the lines whose visible text has a match. A bad pattern raises `InvalidPatternError`, with the place."""

    def __init__(self, pattern: LogPattern) -> None:
        text, flags = pattern.text, re.IGNORECASE if pattern.ignores_case else re.NOFLAG
        if len(text) > MAX_PATTERN_CHARS:
            raise InvalidPatternError(f"the pattern has {len(text)} characters, and may have {MAX_PATTERN_CHARS}")
        if "\n" in text:
            raise InvalidPatternError("the pattern has a line break, but lines are searched one by one; A|B finds both")
        self._ignores_case = pattern.ignores_case
        words = [text] if pattern.is_fixed_string else [] if _SPECIAL_CHARACTER.search(text) else text.split("|")
        self._words = [word.lower() for word in words] if pattern.ignores_case else words
        """The texts of which every match is one, or nothing if the pattern is more than a list of texts."""
        self._is_ascii = text.isascii()
        self._decoding_errors = "surrogateescape" if _ESCAPED_BYTE.search(text) else "replace"
        """A byte that is not UTF-8 matches itself, or the replacement character as which it is shown."""
        if pattern.is_fixed_string:
            self._expression = re.compile(re.escape(text), flags)
            return
        if found := _POSIX_CLASS.search(text):
            raise InvalidPatternError(f"{found[0]} is not supported; write a range such as [0-9], or \\d, \\s or \\w")
        try:
            re.compile(text, flags)
            self._expression = re.compile(_LEADING_WILDCARD.sub("", text), flags)
        except (re.error, OverflowError, RecursionError, ValueError) as error:
            raise InvalidPatternError(
                f"{text!r} is no regular expression: {_describe_error(error)}. "
                "Put a backslash before a special character, or search for a fixed string"
            ) from error

    def select_matching_lines(self, lines: Sequence[bytes]) -> list[bytes]:
        text = b"\n".join(lines).decode(errors=self._decoding_errors)
        if "\x1b" in text:
            text = TERMINAL_SEQUENCE.sub("", text)
        if not self._may_match(text):
            return []
        visible_lines = text.replace("\r\n", "\n").removesuffix("\r").split("\n")
        return list(compress(lines, map(self._expression.search, visible_lines)))

    def _may_match(self, text: str) -> bool:
        """Return False if no line of a text matches. This is many times faster than a regular expression."""
        if not self._words or (self._ignores_case and not (self._is_ascii and text.isascii())):
            return True
        return any(map((text.lower() if self._ignores_case else text).__contains__, self._words))


def _describe_error(error: Exception) -> str:
    if isinstance(error, re.error):
        return error.msg if error.pos is None else f"{error.msg} at character {error.pos + 1}"
    return "it is nested too deeply" if isinstance(error, RecursionError) else str(error)
