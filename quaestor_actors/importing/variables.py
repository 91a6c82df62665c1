"""Imports environment variables from compose and dotenv files, and translates `${NAME:-default}` references."""

from __future__ import annotations

import io
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from dotenv.parser import parse_stream

from quaestor_actors.importing.agents import ImportedValue
from quaestor_actors.importing.references import UntranslatableSettingError, has_placeholders, make_variable_placeholder
from quaestor_actors.importing.settings import SourceSettings
from quaestor_actors.importing.source import SourceFiles, SourceLine
from quaestor_actors.util.paths import is_file

_VARIABLE_PATTERN: Final = re.compile(r"\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)((?:[^{}]|\{[^{}]*\})*)\})", re.ASCII)


def read_dotenv_file(sources: SourceFiles, file: Path) -> dict[str, str]:
    """Read the variables of a dotenv file, or return an empty dict if the file is missing.

    References to other variables become placeholders.
    """
    variables: dict[str, str] = {}
    for line in parse_stream(io.StringIO(sources.read(file).text)) if is_file(file) else ():
        if line.key is not None and line.value is not None:
            variables[line.key] = line.value
            if not re.match(r"[^=]*=\s*'", line.original.string):
                with suppress(UntranslatableSettingError):
                    variables[line.key] = interpolate_variables(line.value, variables, only_braces=True)
    return variables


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
