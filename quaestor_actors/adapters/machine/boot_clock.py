"""The clock that counts from the machine's boot: it runs while the machine sleeps, and cannot be set."""

from __future__ import annotations

import time
from functools import cache
from pathlib import Path


def read_boot_clock() -> float:
    """Return the seconds since the machine was booted, including suspended time."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@cache
def read_boot_id() -> str:
    """Return the kernel's unique id of the current boot.

    Pids, start times and monotonic times are valid for one boot only.
    """
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
