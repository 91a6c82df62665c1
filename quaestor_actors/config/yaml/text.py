"""Decodes the bytes of a file into text, in any encoding that editors and shells write."""

from __future__ import annotations

import json
import re
import sys
from bisect import bisect_left
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.yaml.report import PlaceInFile
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.config.yaml.report import ConfigReport

LINE_BREAK: Final = re.compile("\r\n|\r|\n")

REPLACEMENT_CHARACTER: Final = "\ufffd"

_UNICODE_LINE_BREAK: Final = re.compile("[\x85\u2028\u2029]")
"""Characters that end lines in YAML 1.1, and so for PyYAML, but neither in YAML 1.2 nor in editors."""

ESCAPED_BYTE: Final = re.compile("[\udc80-\udcff]")
"""What Python's `surrogateescape` puts in place of an invalid byte."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DecodedFile:
    text: str
    invalid_bytes: tuple[tuple[int, int], ...] = ()
    """The offset and the value of each byte that is not UTF-8. In a comment such bytes do no harm."""

    def report_invalid_byte(self, report: ConfigReport, *, start: int = 0, end: int = sys.maxsize) -> bool:
        """Report the first invalid UTF-8 byte between `start` and `end`, and return whether there is one."""
        first = bisect_left(self.invalid_bytes, (start, 0))
        if first == len(self.invalid_bytes) or self.invalid_bytes[first][0] >= end:
            return False
        at, byte = self.invalid_bytes[first]
        character = bytes([byte]).decode("cp1252", errors="replace")
        hint = (
            f" (in Windows-1252 it is {character})"
            if character.isprintable() and character != REPLACEMENT_CHARACTER
            else ""
        )
        report.add_error(locate_end(self.text[:at]), f"byte 0x{byte:02x} is not UTF-8{hint}; save the file as UTF-8")
        return True


def locate_end(before: str) -> PlaceInFile:
    lines = LINE_BREAK.split(before)
    return PlaceInFile(line=len(lines), column=len(lines[-1]) + 1)


def decode_text(raw: bytes) -> str:
    """Decode a file's bytes as UTF-8, UTF-16 or UTF-32, whichever its first bytes indicate.

    Bytes that are not UTF-8 become characters of `ESCAPED_BYTE`.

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


def decode_yaml_file(raw: bytes, report: ConfigReport) -> DecodedFile | None:
    """Return None after reporting that the file is not text."""
    try:
        text = decode_text(raw)
    except UnicodeError as error:
        report.add_error(PlaceInFile(), f"{error}; save the file as UTF-8")
        return None
    invalid_bytes = tuple((found.start(), ord(found[0]) - 0xDC00) for found in ESCAPED_BYTE.finditer(text))
    text = ESCAPED_BYTE.sub(REPLACEMENT_CHARACTER, text) if invalid_bytes else text
    return DecodedFile(text=text, invalid_bytes=invalid_bytes) if _check_characters(text, report) else None


def _check_characters(text: str, report: ConfigReport) -> bool:
    if strange := yaml.reader.Reader.NON_PRINTABLE.search(text):
        message = f"character U+{ord(strange[0]):04X} is not allowed in YAML; remove it"
        if strange[0] == "\0":
            message = "a NUL; the file is damaged, or partly UTF-16, as PowerShell's `>>` makes it; save it as UTF-8"
        report.add_error(locate_end(text[: strange.start()]), message)
    elif line_break := _UNICODE_LINE_BREAK.search(text):
        code = f"{ord(line_break[0]):04X}"
        message = f'character U+{code} ends the line in some programs; write "\\u{code}" in quotes instead'
        report.add_error(locate_end(text[: line_break.start()]), message)
    else:
        return True
    return False
