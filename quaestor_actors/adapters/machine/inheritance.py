"""Reads the umask and the resource limits that this process's children inherit, and gives them to another process."""

from __future__ import annotations

import resource
from collections.abc import Iterable
from pathlib import Path

_RLIMIT_COUNT = 16
"""The number of Linux's resource limits. Python has no name for the one that tags members."""


def read_umask() -> int:
    """Return this process's umask. `os.umask` would change it for a moment, also for other threads."""
    return int(Path("/proc/self/status").read_bytes().partition(b"\nUmask:")[2].split()[0], 8)


def read_rlimits() -> tuple[tuple[int, int, int], ...]:
    """Return all resource limits of this process, each as its number, its soft value and its hard value."""
    return tuple((number, *resource.getrlimit(number)) for number in range(_RLIMIT_COUNT))


def apply_inherited_rlimits(limits: Iterable[tuple[int, int, int]]) -> None:
    """Give this process the limits from `read_rlimits`, as far as its own hard limits allow."""
    for number, soft, hard in limits:
        try:
            resource.setrlimit(number, (soft, hard))
        except ValueError:
            _, highest = resource.getrlimit(number)
            resource.setrlimit(number, (highest if soft == resource.RLIM_INFINITY else min(soft, highest), highest))
