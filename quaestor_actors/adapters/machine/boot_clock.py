"""Reads the time since the machine's boot, and the id of the boot.

Unlike the wall clock, this clock cannot be set. It keeps running while the machine is suspended.
"""

from __future__ import annotations

import time
from functools import cache
from pathlib import Path


def read_boot_clock() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@cache
def read_boot_id() -> str:
    """Pids, start times and monotonic times are valid for one boot only."""
    return Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
