"""The placeholders for a member's own address, in its arguments, its environment and its health check's command."""

from __future__ import annotations

import re
from typing import Final

HOST_NAME_PLACEHOLDER: Final = "{HostName}"
PORT_PLACEHOLDER: Final = "{Port}"

_PLACEHOLDER_PATTERN: Final = re.compile(r"(?<!\$)\{(?:HostName|Port)\}")


def fill_address_placeholders(text: str, *, host_name: str, port: int | None) -> str:
    """Fill in the member's own address. Similar text, such as `${Port}` and `{port}`, stays as it is.

    Args:
        text: one argument, or the value of one variable.
        host_name: for `{HostName}`.
        port: for `{Port}`; None: the placeholder is removed.
    """
    values = {HOST_NAME_PLACEHOLDER: host_name, PORT_PLACEHOLDER: "" if port is None else str(port)}
    return _PLACEHOLDER_PATTERN.sub(lambda found: values[found[0]], text)
