"""Imports environment variables from compose and dotenv files, and translates `${NAME:-default}` references."""

from __future__ import annotations

import os
import re
from collections.abc import Container, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from quaestor_actors.core.keys.value_types import EnvFileFormat
from quaestor_actors.core.secrets.secret_values import select_credentials
from quaestor_actors.core.secrets.variable_files import parse_variable_file
from quaestor_actors.importing.agents import ImportedValue, ImportResult
from quaestor_actors.importing.references import (
    UntranslatableSettingError,
    has_placeholders,
    make_placeholder_keeping_empty_value,
    make_variable_placeholder,
)
from quaestor_actors.importing.settings import SettingNode, SourceSettings, format_setting_as_text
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


def warn_about_variables_of_environment(result: ImportResult, file: Path, values: Mapping[str, str]) -> None:
    """Warn about the lines of a `.env` that lose against the current environment in a tool, and win in `envFile`."""
    for name in (name for name, value in values.items() if os.environ.get(name, value) != value):
        source = result.sources.read(file)
        found = re.search(rf"(?m)^[ \t]*(?:export[ \t]+)?{re.escape(name)}\b", source.text)
        result.add_warning(
            source.find_line_at_offset(found.start()) if found else SourceLine(source.file),
            name,
            "has another value in your environment, which the tool prefers; here the file wins, so correct the line",
        )


@dataclass(frozen=True, slots=True)
class Dotenv:
    """The `.env` whose values a tool inserts into its settings, where its environment lacks them."""

    values: Mapping[str, str]
    result: ImportResult

    def refer_to(self, name: str, origin: SourceLine) -> str:
        """Return the text that stands for one of the file's variables. It never holds a password.

        No setting of quaestor can refer to a file, so each use gets a warning.
        """
        value = self.values[name]
        if select_credentials([(name, value)]):
            reason = (
                "is a secret of .env, and was not copied; set it for the launcher, or put what the program needs "
                "into `envFile`"
            )
            self.result.add_warning(origin, f"${name}", reason)
            return make_variable_placeholder(name)
        self.result.add_warning(
            origin, f"${name}", "was copied from .env; a change there no longer reaches the program"
        )
        if re.search("[\0{}]", value):
            return make_variable_placeholder(name) if name in os.environ else value
        return make_placeholder_keeping_empty_value(name, value)


def interpolate_variables(dotenv: Dotenv, text: str, origin: SourceLine, *, only_braces: bool = False) -> str:
    """Replace the `${NAME}` references in a text with placeholders.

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
        is_default_for_empty = operator[0].startswith(":")
        if name in dotenv.values and (os.environ.get(name, dotenv.values[name]) or not is_default_for_empty):
            return dotenv.refer_to(name, origin)
        if "?" in operator[0]:
            return make_variable_placeholder(name)
        default = interpolate_variables(dotenv, rest[operator.end() :], origin)
        if is_default_for_empty or not default:
            return make_variable_placeholder(name, default)
        return make_placeholder_keeping_empty_value(name, default)

    return _VARIABLE_PATTERN.sub(to_placeholder, text)


def consume_environment_variables(
    settings: SourceSettings, *, passed_on: Container[str] = (), inherited: Container[str] = ()
) -> dict[str, ImportedValue]:
    """Mark `environment` as used, and return its variables, given as a mapping or a `NAME=value` list.

    Args:
        settings: the section that has the setting.
        passed_on: the names for which a lone `NAME` means `NAME=${NAME}`. The member inherits other such variables.
        inherited: the names for which `NAME=${NAME}` is left out, because the member gets them from `envFile`.
    """
    found: dict[str, ImportedValue] = {}

    def add_variable(key: str, node: SettingNode) -> None:
        if has_placeholders(key):
            raise UntranslatableSettingError("the name of a variable cannot come from another one; write the name")
        if node.value is None and key in passed_on:
            node = SettingNode(f"${{{key}}}", node.origin)
        if node.value is not None and not (key in inherited and node.value in (f"${key}", f"${{{key}}}")):
            found[key] = ImportedValue(settings.expand_node_to_text(node), node.origin)

    for item in settings.consume_list("environment"):
        if isinstance(item.value, dict):
            for key, node in item.value.items():
                with settings.catch_translation_errors(f"environment.{key}", node.origin):
                    add_variable(key, node)
        else:
            with settings.catch_translation_errors("environment", item.origin):
                key, has_value, value = format_setting_as_text(item).partition("=")
                add_variable(
                    settings.expand_node_to_text(SettingNode(key, item.origin)),
                    SettingNode(value if has_value else None, item.origin),
                )
    return found
