"""Checks of processes that may end at any moment."""

from __future__ import annotations

import os
from pathlib import Path

import psutil


def is_alive(process: psutil.Process) -> bool:
    """Return whether a process runs. A zombie does not."""
    try:
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def file_watches(pid: int) -> int:
    """Return how many instances of inotify a process has."""
    names = (os.readlink(each) for each in Path(f"/proc/{pid}/fd").iterdir() if each.is_symlink())  # noqa: PTH115 - no path
    return sum(name == "anon_inode:inotify" for name in names)
