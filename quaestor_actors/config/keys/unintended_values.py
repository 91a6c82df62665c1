"""Warns of values that are valid, but probably not intended."""

from __future__ import annotations

import re
import unicodedata
from typing import TYPE_CHECKING, Final

import yaml

from quaestor_actors.config.keys.placeholders import find_misspelt_placeholder
from quaestor_actors.config.yaml.loader import UNQUOTED_SCALAR_TAG
from quaestor_actors.config.yaml.report import (
    SPECIAL_SPACE_PATTERN,
    ConfigReport,
    PlaceInFile,
    escape_unprintable,
    locate_node,
)
from quaestor_actors.config.yaml.values import excerpt, is_null

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from quaestor_actors.config.keys.entries import KeyEntry

_COMMAND_KEYS: Final = frozenset({"commandLineArguments", "probeCommand", "stopCommand"})
"""Their values are split into words as a shell does."""

_PATH_KEY: Final = re.compile(r".*(?:Path|Directory|File|ertificate)")

_IDENTIFIER_KEYS: Final = frozenset({"name", "agentType", "serviceNames"})
"""Their values are names that users also type in commands, on other hosts or in clients."""

_SHELL_PIECE: Final = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^ \t\r\n'"\\]""", re.DOTALL)
_SHELL_WORD: Final = re.compile(rf"(?:{_SHELL_PIECE.pattern})+", re.DOTALL)
_LOST_BACKSLASH: Final = re.compile(r"""\\[^\s\\"'$`!#&()*;<>?\[\]{}|~^]""")
"""Splitting a command removes a backslash before an ordinary character. The user probably meant to keep it."""

_DOUBLE_QUOTES: Final = "\u201c\u201d\u201e\u00ab\u00bb"
_SINGLE_QUOTES: Final = "\u2018\u2019\u201a"
_DASHES: Final = "\u2013\u2014"
_ASCII_BY_TYPOGRAPHIC: Final = {
    **dict.fromkeys(_DOUBLE_QUOTES, '"'),
    **dict.fromkeys(_SINGLE_QUOTES, "'"),
    **dict.fromkeys(_DASHES, "--"),
}
"""Office programs and web pages put these characters in place of the typed ones."""

_TYPOGRAPHIC_QUOTED: Final = re.compile(
    f"[{_DOUBLE_QUOTES}{_SINGLE_QUOTES}].*[{_DOUBLE_QUOTES}{_SINGLE_QUOTES}]", re.DOTALL
)

_ACCIDENTAL_COMMENT: Final = re.compile(r"[ \t]+#[^\s#]")
"""A `#` without a space behind it, as in colours, channels and passwords, was probably meant as part of the value."""

_GARBLED_PATH: Final = re.compile(r"\b[A-Za-z]:[\a\b\t\n\v\f\r\x1b]")
"""A Windows path in double quotes, where YAML turns `\\t` into a tab."""

_SHELL_VARIABLES: Final = frozenset(
    {"HOME", "HOSTNAME", "LD_LIBRARY_PATH", "LOGNAME", "PATH", "PWD", "PYTHONPATH", "SHELL", "TMPDIR", "USER"}
)
_REFERENCE: Final = re.compile(r"\$(?:\{(\w+)\}|(\w+))", re.ASCII)


def warn_of_mistakes(entries: Mapping[str, KeyEntry], report: ConfigReport) -> None:
    for key, entry in entries.items():
        if is_null(entry.value_node):
            if entry.value_node.value == "~" and _PATH_KEY.fullmatch(key):
                report.warn(entry.value_place, "~ means no value in YAML; write the path in full")
            continue
        for place, node in _iter_scalars(entry):
            _check_characters(node, place, report)
            if key in _IDENTIFIER_KEYS and not unicodedata.is_normalized("NFC", node.value):
                why = "its accents are separate characters, as macOS stores them"
                report.warn(place, f"{why}; type the name again, or clients and commands will not find it")
            is_for_program = key in _COMMAND_KEYS or key == "environmentVariables"
            if is_for_program and _ACCIDENTAL_COMMENT.match(_read_following(node)):
                # The message does not show the value, which may be half of a password.
                report.warn(
                    place, "ends before the #, which begins a comment; put the value in quotes if the # belongs to it"
                )
        if key in _COMMAND_KEYS and isinstance(entry.value_node, yaml.ScalarNode):
            _check_splitting(entry.value_node.value, entry.value_place, report)
        if key == "environmentVariables" and isinstance(entry.value_node, yaml.MappingNode):
            _check_variables(entry, report)


def _iter_scalars(entry: KeyEntry) -> Iterator[tuple[PlaceInFile, yaml.ScalarNode]]:
    if isinstance(entry.value_node, yaml.MappingNode):
        pairs = [pair for pair in entry.value_node.value if isinstance(pair[0], yaml.ScalarNode)]
        parts = [(value, f"{entry.value_place.key_path}.{excerpt(key.value)}") for key, value in pairs]
    elif isinstance(entry.value_node, yaml.SequenceNode):
        parts = [(item, f"{entry.value_place.key_path}[{at}]") for at, item in enumerate(entry.value_node.value)]
    else:
        parts = [(entry.value_node, entry.value_place.key_path)]
    for node, path in parts:
        if isinstance(node, yaml.ScalarNode):
            yield locate_node(node, path), node


def _read_following(node: yaml.ScalarNode) -> str:
    """Return the characters that follow an unquoted value in the file."""
    end = node.end_mark
    if node.tag != UNQUOTED_SCALAR_TAG or end.buffer is None or end.pointer is None:
        return ""
    return end.buffer[end.pointer : end.pointer + 60]


def _check_characters(node: yaml.ScalarNode, place: PlaceInFile, report: ConfigReport) -> None:
    if node.tag != UNQUOTED_SCALAR_TAG:
        if found := _GARBLED_PATH.search(node.value):
            report.warn(place, f"a backslash in double quotes became {excerpt(found[0])}; use single quotes")
        return
    if _TYPOGRAPHIC_QUOTED.fullmatch(node.value):
        report.warn(place, f'{node.value[0]} and {node.value[-1]} are part of the value; type " for quotes')
    elif found := re.search(f"^{SPECIAL_SPACE_PATTERN}|{SPECIAL_SPACE_PATTERN}$", node.value):
        report.warn(place, f"a {_name_space(found[0])} is part of the value; remove it, or put the value in quotes")


def _check_splitting(text: str, place: PlaceInFile, report: ConfigReport) -> None:
    """Warn of characters that get lost, or fail to separate words, when a command line is split."""
    for word in _SHELL_WORD.findall(text):
        pieces = _SHELL_PIECE.findall(word)
        if any(_LOST_BACKSLASH.fullmatch(piece) for piece in pieces):
            remedy = f"write '{excerpt(word)}'" if "'" not in word else "put it in single quotes"
            report.warn(place, f"a backslash of {excerpt(word)} is lost, as in a shell; {remedy}")
        elif odd := next((piece for piece in pieces if re.fullmatch(SPECIAL_SPACE_PATTERN, piece)), None):
            report.warn(
                place,
                f"a {_name_space(odd)} is part of {excerpt(word)}, and divides no words; type an ordinary space",
            )
        elif odd := next((piece for at, piece in enumerate(pieces) if _is_typographic(piece, at)), None):
            report.warn(place, f"{odd} is part of {excerpt(word)}; did you mean {_ASCII_BY_TYPOGRAPHIC[odd]}?")


def _is_typographic(piece: str, at: int) -> bool:
    # Within a word, an apostrophe or a dash may be intended.
    return piece in _ASCII_BY_TYPOGRAPHIC and (at == 0 or piece in _DOUBLE_QUOTES)


def _check_variables(entry: KeyEntry, report: ConfigReport) -> None:
    names = {key.value for key, _ in entry.value_node.value if isinstance(key, yaml.ScalarNode)}
    for place, node in _iter_scalars(entry):
        for found in _REFERENCE.finditer(node.value):
            if (found[1] or found[2]) in names | _SHELL_VARIABLES:
                report.warn(place, f"{found[0]} is not replaced; write its value")
        if found_like := find_misspelt_placeholder(node.value):
            report.warn(place, f"{found_like[0]} is not replaced (did you mean {found_like[1]}?)")


def _name_space(odd_space: str) -> str:
    return escape_unprintable(odd_space).strip("<>")
