"""Pure functions that write a document as indented JSON or as YAML.

The text is that of `json.dumps` and `yaml.safe_dump`. For the status of 3,000 agents, these take three and a hundred
times as long, because they run Python code for every token. Unlike `yaml.safe_dump`, this also quotes the texts that
only YAML 1.2 reads as numbers.
"""

from __future__ import annotations

import json
import re
from functools import cache, lru_cache

from quaestor_actors.util.json_types import Json

_INDENT = "  "
_CONTAINERS = (dict, list, tuple)
_SCALAR_TYPES = frozenset({str, int, float, bool, type(None)})

_PLAIN_YAML = re.compile(r"(?!(?i:yes|no|true|false|on|off|null)\Z)[A-Za-z][ -\"$-9;-~]*(?<! )")
"""Most texts that YAML needs no quotes for: they begin with a letter, and have neither `#` nor `:`."""
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+\+00:00", re.ASCII)
_DECIMAL = re.compile(r"-?\d+(\.\d+)?")
_NUMBER = re.compile(r"[-+]?(0o[0-7_]+|([0-9_]+\.?[0-9_]*|\.[0-9_]+)([eE][-+]?[0-9]+)?)")
"""The octal and decimal numbers of YAML 1.2, with the signs and underscores that its readers also accept."""
_YAML_LINE_WIDTH = 1_000_000


def format_indented_json(value: object, indent: str = "") -> str:
    if not isinstance(value, _CONTAINERS) or not value:
        return json.dumps(value)
    inner = indent + _INDENT
    items = value.values() if isinstance(value, dict) else value
    # Empty containers count as scalars here.
    if _SCALAR_TYPES.issuperset(map(type, filter(None, items))):
        body = _get_encoder(inner).encode(value)[1:-1]
    elif isinstance(value, dict):
        # The library turns a key of another type into a text.
        keys = (json.dumps(key if isinstance(key, str) else json.dumps(key)) for key in value)
        body = f",\n{inner}".join(
            f"{key}: {format_indented_json(each, inner)}" for key, each in zip(keys, items, strict=True)
        )
    else:
        body = f",\n{inner}".join(format_indented_json(each, inner) for each in value)
    opening, closing = "{}" if isinstance(value, dict) else "[]"
    return f"{opening}\n{inner}{body}\n{indent}{closing}"


@cache
def _get_encoder(indent: str) -> json.JSONEncoder:
    """Return an encoder for containers of scalars. Without `indent`, it is the one in C."""
    return json.JSONEncoder(separators=(f",\n{indent}", ": "))


def format_yaml(document: object) -> str:
    """Return a JSON document as YAML in block style. A text with line breaks takes one line, in double quotes."""
    writer = _YamlWriter()
    writer.write(json.loads(json.dumps(document)), "", "")
    return "\n".join(writer.lines)


class _YamlWriter:
    """Writes one document, and formats each distinct scalar in it once."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        # To a cache without types, 1 and True are the same key.
        self._format_scalar = lru_cache(maxsize=None, typed=True)(_format_scalar)

    def write(self, value: Json, first: str, indent: str) -> None:
        """Add the lines of a value. The first begins with `first`, and the others with `indent`."""
        add_line, format_scalar = self.lines.append, self._format_scalar
        if not isinstance(value, _CONTAINERS):
            add_line(first + format_scalar(value))
        elif not value:
            add_line(f"{first}{value}")
        elif isinstance(value, dict):
            for key, each in value.items():
                if not isinstance(each, _CONTAINERS):
                    add_line(f"{first}{format_scalar(key)}: {format_scalar(each)}")
                elif not each:
                    add_line(f"{first}{format_scalar(key)}: {each}")
                else:
                    add_line(f"{first}{format_scalar(key)}:")
                    inner = indent + _INDENT if isinstance(each, dict) else indent
                    self.write(each, inner, inner)
                first = indent
        else:
            for each in value:
                self.write(each, f"{first}- ", indent + _INDENT)
                first = indent


def _format_scalar(value: str | float | None) -> str:
    if isinstance(value, str):
        return _format_text(value)
    if value is None:
        return "null"
    if isinstance(value, float) and not _DECIMAL.fullmatch(repr(value)):
        return _format_with_pyyaml(value)
    return repr(value).lower()


def _format_text(text: str) -> str:
    if _PLAIN_YAML.fullmatch(text):
        return text
    if not text or _TIMESTAMP.fullmatch(text) or _NUMBER.fullmatch(text):
        return f"'{text}'"
    return _format_with_pyyaml(text, style=None if text.isprintable() else '"')


def _format_with_pyyaml(value: str | float, *, style: str | None = None) -> str:
    # Few values need the library.
    import yaml

    text: str = yaml.safe_dump([value], width=_YAML_LINE_WIDTH, default_style=style)
    return text.removeprefix("- ").rstrip("\n")
