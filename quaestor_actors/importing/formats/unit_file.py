"""Reads the syntax of systemd's unit files: sections, assignments, continued lines and quoted words."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from quaestor_actors.importing.settings import SettingNode
from quaestor_actors.importing.source import SourceFile, SourceLine

_LIST_SETTINGS_PATTERN: Final = re.compile(
    r"Exec\w+|Environment(?:File)?|After|Before|Requires|Wants|On(?:Calendar|\w+Sec)|\w+By|\w+ExitStatus|"
    r"(?:Runtime|State|Cache|Logs|Configuration)Directory"
)
"""The pattern of the systemd settings whose repeated lines add up to a list.

An empty value clears the earlier ones.
"""

_WORD_PATTERN: Final = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\\.|[^\s"'\\])+|(\S)""")
_VALUE_PART_PATTERN: Final = re.compile(
    r""" "((?:\\.?|[^"\\])*)"? | '((?:\\.?|[^'\\])*)'? | ((?:\\.?|[^ \t\n\r"'\\])+) """, re.VERBOSE | re.DOTALL
)
_VALUE_WORD_PATTERN: Final = re.compile(f"(?:{_VALUE_PART_PATTERN.pattern})+", re.VERBOSE | re.DOTALL)
_ESCAPE_OR_CHARACTER_PATTERN: Final = re.compile(r"""\\(?:x[0-9a-fA-F]{2}|[0-3][0-7]{2}|u[0-9a-fA-F]{4}|.)|.""")
_BACKSLASH_ESCAPES: Final = dict(zip("abfnrtvs\\\"';", "\a\b\f\n\r\t\v \\\"';", strict=True))


def read_unit_file(sources: Iterable[SourceFile]) -> dict[str, SettingNode]:
    """Parse a systemd unit file and its drop-ins into a settings node for each section.

    Raises:
        ConfigError: a line is neither a section nor an assignment.
    """
    sections: dict[str, SettingNode] = {}
    for source in sources:
        source.extract_and_store_comments(found.span(1) for found in re.finditer(r"(?m)^[ \t]*([#;].*)", source.text))
        section = None
        for line, origin in _iter_logical_lines(source):
            name, is_assignment, value = (part.strip() for part in line.partition("="))
            if header := re.fullmatch(r"\[(.+)\]", line):
                section = sections.setdefault(header[1], SettingNode({}, origin)).value
            elif is_assignment and isinstance(section, dict):
                _store_setting_in_section(section, name, SettingNode(value or None, origin))
            else:
                raise origin.build_error(
                    "expected Name=value below a section such as [Service]; continue a line with \\"
                )
    return sections


def _iter_logical_lines(source: SourceFile) -> Iterable[tuple[str, SourceLine]]:
    logical_line, first = "", 0
    for number, line in enumerate([*source.text.split("\n"), ""], 1):
        if line.lstrip().startswith(("#", ";")):
            continue
        logical_line, first = logical_line + line.rstrip(), first or number
        if (len(logical_line) - len(logical_line.rstrip("\\"))) % 2:
            logical_line = f"{logical_line[:-1]} "
            continue
        if logical_line.strip():
            yield logical_line.strip(), SourceLine(source.file, first)
        logical_line, first = "", 0


def _store_setting_in_section(section: dict[str, SettingNode], name: str, node: SettingNode) -> None:
    if node.value is None:
        section.pop(name, None)
    elif _LIST_SETTINGS_PATTERN.fullmatch(name) and isinstance(
        items := section.setdefault(name, SettingNode([], node.origin)).value, list
    ):
        items.append(node)
    else:
        section[name] = node


def split_raw_words(text: str) -> list[str]:
    """Split a unit file's value into words, keeping their quotes and escapes.

    Raises:
        ValueError: a quote is not closed.
    """
    words = list(_WORD_PATTERN.finditer(text))
    if any(word[1] for word in words):
        raise ValueError("a quote is not closed; close it, or write a backslash before it")
    return [word[0] for word in words]


def split_variable_value(value: str) -> list[str]:
    """Split the value of a variable into arguments, as systemd does for `$NAME` in a command.

    A quote need not be closed, and a backslash only protects the next character.
    """
    return [
        re.sub(r"(?s)\\(.?)", r"\1", "".join("".join(part) for part in _VALUE_PART_PATTERN.findall(word[0])))
        for word in _VALUE_WORD_PATTERN.finditer(value)
    ]


def unquote_word(word: str) -> str:
    """Remove the quotes from a word of a unit file, and decode its escapes.

    Raises:
        ValueError: an escape gives a NUL or half a character.
    """
    raw, quote = b"", ""
    for piece in _ESCAPE_OR_CHARACTER_PATTERN.findall(word):
        if piece == quote or (not quote and piece in {'"', "'"}):
            quote = "" if quote else piece
        elif len(piece) <= len(r"\n"):
            raw += _BACKSLASH_ESCAPES.get(piece[1:], piece).encode()
        elif piece[1] == "u":
            raw += chr(int(piece.removeprefix("\\u"), 16)).encode(errors="surrogatepass")
        else:
            raw += bytes.fromhex(piece[2:]) if piece[1] == "x" else bytes([int(piece[1:], 8)])
    if b"\0" in raw or raw.decode(errors="replace").encode() != raw:
        raise ValueError("an escape gives a NUL or half a character; remove it")
    return raw.decode()
