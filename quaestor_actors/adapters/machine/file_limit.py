"""Raises this process's limit of open files, and restores the original limit for its children.

A supervisor needs a descriptor for each member. Its members keep the limit of the user.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Iterator
from contextlib import contextmanager, suppress

MAX_OPEN_FILES = 65_536
_SPARE_DESCRIPTOR_COUNT = 8
"""More descriptors than a start opens: for the output, the input and the pipe of `subprocess`."""

_original_limits: tuple[int, int] | None = None
"""The original soft and hard limits of open files, or None if this process has not raised them."""
_spare_descriptors: list[int] = []
"""Descriptors that keep low numbers free for starts. Under the original limit, higher ones cannot be used."""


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
        while _original_limits is not None and len(_spare_descriptors) < _SPARE_DESCRIPTOR_COUNT:
            _spare_descriptors.append(
                os.dup(_spare_descriptors[0]) if _spare_descriptors else os.open(os.devnull, os.O_RDONLY)
            )


def release_spare_descriptors() -> None:
    """Free the low descriptor numbers for a start, after which `take_spare_descriptors` must be called."""
    while _spare_descriptors:
        os.close(_spare_descriptors.pop())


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
