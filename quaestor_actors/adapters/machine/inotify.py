"""A binding for inotify(7), for which Python has no module.

The kernel reports only what processes of this machine do.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import struct
from collections.abc import Iterator
from pathlib import Path

from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

MODIFY, ATTRIB, CLOSE_WRITE, MOVED_FROM, MOVED_TO = 0x2, 0x4, 0x8, 0x40, 0x80
CREATE, DELETE, DELETE_SELF, MOVE_SELF = 0x100, 0x200, 0x400, 0x800
Q_OVERFLOW, IGNORED = 0x4000, 0x8000
DONT_FOLLOW, EXCL_UNLINK, MASK_ADD, ONESHOT = 0x2000000, 0x4000000, 0x20000000, 0x80000000

_EVENT_HEADER = struct.Struct("iIII")
_BUFFER_BYTES = 65536


class Inotify:
    """An inotify instance: any number of watches that share one queue of events."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None, use_errno=True)
        found = self._libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self.fd: int | None = found if found >= 0 else None
        """None if this user has no inotify instance left."""

    def add_watch(self, path: Path, mask: int) -> int | None:
        """Watch a path and return the watch's number, or None on failure. A watched file keeps its number."""
        if self.fd is None:
            return None
        try:
            number = bounded.write_with_timeout(path, self._add_watch, path, mask)
        except UnresponsiveError:
            return None
        return number if number >= 0 else None

    def _add_watch(self, path: Path, mask: int) -> int:
        number: int = self._libc.inotify_add_watch(self.fd, os.fsencode(path), ctypes.c_uint32(mask))
        return number

    def remove_watch(self, number: int) -> None:
        """It may have ended already, with its file."""
        self._libc.inotify_rm_watch(self.fd, number)

    def read_events(self) -> Iterator[tuple[int, int, str]]:
        """Yield the watch number and the mask of each pending event, and the file's name within a watched directory."""
        if self.fd is None:
            return
        with contextlib.suppress(BlockingIOError):
            while data := os.read(self.fd, _BUFFER_BYTES):
                at = 0
                while at < len(data):
                    number, mask, _, name_bytes = _EVENT_HEADER.unpack_from(data, at)
                    at += _EVENT_HEADER.size + name_bytes
                    yield number, mask, os.fsdecode(data[at - name_bytes : at].rstrip(b"\0"))

    def close(self) -> None:
        if self.fd is not None:
            os.close(self.fd)
            self.fd = None
