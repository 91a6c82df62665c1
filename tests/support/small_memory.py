"""A control group with little memory, and a program that needs more."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from uuid import uuid4

import pytest
from testbed.waiting import wait_until

GROUPS = Path("/sys/fs/cgroup/memory")
LIMIT_MB = 96
ALLOCATE = """
import os, sys
with open(sys.argv[1], "w") as group:
    group.write(str(os.getpid()))
taken = []
while True:
    taken.append(b"x" * (8 << 20))
"""
"""Joins the group whose `cgroup.procs` is its argument, and takes memory until it is killed."""


@contextmanager
def small_group() -> Iterator[Path]:
    """Make a control group that has little memory; only root may, and only where the system has such groups."""
    group = GROUPS / f"quaestor-test-{uuid4().hex}"
    try:
        group.mkdir()
        (group / "memory.limit_in_bytes").write_text(str(LIMIT_MB << 20))
    except OSError as error:
        with suppress(OSError):
            group.rmdir()
        pytest.skip(f"no control group for memory can be made here: {error.strerror}")

    def is_removed() -> bool:
        with suppress(OSError):
            group.rmdir()
        return not group.exists()

    try:
        yield group
    finally:
        # The kernel needs a moment for the last process of a group.
        wait_until(is_removed, what="the group to be empty")
