"""Loads a time zone by its name, or detects the local time zone of this machine."""

from __future__ import annotations

import io
import os
import re
import struct
from contextlib import suppress
from datetime import UTC, tzinfo
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from quaestor_actors.util import bounded, paths

_LOCALTIME_FILE: Final = "/etc/localtime"
_ABBREVIATION: Final = r"(?:[A-Za-z]{3,}|<[A-Za-z0-9+-]{3,}>)"
_OFFSET: Final = r"[-+]?(?:[01]?[0-9]|2[0-3])(?::[0-5][0-9]){0,2}"
_RULE: Final = re.compile(rf"{_ABBREVIATION}{_OFFSET}(?:{_ABBREVIATION}(?:{_OFFSET})?(?:,[JM0-9.:/+-]+){{2}})?")
"""A summer time needs its days, because without them each C library chooses its own."""
_EMPTY_ZONE_BLOCK: Final = struct.pack(">5s15x6LlBBx", b"TZif2", 0, 0, 0, 0, 1, 1, 0, 0, 0)
"""A header and a data block of a zone file without transitions; see tzfile(5).

Two of them and a rule make a file, which is the only form in which `zoneinfo` takes a rule.
"""


def load_time_zone(name: str | None) -> tzinfo:
    """Return the time zone with this name, or the local time zone if the name is None.

    The local zone is the one in TZ, else that of the machine, else UTC.

    Raises:
        ZoneInfoNotFoundError: this machine does not know the name.
    """
    if name is not None:
        return ZoneInfo(name)
    return load_zone_of_tz_variable(os.environ.get("TZ", "")) or load_zone_of_tz_variable(_LOCALTIME_FILE) or UTC


def load_zone_of_tz_variable(value: str) -> tzinfo | None:
    """Return the time zone that a value of TZ means, or None if it means none.

    The value is a name, the path of a zone file, or a rule such as `JST-9`; see tzset(3).
    """
    value = value.removeprefix(":")
    with suppress(ZoneInfoNotFoundError, ValueError, OSError, struct.error):
        return bounded.read_with_timeout(value, _read_zone_file, value) if value.startswith("/") else ZoneInfo(value)
    if _RULE.fullmatch(value):
        with suppress(ValueError):
            return ZoneInfo.from_file(io.BytesIO(_EMPTY_ZONE_BLOCK * 2 + f"\n{value}\n".encode()), key=value)
    return None


def _read_zone_file(path: str) -> ZoneInfo:
    with paths.open_regular_file(path) as file:
        return ZoneInfo.from_file(file, key=os.path.realpath(path).rpartition("zoneinfo/")[2])
