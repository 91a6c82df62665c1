"""Why a folder cannot be written: no space, no inodes, a quota, a read-only disk, one that does not answer."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterable
from pathlib import Path

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

_TRIAL = bytes(4096)
_UNSUPPORTED = frozenset({errno.EOPNOTSUPP, errno.EISDIR, errno.EINVAL})
"""The errors of a file system without unnamed files, see open(2)."""


def fault_of(directory: Path) -> str:
    """Return why a folder cannot be written, as a sentence for the user; empty if it can be written.

    The test file has no name, so no other program sees it.
    """
    try:
        return bounded.read(directory, _try_to_write, directory)
    except UnresponsiveError as error:
        return str(error)


def _try_to_write(directory: Path) -> str:
    try:
        trial = os.open(directory, os.O_TMPFILE | os.O_WRONLY | os.O_CLOEXEC, 0o600)
        try:
            # Only a write shows a quota.
            os.write(trial, _TRIAL)
        finally:
            os.close(trial)
        return fault_of_disk(directory)
    except OSError as error:
        if error.errno in _UNSUPPORTED:
            return fault_of_disk(directory)
        return fault_of_disk(directory) or f"nothing can be written in {directory}: {error.strerror}"


def forbids(directory: Path) -> bool:
    """Return whether a folder does not answer, or is missing and cannot be created because of a fault of its disk."""
    try:
        return bounded.read(directory, _is_forbidden, directory)
    except UnresponsiveError:
        return True


def _is_forbidden(directory: Path) -> bool:
    parent = next(each for each in directory.absolute().parents if each.is_dir())
    return not directory.is_dir() and bool(fault_of_disk(parent))


def fault_of_disk(directory: Path) -> str:
    """Return the fault that the file system reports. Users other than root have less space than root."""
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


def faults_of(directories: Iterable[Path]) -> list[str]:
    """Return the fault of each disk that holds some of these folders."""
    disks: dict[object, Path] = {}
    for each in directories:
        try:
            disks[paths.stat(each).st_dev] = each
        except (FileNotFoundError, NotADirectoryError):
            continue
        except OSError:
            disks[each] = each
    return [fault for each in disks.values() if (fault := fault_of(each))]
