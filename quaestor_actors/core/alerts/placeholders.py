"""Fills in placeholders such as `{Summary}` and `{secret:NAME}` in a receiver's templates."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

PLACEHOLDER_NAMES: Final = (
    "Action",
    "Cluster",
    "Command",
    "Duration",
    "Host",
    "Id",
    "Kind",
    "Link",
    "Output",
    "Reason",
    "Since",
    "Summary",
    "Text",
)
"""`AlertMessage` says what they mean."""

_FIELD: Final = re.compile(rf"\{{({'|'.join(PLACEHOLDER_NAMES)})\}}")
_SECRET: Final = re.compile(r"\{secret:([\w.-]+)\}", re.ASCII | re.IGNORECASE)
_PLACEHOLDER: Final = re.compile(f"{_FIELD.pattern}|{_SECRET.pattern}", re.ASCII)


def fill_placeholders(template: Any, values: Mapping[str, str], secrets: Mapping[str, str]) -> Any:
    """Return plain data with the placeholders in its strings filled. Inserted values are not expanded again.

    Raises:
        KeyError: there is no such secret.
    """
    match template:
        case str():
            return _PLACEHOLDER.sub(lambda found: values[found[1]] if found[1] else secrets[found[2]], template)
        case Mapping():
            return {key: fill_placeholders(value, values, secrets) for key, value in template.items()}
        case list() | tuple():
            return [fill_placeholders(value, values, secrets) for value in template]
        case _:
            return template


def iter_texts(template: Any) -> Iterator[str]:
    match template:
        case str():
            yield template
        case Mapping():
            for value in template.values():
                yield from iter_texts(value)
        case list() | tuple():
            for value in template:
                yield from iter_texts(value)


def strip_placeholders(text: str) -> str:
    return _PLACEHOLDER.sub("", text)


def list_secret_names(template: Any) -> tuple[str, ...]:
    return tuple(dict.fromkeys(name for text in iter_texts(template) for name in _SECRET.findall(text)))


def parse_secrets(content: bytes) -> dict[str, str]:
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
