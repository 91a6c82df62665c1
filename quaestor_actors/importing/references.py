"""Marks the places in a text that get their value later: from a variable of the launcher, or the member's port.

A mark stands between two NULs, which no source has, and has no spaces or quotes. So it passes through the splitting of
commands, and users' own braces never become one.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from typing import Final

OWN_PORT: Final = "\0.\0"

_MARK: Final = re.compile("\0(\\w+)(?::([0-9a-f]*))?\0")


class NoCounterpartError(Exception):
    """A valid setting cannot be said in our configuration; the text is the reason."""


def reference(name: str, default: str | None = None) -> str:
    """Return the mark for a variable of the launcher.

    Raises:
        NoCounterpartError: `{env:NAME:-default}` cannot say this.
    """
    if not re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII):
        raise NoCounterpartError("{env:NAME} takes only names of letters, digits and _; write the value")
    if default is not None and re.search("[\0{}]", default):
        raise NoCounterpartError(f"the default of {name} has braces or another variable; write the value")
    return f"\0{name}\0" if default is None else f"\0{name}:{default.encode().hex()}\0"


def replaced(text: str, value_of: Callable[[str, str | None], str]) -> str:
    """Return a text with a value for each variable in it. The function gets the name and the default."""
    return _MARK.sub(
        lambda found: value_of(found[1], None if found[2] is None else bytes.fromhex(found[2]).decode()), text
    )


def sole_name(text: str) -> str | None:
    """Return the name of the variable if the text is one variable without a default."""
    found = _MARK.fullmatch(text)
    return found[1] if found and found[2] is None else None


def has_marks(text: str) -> bool:
    """Return whether a part of the text is known only later."""
    return "\0" in text


def settled(text: str) -> str:
    """Return a text with the values that its variables have now.

    Raises:
        NoCounterpartError: one of them has no value.
    """

    def value_of(name: str, default: str | None) -> str:
        if value := os.environ.get(name) or default:
            return value
        raise NoCounterpartError(f"depends on the variable {name}, which is not set; set it, and import again")

    return replaced(text, value_of)


def written(text: str) -> str:
    """Return a text as our configuration writes it."""
    text = re.sub(r"(?i)(?<!\$)\{env:[^{}]*\}", r"{\g<0>}", text).replace(OWN_PORT, "{Port}")
    return replaced(text, lambda name, default: f"{{env:{name}}}" if default is None else f"{{env:{name}:-{default}}}")


def path_in(folder: str, path: str) -> str:
    """Return a path that starts in a folder as an absolute one. A variable at its start counts as absolute."""
    joined = path if path.startswith("\0") else os.path.join(folder, path)  # noqa: PTH118 - it may have marks
    return joined if has_marks(joined) else os.path.normpath(joined)
