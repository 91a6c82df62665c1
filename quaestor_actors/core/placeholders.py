"""Fills in `{HostName}` and `{Port}` in a member's arguments, environment and health check command."""

from __future__ import annotations

import re
from typing import Final

HOST_NAME_PLACEHOLDER: Final = "{HostName}"
PORT_PLACEHOLDER: Final = "{Port}"

_PLACEHOLDER_PATTERN: Final = re.compile(r"(?<!\$)\{(?:HostName|Port)\}")


def fill_address_placeholders(text: str, *, host_name: str, port: int | None) -> str:
    """Replace `{HostName}` and `{Port}` in a text by a member's own host name and port.

    Similar text, such as `${Port}` and `{port}`, stays as it is.

    Args:
        text: one argument, or the value of one variable.
        host_name: for `{HostName}`.
        port: for `{Port}`, or None to remove the placeholder.
    """
    values = {HOST_NAME_PLACEHOLDER: host_name, PORT_PLACEHOLDER: "" if port is None else str(port)}
    return _PLACEHOLDER_PATTERN.sub(lambda found: values[found[0]], text)
