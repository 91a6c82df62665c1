"""Finds out why a directory cannot be written.

The disk may have no space or no inodes, have a quota, be read-only, or not answer.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable
from pathlib import Path

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

_TEST_DATA = bytes(4096)
_NO_TMPFILE_ERRNOS = frozenset({errno.EOPNOTSUPP, errno.EISDIR, errno.EINVAL})
"""The errors of a file system without unnamed files, see open(2)."""


def find_write_error(directory: Path) -> str:
    """Return a message that says why a directory cannot be written, or an empty string if it can.

    The test file has no name, so no other program sees it.
    """
    try:
        return bounded.read_with_timeout(directory, _try_write, directory)
    except UnresponsiveError as error:
        return str(error)


def _try_write(directory: Path) -> str:
    try:
        test_fd = os.open(directory, os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC, 0o600)
        try:
            # Only a write shows a quota.
            os.write(test_fd, _TEST_DATA)
        finally:
            os.close(test_fd)
        return find_disk_error(directory)
    except OSError as error:
        if error.errno in _NO_TMPFILE_ERRNOS:
            return find_disk_error(directory)
        return find_disk_error(directory) or f"nothing can be written in {directory}: {error.strerror}"


def is_blocked_by_disk(directory: Path) -> bool:
    """Return whether a directory does not answer, or is missing and a disk error prevents creating it."""
    try:
        return bounded.read_with_timeout(directory, _cannot_create, directory)
    except UnresponsiveError:
        return True


def _cannot_create(directory: Path) -> bool:
    parent = next(each for each in directory.absolute().parents if each.is_dir())
    return not directory.is_dir() and bool(find_disk_error(parent))


def find_disk_error(directory: Path) -> str:
    """Return a message if a directory's disk is read-only, full or out of inodes, else an empty string.

    The numbers come from statvfs. Space that is reserved for root does not count as free.
    """
    try:
        disk = os.statvfs(directory)
    except OSError:
        return ""
    if disk.f_flag & os.ST_RDONLY:
        return f"the disk of {directory} is read-only"
    if disk.f_bavail == 0 < disk.f_blocks:
        return f"the disk of {directory} is full"
    # Some file systems do not count inodes.
    if disk.f_favail == 0 < disk.f_files:
        return f"the disk of {directory} has no inodes left: it has too many files"
    return ""


def list_write_errors(directories: Iterable[Path]) -> list[str]:
    """Return the write error of each failing disk that holds one of these directories."""
    disks: dict[object, Path] = {}
    for each in directories:
        try:
            disks[paths.stat(each).st_dev] = each
        except FileNotFoundError, NotADirectoryError:
            continue
        except OSError:
            disks[each] = each
    return [error for each in disks.values() if (error := find_write_error(each))]
