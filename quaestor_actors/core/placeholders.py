"""Fills in placeholders such as `{Port}` in a member's arguments, environment, health check and stop command."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

HOST_NAME_PLACEHOLDER: Final = "{HostName}"
PORT_PLACEHOLDER: Final = "{Port}"
MEMBER_NUMBER_PLACEHOLDER: Final = "{MemberNumber}"
MEMBER_VALUE_PLACEHOLDER: Final = "{MemberValue}"
PID_PLACEHOLDER: Final = "{Pid}"
"""The placeholder for the pid of a member's main process. Only a stop command has it."""

MAIN_PID_VARIABLE: Final = "MAINPID"
"""The variable in which a stop command gets the same pid, as under systemd."""

_PLACEHOLDER_PATTERN: Final = re.compile(r"(?<!\$)\{(?:HostName|Port|MemberNumber|MemberValue|Pid)\}")


def fill_placeholders(
    text: str,
    *,
    host_name: str,
    port: int | None,
    number: int | None = None,
    value: str | None = None,
    pid: int | None = None,
) -> str:
    """Replace the placeholders in a text by a member's own values.

    Similar text, such as `${Port}` and `{port}`, stays as it is. Without a port, its placeholder is removed. The other
    placeholders stay if their value is None.
    """
    if "{" not in text:
        return text
    values = {
        HOST_NAME_PLACEHOLDER: host_name,
        PORT_PLACEHOLDER: "" if port is None else port,
        MEMBER_NUMBER_PLACEHOLDER: number,
        MEMBER_VALUE_PLACEHOLDER: value,
        PID_PLACEHOLDER: pid,
    }
    return _PLACEHOLDER_PATTERN.sub(lambda found: found[0] if (own := values[found[0]]) is None else str(own), text)


def has_placeholder(placeholder: str, texts: Iterable[str]) -> bool:
    """Return whether `fill_placeholders` would replace this placeholder in any of the texts."""
    return any(placeholder in text and placeholder in _PLACEHOLDER_PATTERN.findall(text) for text in texts)
