"""Creates and replaces the placeholders that stand for variables and a member's own values in imported text.

These values are known only at run time. A placeholder is enclosed in NUL characters, which no imported file
contains, so a user's own braces are never mistaken for one. It has no spaces or quotes, so it stays intact when a
command is split into words.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable
from typing import Final

PORT_PLACEHOLDER: Final = "\0.\0"
MEMBER_NUMBER_PLACEHOLDER: Final = "\0+\0"
MEMBER_VALUE_PLACEHOLDER: Final = "\0=\0"

_PLACEHOLDER: Final = re.compile("\0(\\w+)(?::([0-9a-f]*))?\0")


class UntranslatableError(Exception):
    """A valid setting of another tool that quaestor's configuration cannot express. The message is the reason."""


def make_placeholder(name: str, default: str | None = None) -> str:
    """Refer to a variable of the launcher. Raise `UntranslatableError` if `{env:NAME:-default}` cannot do so."""
    if not re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII):
        raise UntranslatableError("{env:NAME} takes only names of letters, digits and _; write the value")
    if default is not None and re.search("[\0{}]", default):
        raise UntranslatableError(f"the default of {name} has braces or another variable; write the value")
    return f"\0{name}\0" if default is None else f"\0{name}:{default.encode().hex()}\0"


def make_unset_default(name: str, default: str | None) -> str:
    """Return the placeholder for a variable whose default counts only if it is unset, as in `${NAME-default}`.

    quaestor's default also replaces an empty value. So a variable that is empty now gets none, and must stay set.
    """
    return make_placeholder(name, None if os.environ.get(name) == "" else default)


def replace_placeholders(text: str, look_up: Callable[[str, str | None], str]) -> str:
    """`look_up` gets the name and the default of each variable."""
    return _PLACEHOLDER.sub(
        lambda found: look_up(found[1], None if found[2] is None else bytes.fromhex(found[2]).decode()), text
    )


def list_variables(text: str) -> dict[str, tuple[str, str | None]]:
    """Return the name and the current value of each variable placeholder, or None for a value that is unset."""
    return {
        found[0]: (
            found[1],
            os.environ.get(found[1])
            if found[2] is None
            else os.environ.get(found[1]) or bytes.fromhex(found[2]).decode(),
        )
        for found in _PLACEHOLDER.finditer(text)
    }


def find_sole_variable(text: str) -> str | None:
    """Return the variable's name if the text is just one variable placeholder without a default, else None."""
    found = _PLACEHOLDER.fullmatch(text)
    return found[1] if found and found[2] is None else None


def list_unwritable(text: str) -> dict[str, tuple[str, str | None]]:
    """Like `list_variables`, for those that would read as the plain texts `${env:A}` and `{{env:A}}`."""
    return {
        placeholder: variable
        for placeholder, variable in list_variables(text).items()
        if f"${placeholder}" in text or f"{{{placeholder}}}" in text
    }


def has_placeholders(text: str) -> bool:
    return "\0" in text


def resolve_placeholders(text: str) -> str:
    """Put in the variables' current values. Raise `UntranslatableError` if one has none."""

    def look_up(name: str, default: str | None) -> str:
        if value := os.environ.get(name) or default:
            return value
        raise UntranslatableError(f"depends on the variable {name}, which is not set; set it, and import again")

    return replace_placeholders(text, look_up)


def write_placeholders(text: str) -> str:
    """Convert the placeholders in a text to quaestor's syntax, such as `{env:NAME}` and `{Port}`."""
    text = re.sub(r"(?i)(?<!\$)\{env:[^{}]*\}", r"{\g<0>}", text).replace(PORT_PLACEHOLDER, "{Port}")
    text = text.replace(MEMBER_NUMBER_PLACEHOLDER, "{MemberNumber}").replace(MEMBER_VALUE_PLACEHOLDER, "{MemberValue}")
    return replace_placeholders(
        text, lambda name, default: f"{{env:{name}}}" if default is None else f"{{env:{name}:-{default}}}"
    )


def resolve_path(directory: str, path: str) -> str:
    """A path that begins with a variable counts as absolute."""
    joined = path if path.startswith("\0") else os.path.join(directory, path)  # noqa: PTH118 - it may have placeholders
    return joined if has_placeholders(joined) else os.path.normpath(joined)
