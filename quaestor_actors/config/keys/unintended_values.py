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
from quaestor_actors.config.yaml.values import format_safe_excerpt, is_null

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from quaestor_actors.config.keys.entries import KeyEntry

_COMMAND_KEYS: Final = frozenset({"commandLineArguments", "probeCommand", "stopCommand"})
"""The configuration keys whose values are split into words as a shell does."""

_PATH_KEY_PATTERN: Final = re.compile(r".*(?:Path|Directory|File|ertificate)")
"""The pattern of the names of configuration keys whose value is a path."""

_IDENTIFIER_KEYS: Final = frozenset({"name", "agentType", "serviceNames"})
"""The keys whose values are names that users also type in commands, on other hosts or in clients."""

_SHELL_WORD_PIECE_PATTERN: Final = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^ \t\r\n'"\\]""", re.DOTALL)
_SHELL_WORD_PATTERN: Final = re.compile(rf"(?:{_SHELL_WORD_PIECE_PATTERN.pattern})+", re.DOTALL)
_BACKSLASH_LOST_IN_SPLIT_PATTERN: Final = re.compile(r"""\\[^\s\\"'$`!#&()*;<>?\[\]{}|~^]""")
"""The pattern of a backslash before an ordinary character in a command line.

Splitting the command into words removes such a backslash. It escapes nothing, so the user probably meant to keep it.
"""

_TYPOGRAPHIC_DOUBLE_QUOTES: Final = "\u201c\u201d\u201e\u00ab\u00bb"
_TYPOGRAPHIC_SINGLE_QUOTES: Final = "\u2018\u2019\u201a"
_TYPOGRAPHIC_DASHES: Final = "\u2013\u2014"
_ASCII_BY_TYPOGRAPHIC: Final = {
    **dict.fromkeys(_TYPOGRAPHIC_DOUBLE_QUOTES, '"'),
    **dict.fromkeys(_TYPOGRAPHIC_SINGLE_QUOTES, "'"),
    **dict.fromkeys(_TYPOGRAPHIC_DASHES, "--"),
}
"""The ASCII equivalent of each typographic quote and dash.

Office programs and web pages substitute these characters for the typed ones.
"""

_TYPOGRAPHIC_QUOTED_PATTERN: Final = re.compile(
    f"[{_TYPOGRAPHIC_DOUBLE_QUOTES}{_TYPOGRAPHIC_SINGLE_QUOTES}].*[{_TYPOGRAPHIC_DOUBLE_QUOTES}{_TYPOGRAPHIC_SINGLE_QUOTES}]",
    re.DOTALL,
)

_ACCIDENTAL_COMMENT_PATTERN: Final = re.compile(r"[ \t]+#[^\s#]")
"""The pattern of a `#` that starts a YAML comment, but was probably meant as part of the value.

It has no space behind it, as in colours, channels and passwords. Comments usually have the space.
"""

_UNESCAPED_WINDOWS_PATH_PATTERN: Final = re.compile(r"\b[A-Za-z]:[\a\b\t\n\v\f\r\x1b]")
"""The pattern of a Windows path whose backslash YAML has turned into a control character.

That happens in double quotes, where `\\t` is a tab.
"""

_COMMON_SHELL_VARIABLES: Final = frozenset(
    {"HOME", "HOSTNAME", "LD_LIBRARY_PATH", "LOGNAME", "PATH", "PWD", "PYTHONPATH", "SHELL", "TMPDIR", "USER"}
)
_VARIABLE_REFERENCE_PATTERN: Final = re.compile(r"\$(?:\{(\w+)\}|(\w+))", re.ASCII)


def warn_of_unintended_values(entries: Mapping[str, KeyEntry], report: ConfigReport) -> None:
    """Warn of the values in a YAML mapping that are valid, but probably not intended.

    Args:
        entries: the entries of the mapping, by the proper spelling of their keys.
        report: collects the warnings.
    """
    for key, entry in entries.items():
        if is_null(entry.value_node):
            if entry.value_node.value == "~" and _PATH_KEY_PATTERN.fullmatch(key):
                report.warn(entry.value_place, "~ means no value in YAML; write the path in full")
            continue
        for place, node in _iter_scalars(entry):
            _warn_of_pasted_characters(node, place, report)
            if key in _IDENTIFIER_KEYS and not unicodedata.is_normalized("NFC", node.value):
                why = "its accents are separate characters, as macOS stores them"
                report.warn(place, f"{why}; type the name again, or clients and commands will not find it")
            if (key in _COMMAND_KEYS or key == "environmentVariables") and _ACCIDENTAL_COMMENT_PATTERN.match(
                _read_source_after_yaml_scalar(node)
            ):
                # The message does not show the value, which may be half of a password.
                report.warn(
                    place, "ends before the #, which begins a comment; put the value in quotes if the # belongs to it"
                )
        if key in _COMMAND_KEYS and isinstance(entry.value_node, yaml.ScalarNode):
            _warn_of_shell_splitting(entry.value_node.value, entry.value_place, report)
        if key == "environmentVariables" and isinstance(entry.value_node, yaml.MappingNode):
            _warn_of_unexpanded_variables(entry, report)


def _iter_scalars(entry: KeyEntry) -> Iterator[tuple[PlaceInFile, yaml.ScalarNode]]:
    """Yield each scalar in an entry's value with its position, including those in a list or mapping."""
    if isinstance(entry.value_node, yaml.MappingNode):
        pairs = [pair for pair in entry.value_node.value if isinstance(pair[0], yaml.ScalarNode)]
        parts = [(value, f"{entry.value_place.key_path}.{format_safe_excerpt(key.value)}") for key, value in pairs]
    elif isinstance(entry.value_node, yaml.SequenceNode):
        parts = [(item, f"{entry.value_place.key_path}[{at}]") for at, item in enumerate(entry.value_node.value)]
    else:
        parts = [(entry.value_node, entry.value_place.key_path)]
    for node, path in parts:
        if isinstance(node, yaml.ScalarNode):
            yield locate_node(node, path), node


def _read_source_after_yaml_scalar(node: yaml.ScalarNode) -> str:
    """Return the characters that follow an unquoted value in the file."""
    end_position = node.end_mark
    return (
        ""
        if node.tag != UNQUOTED_SCALAR_TAG or end_position.buffer is None
        else end_position.buffer[end_position.pointer : end_position.pointer + 60]
    )


def _warn_of_pasted_characters(node: yaml.ScalarNode, place: PlaceInFile, report: ConfigReport) -> None:
    if node.tag != UNQUOTED_SCALAR_TAG:
        if found := _UNESCAPED_WINDOWS_PATH_PATTERN.search(node.value):
            report.warn(
                place, f"a backslash in double quotes became {format_safe_excerpt(found[0])}; use single quotes"
            )
        return
    if _TYPOGRAPHIC_QUOTED_PATTERN.fullmatch(node.value):
        report.warn(place, f'{node.value[0]} and {node.value[-1]} are part of the value; type " for quotes')
    elif found := re.search(f"^{SPECIAL_SPACE_PATTERN}|{SPECIAL_SPACE_PATTERN}$", node.value):
        report.warn(
            place, f"a {_describe_special_space(found[0])} is part of the value; remove it, or put the value in quotes"
        )


def _warn_of_shell_splitting(text: str, place: PlaceInFile, report: ConfigReport) -> None:
    """Warn of backslashes, special spaces and typographic characters in a command line.

    They get lost, or fail to separate words, when the command is split.
    """
    for word in _SHELL_WORD_PATTERN.findall(text):
        pieces = _SHELL_WORD_PIECE_PATTERN.findall(word)
        if any(_BACKSLASH_LOST_IN_SPLIT_PATTERN.fullmatch(piece) for piece in pieces):
            remedy = f"write '{format_safe_excerpt(word)}'" if "'" not in word else "put it in single quotes"
            report.warn(place, f"a backslash of {format_safe_excerpt(word)} is lost, as in a shell; {remedy}")
        elif odd := next((piece for piece in pieces if re.fullmatch(SPECIAL_SPACE_PATTERN, piece)), None):
            report.warn(
                place,
                f"a {_describe_special_space(odd)} is part of {format_safe_excerpt(word)}, "
                "and divides no words; type an ordinary space",
            )
        elif odd := next((piece for at, piece in enumerate(pieces) if _is_typographic_quote_or_dash(piece, at)), None):
            report.warn(
                place, f"{odd} is part of {format_safe_excerpt(word)}; did you mean {_ASCII_BY_TYPOGRAPHIC[odd]}?"
            )


def _is_typographic_quote_or_dash(piece: str, at: int) -> bool:
    # Within a word, an apostrophe or a dash may be intended.
    return piece in _ASCII_BY_TYPOGRAPHIC and (at == 0 or piece in _TYPOGRAPHIC_DOUBLE_QUOTES)


def _warn_of_unexpanded_variables(entry: KeyEntry, report: ConfigReport) -> None:
    names = {key.value for key, _ in entry.value_node.value if isinstance(key, yaml.ScalarNode)}
    for place, node in _iter_scalars(entry):
        for found in _VARIABLE_REFERENCE_PATTERN.finditer(node.value):
            if (found[1] or found[2]) in names | _COMMON_SHELL_VARIABLES:
                report.warn(place, f"{found[0]} is not replaced; write its value")
        if found_like := find_misspelt_placeholder(node.value):
            report.warn(place, f"{found_like[0]} is not replaced (did you mean {found_like[1]}?)")


def _describe_special_space(odd_space: str) -> str:
    return escape_unprintable(odd_space).strip("<>")
