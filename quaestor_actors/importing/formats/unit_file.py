"""Reads the syntax of systemd's unit files: sections, assignments, continued lines and quoted words."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from quaestor_actors.importing.settings import SettingNode
from quaestor_actors.importing.source import SourceFile, SourceLine

_LIST_SETTING: Final = re.compile(
    r"Exec\w+|Environment(?:File)?|After|Before|Requires|Wants|On(?:Calendar|\w+Sec)|\w+By|\w+ExitStatus|"
    r"(?:Runtime|State|Cache|Logs|Configuration)Directory"
)
"""Repeated lines of these settings add up to a list. An empty value clears the earlier ones."""

_WORD: Final = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\\.|[^\s"'\\])+|(\S)""")
_VALUE_PART: Final = re.compile(
    r""" "((?:\\.?|[^"\\])*)"? | '((?:\\.?|[^'\\])*)'? | ((?:\\.?|[^ \t\n\r"'\\])+) """, re.VERBOSE | re.DOTALL
)
_VALUE_WORD: Final = re.compile(f"(?:{_VALUE_PART.pattern})+", re.VERBOSE | re.DOTALL)
_PIECE: Final = re.compile(r"""\\(?:x[0-9a-fA-F]{2}|[0-3][0-7]{2}|u[0-9a-fA-F]{4}|.)|.""")
_ESCAPES: Final = dict(zip("abfnrtvs\\\"';", "\a\b\f\n\r\t\v \\\"';", strict=True))


def read_unit_file(sources: Iterable[SourceFile]) -> dict[str, SettingNode]:
    """Return a node for each section of a unit file and its drop-ins, or raise `ConfigError`."""
    sections: dict[str, SettingNode] = {}
    for source in sources:
        source.keep_comments(found.span(1) for found in re.finditer(r"(?m)^[ \t]*([#;].*)", source.text))
        section = None
        for line, origin in _join_lines(source):
            name, is_assignment, value = (part.strip() for part in line.partition("="))
            if header := re.fullmatch(r"\[(.+)\]", line):
                section = sections.setdefault(header[1], SettingNode({}, origin)).value
            elif is_assignment and isinstance(section, dict):
                _store(section, name, SettingNode(value or None, origin))
            else:
                raise origin.build_error(
                    "expected Name=value below a section such as [Service]; continue a line with \\"
                )
    return sections


def _join_lines(source: SourceFile) -> Iterable[tuple[str, SourceLine]]:
    joined, first = "", 0
    for number, line in enumerate([*source.text.split("\n"), ""], 1):
        if line.lstrip().startswith(("#", ";")):
            continue
        joined, first = joined + line.rstrip(), first or number
        if (len(joined) - len(joined.rstrip("\\"))) % 2:
            joined = f"{joined[:-1]} "
            continue
        if joined.strip():
            yield joined.strip(), SourceLine(source.file, first)
        joined, first = "", 0


def _store(section: dict[str, SettingNode], name: str, node: SettingNode) -> None:
    if node.value is None:
        section.pop(name, None)
    elif _LIST_SETTING.fullmatch(name) and isinstance(
        items := section.setdefault(name, SettingNode([], node.origin)).value, list
    ):
        items.append(node)
    else:
        section[name] = node


def split_raw_words(text: str) -> list[str]:
    """The words keep their quotes and escapes. A quote that is not closed is a `ValueError`."""
    words = list(_WORD.finditer(text))
    if any(word[1] for word in words):
        raise ValueError("a quote is not closed; close it, or write a backslash before it")
    return [word[0] for word in words]


def split_variable_value(value: str) -> list[str]:
    """Split the value of a variable into arguments, as systemd does for `$NAME` in a command.

    A quote need not be closed, and a backslash only protects the next character.
    """
    return [
        re.sub(r"(?s)\\(.?)", r"\1", "".join("".join(part) for part in _VALUE_PART.findall(word[0])))
        for word in _VALUE_WORD.finditer(value)
    ]


def unquote_word(word: str) -> str:
    """Also decode the escapes. One that gives a NUL or half a character is a `ValueError`."""
    raw, quote = b"", ""
    for piece in _PIECE.findall(word):
        if piece == quote or (not quote and piece in {'"', "'"}):
            quote = "" if quote else piece
        elif len(piece) <= len(r"\n"):
            raw += _ESCAPES.get(piece[1:], piece).encode()
        elif piece[1] == "u":
            raw += chr(int(piece.removeprefix("\\u"), 16)).encode(errors="surrogatepass")
        else:
            raw += bytes.fromhex(piece[2:]) if piece[1] == "x" else bytes([int(piece[1:], 8)])
    if b"\0" in raw or raw.decode(errors="replace").encode() != raw:
        raise ValueError("an escape gives a NUL or half a character; remove it")
    return raw.decode()
