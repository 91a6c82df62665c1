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
    UntranslatableError,
    has_placeholders,
    make_placeholder,
    make_unset_default,
)
from quaestor_actors.importing.settings import SettingNode, SourceSettings, format_node
from quaestor_actors.importing.source import SourceFiles, SourceLine
from quaestor_actors.util.paths import is_file

_VARIABLE: Final = re.compile(r"\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)((?:[^{}]|\{[^{}]*\})*)\})", re.ASCII)
_DISPUTED_LINE: Final = re.compile(
    r"""^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*=[ \t]*+(?:.*\\[^n]|(?!["'])(?:.*#|.*\\n))""", re.MULTILINE
)
"""Libraries for dotenv read a line in different ways if it has a backslash, or a `#` without quotes."""
_NAME_DELIMITER: Final = "\ue000"
"""A character for private use, which encloses the name of a variable while a file is parsed."""


def read_variables(sources: SourceFiles, file: Path, file_format: EnvFileFormat) -> dict[str, str]:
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
        name: pattern.sub(lambda found: make_placeholder(found[1]), value) for name, value in parsed.variables.items()
    }


def read_dotenv(result: ImportResult, file: Path) -> dict[str, str]:
    """Read the `.env` of a tool whose own rules `envFile` lacks, and warn about the lines where they may differ."""
    if is_file(file):
        source = result.sources.read(file)
        for found in _DISPUTED_LINE.finditer(source.text):
            reason = "has a backslash or a #, which tools read differently; check the value that the program gets"
            result.add_warning(source.find_line(found.start()), found[1], reason)
    return read_variables(result.sources, file, EnvFileFormat.DOTENV)


def warn_of_overridden(result: ImportResult, file: Path, values: Mapping[str, str]) -> None:
    """Warn about the lines of a `.env` that lose against the current environment in a tool, and win in `envFile`."""
    for name in (name for name, value in values.items() if os.environ.get(name, value) != value):
        source = result.sources.read(file)
        found = re.search(rf"(?m)^[ \t]*(?:export[ \t]+)?{re.escape(name)}\b", source.text)
        result.add_warning(
            source.find_line(found.start()) if found else SourceLine(source.file),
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
            return make_placeholder(name)
        self.result.add_warning(
            origin, f"${name}", "was copied from .env; a change there no longer reaches the program"
        )
        if re.search("[\0{}]", value):
            return make_placeholder(name) if name in os.environ else value
        return make_unset_default(name, value)


def interpolate(dotenv: Dotenv, text: str, origin: SourceLine, *, only_braces: bool = False) -> str:
    """Replace the `${NAME}` references in a text with placeholders.

    With `only_braces`, `$NAME` stays as it is.

    Raises:
        UntranslatableError: the text computes with a variable.
    """

    def to_placeholder(found: re.Match[str]) -> str:
        name, rest = found[1] or found[2], found[3] or ""
        if name is None:
            return "$"
        if only_braces and found[1]:
            return found[0]
        operator = re.match(r":?[-=?]|$", rest)
        if operator is None:
            raise UntranslatableError(f"{{env:{name}}} can have a default, but computes nothing; write the value")
        is_default_for_empty = operator[0].startswith(":")
        if name in dotenv.values and (os.environ.get(name, dotenv.values[name]) or not is_default_for_empty):
            return dotenv.refer_to(name, origin)
        if "?" in operator[0]:
            return make_placeholder(name)
        default = interpolate(dotenv, rest[operator.end() :], origin)
        if is_default_for_empty or not default:
            return make_placeholder(name, default)
        return make_unset_default(name, default)

    return _VARIABLE.sub(to_placeholder, text)


def take_environment(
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
            raise UntranslatableError("the name of a variable cannot come from another one; write the name")
        if node.value is None and key in passed_on:
            node = SettingNode(f"${{{key}}}", node.origin)
        if node.value is not None and not (key in inherited and node.value in (f"${key}", f"${{{key}}}")):
            found[key] = ImportedValue(settings.expand(node), node.origin)

    for item in settings.take_list("environment"):
        if isinstance(item.value, dict):
            for key, node in item.value.items():
                with settings.catch_errors(f"environment.{key}", node.origin):
                    add_variable(key, node)
        else:
            with settings.catch_errors("environment", item.origin):
                key, has_value, value = format_node(item).partition("=")
                add_variable(
                    settings.expand(SettingNode(key, item.origin)),
                    SettingNode(value if has_value else None, item.origin),
                )
    return found
