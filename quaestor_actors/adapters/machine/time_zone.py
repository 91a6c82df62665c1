"""Loads a time zone by its name, or detects the local time zone of this machine."""

from __future__ import annotations

import os
from contextlib import suppress
from datetime import UTC, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

_LOCALTIME_FILE = Path("/etc/localtime")


def load_time_zone(name: str | None) -> tzinfo:
    """Return the time zone with this name, or the local time zone if the name is None.

    The local zone is the one in TZ, else that of the machine, else UTC; see tzset(3).

    Raises:
        ZoneInfoNotFoundError: this machine does not know the name.
    """
    if name is not None:
        return ZoneInfo(name)
    with suppress(ZoneInfoNotFoundError, ValueError, OSError):
        return ZoneInfo(os.environ.get("TZ", "").removeprefix(":"))
    with suppress(ValueError, OSError), _LOCALTIME_FILE.open("rb") as file:
        return ZoneInfo.from_file(file, key=os.path.realpath(_LOCALTIME_FILE).rpartition("zoneinfo/")[2])
    return UTC
