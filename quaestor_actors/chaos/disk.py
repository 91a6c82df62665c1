"""A small disk for the test cluster's state and logs, which a chaos fault can fill up."""

from __future__ import annotations

import ctypes
import errno
import os
import subprocess
from pathlib import Path
from typing import Protocol

from quaestor_actors.chaos.plan import FaultNotPossibleError

_TMPFS_SIZE = "64m"
_CLONE_NEWNS = 0x00020000
"""The flag for a new mount namespace; see unshare(2)."""
_MNT_DETACH = 2
"""The flag for a lazy unmount; see umount2(2)."""
DISK_FILLER_FILE_NAME = "filler"
"""Name of the file that fills the disk."""
_ZERO_BLOCK = bytes(65536)


class FillableDisk(Protocol):
    """The interface of a directory whose disk can be filled up to simulate a full disk."""

    path: Path

    def fill(self) -> str:
        """Fill the disk, and return a description of the fault for the report.

        Raises:
            FaultNotPossibleError: this machine does not allow it.
        """

    def free(self) -> None:
        """Undo `fill`, so that the disk has free space again."""

    def remove(self) -> None:
        """Remove the simulated disk, and leave an ordinary writable directory."""


class TmpfsDisk:
    """A small tmpfs mount that is visible only to this process and its descendants."""

    def __init__(self, path: Path) -> None:
        """Mount the tmpfs in a new mount namespace.

        It vanishes with the last process that can see it.

        Raises:
            OSError: this user may not mount, or this machine does not allow it.
        """
        self.path = path
        self._libc = ctypes.CDLL(None, use_errno=True)
        if self._libc.unshare(_CLONE_NEWNS) != 0:
            error = ctypes.get_errno()
            raise OSError(error, f"unshare: {os.strerror(error)}")
        for command in (
            ["mount", "--make-rprivate", "/"],
            ["mount", "-t", "tmpfs", "-o", f"size={_TMPFS_SIZE},mode=0700", "chaos", str(path)],
        ):
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode != 0:
                raise OSError(errno.EPERM, done.stderr.strip())

    def fill(self) -> str:
        """Fill the disk by writing one large file."""
        file = os.open(self._filler_path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
        try:
            while True:
                os.write(file, _ZERO_BLOCK)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
        finally:
            os.close(file)
        return "no room for state and logs"

    def free(self) -> None:
        """Free the disk's space by removing the filler file."""
        self._filler_path.unlink(missing_ok=True)

    def remove(self) -> None:
        """Unmount the file system, even if a process uses it."""
        if self._libc.umount2(str(self.path).encode(), _MNT_DETACH) != 0:
            error = ctypes.get_errno()
            raise OSError(error, f"umount {self.path}: {os.strerror(error)}")

    @property
    def _filler_path(self) -> Path:
        return self.path / DISK_FILLER_FILE_NAME


class WriteProtectedDisk:
    """A simulated full disk that works by making directories read-only.

    It is the fallback for users who are not allowed to mount a `TmpfsDisk`.
    """

    def __init__(self, path: Path) -> None:
        """Use an existing directory as the disk."""
        self.path = path

    def fill(self) -> str:
        """Write-protect the directories of state and logs.

        Raises:
            FaultNotPossibleError: root can write to them all the same.
        """
        if os.geteuid() == 0:
            raise FaultNotPossibleError("root may not mount a small disk here, and can write to protected directories")
        self._set_directory_permissions(0o500)
        return "state and logs cannot be written"

    def free(self) -> None:
        """Make the directories writable again."""
        self._set_directory_permissions(0o700)

    def remove(self) -> None:
        """Make the directories writable again, which is all the cleanup that this disk needs."""
        self.free()

    def _set_directory_permissions(self, mode: int) -> None:
        for directory in (*self.path.glob("run/*/agents"), *self.path.glob("log/*")):
            directory.chmod(mode)


def make_disk(path: Path) -> FillableDisk:
    """Create a tmpfs disk in an empty directory, or a write-protected fallback if mounting is denied.

    Call it before starting a thread.
    """
    try:
        return TmpfsDisk(path)
    except OSError:
        return WriteProtectedDisk(path)
