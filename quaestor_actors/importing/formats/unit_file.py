"""Reads the syntax of systemd's unit files: sections, assignments, continued lines and quoted words."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from quaestor_actors.importing.settings import Node
from quaestor_actors.importing.source import Origin, Source

_LISTS: Final = re.compile(r"Exec\w+|Environment(?:File)?|After|Before|Requires|Wants|On(?:Calendar|\w+Sec)|\w+By")
"""The settings whose lines add up. An empty value takes back those before it."""

_WORD: Final = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|\\.|[^\s"'\\])+|(\S)""")
_PIECE: Final = re.compile(r"""\\(?:x[0-9a-fA-F]{2}|[0-3][0-7]{2}|u[0-9a-fA-F]{4}|.)|.""")
_ESCAPES: Final = dict(zip("abfnrtvs\\\"';", "\a\b\f\n\r\t\v \\\"';", strict=True))


def read_unit(sources: Iterable[Source]) -> dict[str, Node]:
    """Return the sections of a unit file with its drop-ins, each a mapping.

    Raises:
        ConfigError: a line is neither a section nor an assignment.
    """
    sections: dict[str, Node] = {}
    for source in sources:
        source.keep_comments(found.span(1) for found in re.finditer(r"(?m)^[ \t]*([#;].*)", source.text))
        section = None
        for line, origin in _lines(source):
            name, is_assignment, value = (part.strip() for part in line.partition("="))
            if header := re.fullmatch(r"\[(.+)\]", line):
                section = sections.setdefault(header[1], Node({}, origin)).value
            elif is_assignment and isinstance(section, dict):
                _assign(section, name, Node(value or None, origin))
            else:
                raise origin.error("expected Name=value below a section such as [Service]; continue a line with \\")
    return sections


def _lines(source: Source) -> Iterable[tuple[str, Origin]]:
    begun, first = "", 0
    for number, line in enumerate([*source.text.split("\n"), ""], 1):
        if line.lstrip().startswith(("#", ";")):
            continue
        begun, first = begun + line.rstrip(), first or number
        if (len(begun) - len(begun.rstrip("\\"))) % 2:
            begun = f"{begun[:-1]} "
            continue
        if begun.strip():
            yield begun.strip(), Origin(source.file, first)
        begun, first = "", 0


def _assign(section: dict[str, Node], name: str, node: Node) -> None:
    if node.value is None:
        section.pop(name, None)
    elif _LISTS.fullmatch(name) and isinstance(items := section.setdefault(name, Node([], node.origin)).value, list):
        items.append(node)
    else:
        section[name] = node


def raw_words(text: str) -> list[str]:
    """Return the words of a value, still with their quotes and escapes.

    Raises:
        ValueError: a quote is not closed.
    """
    words = list(_WORD.finditer(text))
    if any(word[1] for word in words):
        raise ValueError("a quote is not closed; close it, or write a backslash before it")
    return [word[0] for word in words]


def unquoted(word: str) -> str:
    """Return a word without its quotes and escapes.

    Raises:
        ValueError: an escape gives a NUL or half a character.
    """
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
