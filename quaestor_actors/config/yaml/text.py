"""Decodes the bytes of a file into text, in any encoding that editors and shells write."""

from __future__ import annotations

import json
import re
import sys
from bisect import bisect_left
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.yaml.report import Place

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import Report

LINE_BREAK: Final = re.compile("\r\n|\r|\n")

STAND_IN: Final = "\ufffd"
"""Replaces each byte that is not valid text."""

_OTHER_LINE_BREAKS: Final = re.compile("[\x85\u2028\u2029]")
"""Characters that end lines in YAML 1.1, and so for PyYAML, but neither in YAML 1.2 nor in editors."""

NO_TEXT: Final = re.compile("[\udc80-\udcff]")
"""The characters that Python's `surrogateescape` puts in place of such bytes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Text:
    """The text of a file."""

    text: str
    unreadable: tuple[tuple[int, int], ...] = ()
    """The places of bytes that are not UTF-8, each with its byte. In a comment they do no harm."""

    def report_unreadable(self, report: Report, *, start: int = 0, end: int = sys.maxsize) -> bool:
        """Report the first byte in a part of the text that is not UTF-8; tell whether there is one."""
        first = bisect_left(self.unreadable, (start, 0))
        if first == len(self.unreadable) or self.unreadable[first][0] >= end:
            return False
        at, byte = self.unreadable[first]
        letter = bytes([byte]).decode("cp1252", errors="replace")
        hint = f" (in Windows-1252 it is {letter})" if letter.isprintable() and letter != STAND_IN else ""
        report.fault(place_at(self.text[:at]), f"byte 0x{byte:02x} is not UTF-8{hint}; save the file as UTF-8")
        return True


def place_at(before: str) -> Place:
    """Return the place right after a text."""
    lines = LINE_BREAK.split(before)
    return Place(line=len(lines), column=len(lines[-1]) + 1)


def text_in(raw: bytes) -> str:
    """Return the text in the bytes of a file. Bytes that are not UTF-8 become characters of `NO_TEXT`.

    Raises:
        UnicodeError: the file begins as UTF-16 or UTF-32, and is not valid in that encoding; the message says so.
    """
    # The first bytes give the encoding, in YAML (1.2.2, section 5.2) as in JSON.
    encoding = json.detect_encoding(raw)
    try:
        text = raw.decode(encoding, errors="surrogateescape" if encoding.startswith("utf-8") else "strict")
    except UnicodeDecodeError as error:
        raise UnicodeError(f"begins as {encoding.upper()[:6]}, but is not valid in that encoding") from error
    # DOS ends text files with this character.
    return text.removesuffix("\x1a")


def decoded(raw: bytes, report: Report) -> Text | None:
    """Return the text of a YAML file; None: it is not text, and the report has the fault."""
    try:
        text = text_in(raw)
    except UnicodeError as error:
        report.fault(Place(), f"{error}; save the file as UTF-8")
        return None
    unreadable = tuple((found.start(), ord(found[0]) - 0xDC00) for found in NO_TEXT.finditer(text))
    text = NO_TEXT.sub(STAND_IN, text) if unreadable else text
    return Text(text=text, unreadable=unreadable) if _is_yaml(text, report) else None


def _is_yaml(text: str, report: Report) -> bool:
    if strange := yaml.reader.Reader.NON_PRINTABLE.search(text):
        message = f"character U+{ord(strange[0]):04X} is not allowed in YAML; remove it"
        if strange[0] == "\0":
            message = "a NUL; the file is damaged, or partly UTF-16, as PowerShell's `>>` makes it; save it as UTF-8"
        report.fault(place_at(text[: strange.start()]), message)
    elif line_break := _OTHER_LINE_BREAKS.search(text):
        code = f"{ord(line_break[0]):04X}"
        message = f'character U+{code} ends the line in some programs; write "\\u{code}" in quotes instead'
        report.fault(place_at(text[: line_break.start()]), message)
    else:
        return True
    return False
