"""Placeholders for the parts of a text that are known later: a launcher's variable, or the member's port.

A placeholder stands between two NULs, which no source has, and has no spaces or quotes. So it passes through the
splitting of commands, and users' own braces never become one.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from typing import Final

PORT_PLACEHOLDER: Final = "\0.\0"

_PLACEHOLDER_PATTERN: Final = re.compile("\0(\\w+)(?::([0-9a-f]*))?\0")


class NoCounterpartError(Exception):
    """A valid setting cannot be expressed in our configuration; the message is the reason."""


def make_variable_placeholder(name: str, default: str | None = None) -> str:
    """Return the placeholder for a variable of the launcher.

    Raises:
        NoCounterpartError: `{env:NAME:-default}` cannot express this.
    """
    if not re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII):
        raise NoCounterpartError("{env:NAME} takes only names of letters, digits and _; write the value")
    if default is not None and re.search("[\0{}]", default):
        raise NoCounterpartError(f"the default of {name} has braces or another variable; write the value")
    return f"\0{name}\0" if default is None else f"\0{name}:{default.encode().hex()}\0"


def replace_placeholders(text: str, look_up_value: Callable[[str, str | None], str]) -> str:
    """Return a text with a value for each variable in it. The function gets the name and the default."""
    return _PLACEHOLDER_PATTERN.sub(
        lambda found: look_up_value(found[1], None if found[2] is None else bytes.fromhex(found[2]).decode()), text
    )


def find_sole_variable(text: str) -> str | None:
    """Return the name of the variable if the text is one variable without a default."""
    found = _PLACEHOLDER_PATTERN.fullmatch(text)
    return found[1] if found and found[2] is None else None


def has_placeholders(text: str) -> bool:
    """Return whether the text has a placeholder, whose value is known only later."""
    return "\0" in text


def resolve_placeholders(text: str) -> str:
    """Return a text with the values that its variables have now.

    Raises:
        NoCounterpartError: one of them has no value.
    """

    def look_up_value(name: str, default: str | None) -> str:
        if value := os.environ.get(name) or default:
            return value
        raise NoCounterpartError(f"depends on the variable {name}, which is not set; set it, and import again")

    return replace_placeholders(text, look_up_value)


def to_config_syntax(text: str) -> str:
    """Return a text with its placeholders in the syntax of our configuration."""
    text = re.sub(r"(?i)(?<!\$)\{env:[^{}]*\}", r"{\g<0>}", text).replace(PORT_PLACEHOLDER, "{Port}")
    return replace_placeholders(
        text, lambda name, default: f"{{env:{name}}}" if default is None else f"{{env:{name}:-{default}}}"
    )


def resolve_path(directory: str, path: str) -> str:
    """Resolve a path against a directory. A path that begins with a variable counts as absolute."""
    joined = path if path.startswith("\0") else os.path.join(directory, path)  # noqa: PTH118 - it may have placeholders
    return joined if has_placeholders(joined) else os.path.normpath(joined)
