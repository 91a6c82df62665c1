"""Fills the placeholders in the texts of a receiver: `{Summary}` and others of a message, and `{secret:NAME}`."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

NAMES: Final = (
    "Action",
    "Cluster",
    "Command",
    "Duration",
    "Host",
    "Id",
    "Kind",
    "Output",
    "Reason",
    "Since",
    "Summary",
    "Text",
)
"""Those of a message; `core.alerts.message` says what they mean."""

_MESSAGE: Final = re.compile(rf"\{{({'|'.join(NAMES)})\}}")
_SECRET: Final = re.compile(r"\{secret:([\w.-]+)\}", re.ASCII | re.IGNORECASE)
_ALL: Final = re.compile(f"{_MESSAGE.pattern}|{_SECRET.pattern}", re.ASCII)


def filled(template: Any, values: Mapping[str, str], secrets: Mapping[str, str]) -> Any:
    """Return plain data with the placeholders in its texts filled. What they stand for is never searched for others.

    Args:
        template: text, or lists and mappings with texts.
        values: by the names in `NAMES`.
        secrets: by name.

    Raises:
        KeyError: there is no such secret.
    """
    match template:
        case str():
            return _ALL.sub(lambda found: values[found[1]] if found[1] else secrets[found[2]], template)
        case Mapping():
            return {key: filled(value, values, secrets) for key, value in template.items()}
        case list() | tuple():
            return [filled(value, values, secrets) for value in template]
        case _:
            return template


def texts_in(template: Any) -> Iterator[str]:
    """Yield the texts of plain data."""
    match template:
        case str():
            yield template
        case Mapping():
            for value in template.values():
                yield from texts_in(value)
        case list() | tuple():
            for value in template:
                yield from texts_in(value)


def without_placeholders(text: str) -> str:
    """Return what a template itself has of a text."""
    return _ALL.sub("", text)


def secrets_named(template: Any) -> tuple[str, ...]:
    """Return the names of the secrets that plain data needs."""
    return tuple(dict.fromkeys(name for text in texts_in(template) for name in _SECRET.findall(text)))


def secrets_in(content: bytes) -> dict[str, str]:
    """Return the secrets of a file, by name. A line has a name, a space, and the secret.

    Raises:
        ValueError: a line is wrong; the message has its number, and nothing else of it.
    """
    try:
        lines = io.StringIO(content.decode("utf-8-sig"), newline=None)
    except UnicodeDecodeError as error:
        raise ValueError("not text; save the file as UTF-8") from error
    found: dict[str, str] = {}
    for number, line in enumerate(lines, start=1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        name, _, secret = line.strip().partition(" ")
        if not secret or not re.fullmatch(r"[\w.-]+", name, re.ASCII):
            raise ValueError(f"line {number}: expected NAME SECRET")
        if name in found:
            raise ValueError(f"line {number}: a second secret with the name {name}; give each its own name")
        found[name] = secret.strip()
    return found
