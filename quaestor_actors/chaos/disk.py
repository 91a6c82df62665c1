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
_CLONE_NEWNS = 0x00020000  # See unshare(2).
_MNT_DETACH = 2  # See umount2(2).
FILLER_FILE = "filler"
_ZERO_BLOCK = bytes(65536)


class FillableDisk(Protocol):
    """A directory whose disk can be filled up."""

    path: Path

    def fill(self) -> str:
        """Fill the disk, and return a description of the fault for the report.

        Raises:
            FaultNotPossibleError: this machine does not allow it.
        """

    def free(self) -> None:
        """Undo `fill`."""

    def remove(self) -> None:
        """Remove the simulated disk, and leave an ordinary writable directory."""


class TmpfsDisk:
    """A small tmpfs mount that is visible only to this process and its descendants."""

    def __init__(self, path: Path) -> None:
        """Mount it in a new mount namespace, or raise OSError. It vanishes with the last process that can see it."""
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
        file = os.open(self.path / FILLER_FILE, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o600)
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
        (self.path / FILLER_FILE).unlink(missing_ok=True)

    def remove(self) -> None:
        """Unmount the file system, even if a process uses it."""
        if self._libc.umount2(str(self.path).encode(), _MNT_DETACH) != 0:
            error = ctypes.get_errno()
            raise OSError(error, f"umount {self.path}: {os.strerror(error)}")


class WriteProtectedDisk:
    """Simulates a full disk with read-only directories, for users who may not mount a `TmpfsDisk`."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def fill(self) -> str:
        if os.geteuid() == 0:
            raise FaultNotPossibleError("root may not mount a small disk here, and can write to protected directories")
        self._set_mode(0o500)
        return "state and logs cannot be written"

    def free(self) -> None:
        self._set_mode(0o700)

    def remove(self) -> None:
        self.free()

    def _set_mode(self, mode: int) -> None:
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
