"""The umask and the resource limits that this process's children inherit.

A supervisor raises its own limit of open files, because it needs a descriptor for each member. Its members keep the
limit of the user.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

_RLIMIT_COUNT = 16
"""The number of Linux's resource limits. Python has no name for the one that tags members."""
MAX_OPEN_FILES = 65_536
_SPARE_COUNT = 8
"""More descriptors than a start opens: for the output, the input and the pipe of `subprocess`."""

_original_limits: tuple[int, int] | None = None
"""The original soft and hard limits of open files, or None if this process has not raised them."""
_spares: list[int] = []
"""Descriptors that keep low numbers free for starts. Under the original limit, higher ones cannot be used."""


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


def raise_open_file_limit() -> None:
    """Let this process open more files, as far as the system permits."""
    global _original_limits  # noqa: PLW0603 - limits belong to the process, too
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = MAX_OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, MAX_OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < highest:
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest, hard))
        _original_limits = soft, hard
        take_spare_descriptors()


def take_spare_descriptors() -> None:
    """Keep some low descriptor numbers for the next start, if this process has raised its limit."""
    # Without a free descriptor, the next start fails and reports that.
    with suppress(OSError):
        while _original_limits is not None and len(_spares) < _SPARE_COUNT:
            _spares.append(os.dup(_spares[0]) if _spares else os.open(os.devnull, os.O_RDONLY))


def release_spare_descriptors() -> None:
    """Free the low descriptor numbers for a start, after which `take_spare_descriptors` must be called."""
    while _spares:
        os.close(_spares.pop())


@contextmanager
def use_original_file_limit() -> Iterator[None]:
    """Restore the original limit of open files inside the `with` block, for starting a process.

    The new process should not inherit the raised limit, because some programs loop over every possible descriptor.
    """
    if _original_limits is None:
        yield
        return
    own = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, _original_limits)
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, own)
