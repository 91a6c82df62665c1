"""Reports the next change of quiet files, without a look at them: inotify(7). Python has no module for it.

Waiting costs nothing, however many files there are. The kernel reports only what this machine does, which is enough for
files that only processes of this machine write.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
from collections.abc import Iterator
from pathlib import Path

from quaestor_actors.files import bounded
from quaestor_actors.files.bounded import UnresponsiveError

_MODIFY, _ATTRIBUTES, _DELETE_SELF, _MOVE_SELF = 0x2, 0x4, 0x400, 0x800
_CREATED, _MOVED_TO = 0x100, 0x80
_ONE_SHOT = 0x80000000
_CHANGES = _MODIFY | _ATTRIBUTES | _DELETE_SELF | _MOVE_SELF
"""The removal of a file that a process has open is a change of its attributes: it has one name fewer."""
_LOST, _IGNORED = 0x4000, 0x8000
_EVENT = struct.Struct("iIII")
_BUFFER_BYTES = 65536


class FileWatch:
    """Watches any number of files. Each report is about one change, and ends the watch of that file."""

    def __init__(self) -> None:
        """Begin without files."""
        self._libc = ctypes.CDLL(None, use_errno=True)
        found = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self.fd: int | None = found if found >= 0 else None
        """Readable when there are reports; None: the system has no watch left for this user."""

    def add(self, path: Path) -> int | None:
        """Watch a file; return the watch's number, or None if that is impossible.

        A file that is watched already keeps its number.
        """
        return self._add(path, _CHANGES)

    def add_folder(self, path: Path) -> int | None:
        """Watch a folder for files that are created there, or moved there; return as `add` does."""
        return self._add(path, _CREATED | _MOVED_TO)

    def _add(self, path: Path, changes: int) -> int | None:
        if self.fd is None:
            return None
        try:
            number = bounded.write(path, self._add_watch, path, changes)
        except UnresponsiveError:
            return None
        return number if number >= 0 else None

    def _add_watch(self, path: Path, changes: int) -> int:
        number: int = self._libc.inotify_add_watch(self.fd, os.fsencode(path), ctypes.c_uint32(changes | _ONE_SHOT))
        return number

    def changed(self) -> tuple[set[int], bool]:
        """Return the watches that have ended with a change, and whether the kernel has lost some reports."""
        found: set[int] = set()
        is_incomplete = False
        for number, what in self._events():
            is_incomplete = is_incomplete or bool(what & _LOST)
            if not what & (_LOST | _IGNORED):
                found.add(number)
        return found, is_incomplete

    def close(self) -> None:
        """Forget all files."""
        if self.fd is not None:
            os.close(self.fd)
            self.fd = None

    def _events(self) -> Iterator[tuple[int, int]]:
        if self.fd is None:
            return
        with contextlib.suppress(BlockingIOError):
            while data := os.read(self.fd, _BUFFER_BYTES):
                at = 0
                while at < len(data):
                    number, what, _, name_bytes = _EVENT.unpack_from(data, at)
                    at += _EVENT.size + name_bytes
                    yield number, what
