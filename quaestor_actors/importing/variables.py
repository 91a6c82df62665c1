"""The variables of the compose tools: `${NAME:-default}` in values, lists of variables, and dotenv files."""

from __future__ import annotations

import io
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from dotenv.parser import parse_stream

from quaestor_actors.importing.agents import Entry
from quaestor_actors.importing.references import NoCounterpartError, has_marks, reference
from quaestor_actors.importing.settings import Settings
from quaestor_actors.importing.source import Origin, Sources
from quaestor_actors.util.paths import is_file

_VARIABLE: Final = re.compile(r"\$(?:\$|([A-Za-z_]\w*)|\{([A-Za-z_]\w*)((?:[^{}]|\{[^{}]*\})*)\})", re.ASCII)


def dotenv(sources: Sources, file: Path) -> dict[str, str]:
    """Return the variables of a dotenv file, with marks for those that they name; none if there is no such file."""
    variables: dict[str, str] = {}
    for line in parse_stream(io.StringIO(sources.read(file).text)) if is_file(file) else ():
        if line.key is not None and line.value is not None:
            variables[line.key] = line.value
            if not re.match(r"[^=]*=\s*'", line.original.string):
                with suppress(NoCounterpartError):
                    variables[line.key] = interpolated(line.value, variables, only_braces=True)
    return variables


def interpolated(text: str, known: Mapping[str, str], *, only_braces: bool = False) -> str:
    """Return a text with marks for its variables. Those of a dotenv file are `known`, and become defaults.

    With `only_braces`, `$NAME` stays as it is.

    Raises:
        NoCounterpartError: the text computes with a variable.
    """

    def mark(found: re.Match[str]) -> str:
        name, rest = found[1] or found[2], found[3] or ""
        if name is None:
            return "$"
        if only_braces and found[1]:
            return found[0]
        operator = re.match(r":?[-=?]|$", rest)
        if operator is None:
            raise NoCounterpartError(f"{{env:{name}}} can have a default, but computes nothing; write the value")
        if value := known.get(name):
            return value if re.search("[\0{}]", value) else reference(name, value)
        return reference(name, None if "?" in operator[0] else interpolated(rest[operator.end() :], known))

    return _VARIABLE.sub(mark, text)


def variables_in(settings: Settings, name: str, known: Mapping[str, str]) -> dict[str, Entry]:
    """Return the variables of a mapping, or of a list of `NAME=value`.

    One without a value has that of the dotenv file, which is `known`. Else the member inherits it.
    """
    found: dict[str, Entry] = {}

    def add(key: str, value: str | None, origin: Origin) -> None:
        if has_marks(key):
            raise NoCounterpartError("the name of a variable cannot come from another one; write the name")
        if value is not None or key in known:
            found[key] = Entry(interpolated(f"${{{key}}}", known) if value is None else value, origin)

    for item in settings.items(name):
        if isinstance(item.value, dict):
            for key, node in item.value.items():
                with settings.reading(f"{name}.{key}", node.origin):
                    add(key, None if node.value is None else settings.text_of(node), node.origin)
        else:
            with settings.reading(name, item.origin):
                key, has_value, value = settings.text_of(item).partition("=")
                add(key, value if has_value else None, item.origin)
    return found
