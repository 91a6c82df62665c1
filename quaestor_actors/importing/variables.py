"""Imports environment variables from compose and dotenv files, and translates `${NAME:-default}` references."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from quaestor_actors.core.keys.value_types import EnvFileFormat
from quaestor_actors.core.secrets.variable_files import parse_variable_file
from quaestor_actors.importing.agents import ImportedValue, ImportResult
from quaestor_actors.importing.references import UntranslatableSettingError, has_placeholders, make_variable_placeholder
from quaestor_actors.importing.settings import SourceSettings
from quaestor_actors.importing.source import SourceFiles, SourceLine
from quaestor_actors.util.paths import is_file

_VARIABLE_PATTERN: Final = re.compile(r"\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)((?:[^{}]|\{[^{}]*\})*)\})", re.ASCII)
_DISPUTED_DOTENV_LINE_PATTERN: Final = re.compile(
    r"""^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*=[ \t]*+(?:.*\\[^n]|(?!["'])(?:.*#|.*\\n))""", re.MULTILINE
)
"""The pattern of a line that libraries for dotenv read in different ways: with a backslash, or a `#` without quotes."""
_NAME_DELIMITER: Final = "\ue000"
"""A character for private use, which encloses the name of a variable while a file is parsed."""


def read_variable_file(sources: SourceFiles, file: Path, file_format: EnvFileFormat) -> dict[str, str]:
    """Read the variables of a file as a member gets them from `envFile`, or none if the file is missing.

    Where a file of Compose refers to a variable of the current environment, the value has its placeholder.
    """
    if not is_file(file):
        return {}
    names = (name for name in os.environ if re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII))
    stand_ins = {name: f"{_NAME_DELIMITER}{name}{_NAME_DELIMITER}" for name in names}
    parsed = parse_variable_file(sources.read(file).text, file_format, earlier=stand_ins)
    pattern = re.compile(rf"{_NAME_DELIMITER}([A-Za-z_]\w*){_NAME_DELIMITER}", re.ASCII)
    return {
        name: pattern.sub(lambda found: make_variable_placeholder(found[1]), value)
        for name, value in parsed.variables.items()
    }


def read_dotenv_file(result: ImportResult, file: Path) -> dict[str, str]:
    """Read the `.env` of a tool whose own rules `envFile` lacks, and warn about the lines where they may differ."""
    if is_file(file):
        source = result.sources.read(file)
        for found in _DISPUTED_DOTENV_LINE_PATTERN.finditer(source.text):
            reason = "has a backslash or a #, which tools read differently; check the value that the program gets"
            result.add_warning(source.find_line_at_offset(found.start()), found[1], reason)
    return read_variable_file(result.sources, file, EnvFileFormat.DOTENV)


def interpolate_variables(text: str, dotenv_values: Mapping[str, str], *, only_braces: bool = False) -> str:
    """Replace the `${NAME}` references in a text with placeholders, using `dotenv_values` as defaults.

    With `only_braces`, `$NAME` stays as it is.

    Raises:
        UntranslatableSettingError: the text computes with a variable.
    """

    def to_placeholder(found: re.Match[str]) -> str:
        name, rest = found[1] or found[2], found[3] or ""
        if name is None:
            return "$"
        if only_braces and found[1]:
            return found[0]
        operator = re.match(r":?[-=?]|$", rest)
        if operator is None:
            raise UntranslatableSettingError(
                f"{{env:{name}}} can have a default, but computes nothing; write the value"
            )
        if value := dotenv_values.get(name):
            return value if re.search("[\0{}]", value) else make_variable_placeholder(name, value)
        return make_variable_placeholder(
            name, None if "?" in operator[0] else interpolate_variables(rest[operator.end() :], dotenv_values)
        )

    return _VARIABLE_PATTERN.sub(to_placeholder, text)


def consume_environment_variables(
    settings: SourceSettings, name: str, dotenv_values: Mapping[str, str]
) -> dict[str, ImportedValue]:
    """Mark a setting as used, and return the environment variables in it, given as a mapping or a `NAME=value` list.

    A variable that is listed without a value takes it from `dotenv_values`. If it is not there either, it is left out,

    and the member inherits it from the launcher's environment.
    """
    found: dict[str, ImportedValue] = {}

    def add_variable(key: str, value: str | None, origin: SourceLine) -> None:
        if has_placeholders(key):
            raise UntranslatableSettingError("the name of a variable cannot come from another one; write the name")
        if value is not None or key in dotenv_values:
            found[key] = ImportedValue(
                interpolate_variables(f"${{{key}}}", dotenv_values) if value is None else value, origin
            )

    for item in settings.consume_list(name):
        if isinstance(item.value, dict):
            for key, node in item.value.items():
                with settings.catch_translation_errors(f"{name}.{key}", node.origin):
                    add_variable(key, None if node.value is None else settings.expand_node_to_text(node), node.origin)
        else:
            with settings.catch_translation_errors(name, item.origin):
                key, has_value, value = settings.expand_node_to_text(item).partition("=")
                add_variable(key, value if has_value else None, item.origin)
    return found
