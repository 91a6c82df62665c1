"""Holds the bytes between a caller and a member, so that neither waits for the other: few in memory, many on disk.

The files have no names, so none outlives its process. Writes are not synced, and block the event loop only while the
kernel throttles them.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import math
import os
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from time import monotonic
from typing import IO

TINY_BYTES = 16_000
"""So much of each spool is always in memory. Its connection takes more."""
SMALL_BYTES = 256_000
"""So much is, while all spools together have at most `MEMORY_BYTES`."""
MEMORY_BYTES = 8_000_000
SPARE_DISK_BYTES, SPARE_DISK_SHARE = 1_000_000_000, 0.05
"""The lesser of these stays free for other programs."""
LOG_INTERVAL_S = 60.0
QUICKLY_FREED_BYTES = 10_000_000
"""A larger file is closed by a thread. For 1 GB, the kernel needs 0.1 s, or over 1 s while it writes that to disk."""

_closing = ThreadPoolExecutor(1)
log = logging.getLogger(__name__)


def check_disk(directory: str | os.PathLike[str], size: int, *, spare_share: float = 1.0) -> None:
    """Raise an `OSError` unless so many more bytes leave that share of the space for other programs."""
    disk = os.statvfs(directory)
    spare = min(SPARE_DISK_BYTES, SPARE_DISK_SHARE * disk.f_blocks * disk.f_frsize)
    if disk.f_bavail * disk.f_frsize - size < spare_share * spare:
        raise OSError("the disk is nearly full")


class Room:
    """What all spools of a service share."""

    def __init__(self, max_disk_bytes: int, has_descriptor: Callable[[], bool], on_lack: Callable[[], None]) -> None:
        # Unlike /tmp, this is on a disk on all usual systems.
        self._directory = os.environ.get("TMPDIR") or "/var/tmp"  # noqa: S108 - for files without names
        self.max_disk_bytes, self._has_descriptor, self._logged_at = max_disk_bytes, has_descriptor, -math.inf
        self._on_lack = on_lack
        self.memory_bytes = self.disk_bytes = self.files = self.full_spools = 0

    def open_file(self, size: int) -> IO[bytes]:
        self.check(size)
        if not self._has_descriptor():
            raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
        return tempfile.TemporaryFile(buffering=0, dir=self._directory)

    def check(self, size: int) -> None:
        """Raise an `OSError` unless the disk may take so many more bytes."""
        if self.disk_bytes + size > self.max_disk_bytes:
            raise OSError("maxSpoolMegabytes is reached")
        check_disk(self._directory, size)

    def log_failure(self, error: OSError) -> None:
        if self.max_disk_bytes and monotonic() >= self._logged_at + LOG_INTERVAL_S:
            self._logged_at = monotonic()
            self._on_lack()
            log.warning(
                "cannot spool in %s, so slow callers hold members: %s", self._directory, error.strerror or error
            )


class Waits:
    """Adds up the time within its `with` blocks."""

    def __init__(self) -> None:
        self._ended_s, self._since = 0.0, math.inf

    def __enter__(self) -> None:
        self._since = monotonic()

    def __exit__(self, *_: object) -> None:
        self._ended_s, self._since = self.measure_s(), math.inf

    def measure_s(self) -> float:
        return self._ended_s + max(0.0, monotonic() - self._since)


class Spool:
    """One task appends, and another reads. The bytes lie in memory or in a file, and perhaps in one last piece.

    That piece has found no room. The spool is then *full*, until the reader has had everything.
    """

    def __init__(self, room: Room, max_file_bytes: float = math.inf) -> None:
        self.keeps = True
        """Whether what has been read stays for `rewind`, as long as there is room."""
        self.is_whole, self.has_ended = True, False
        self.reader_waits, self.writer_waits = Waits(), Waits()
        self._room, self._max_file_bytes = room, max_file_bytes
        self._memory, self._file_bytes, self._last_piece, self._position = bytearray(), 0, b"", 0
        self.file: IO[bytes] | None = None
        self._has_news, self._has_room = asyncio.Event(), asyncio.Event()
        self._is_broken = False

    @property
    def is_full(self) -> bool:
        return bool(self._last_piece)

    @property
    def size(self) -> int:
        return len(self._memory) + self._file_bytes + len(self._last_piece)

    @property
    def whole_in_memory(self) -> bytes | None:
        is_small = self.has_ended and self.is_whole and not self._file_bytes and not self._last_piece
        return bytes(self._memory) if is_small else None

    def append(self, piece: bytes) -> None:
        """Call `wait_for_room` before the next."""
        room, size = self._room, len(self._memory) + len(piece)
        fits = size <= TINY_BYTES or (size <= SMALL_BYTES and room.memory_bytes + len(piece) <= MEMORY_BYTES)
        # A reader that has had everything takes the piece at once.
        if self.file is None and (fits or not (self.keeps or self._memory)):
            self._memory += piece
            room.memory_bytes += len(piece)
        elif piece and not self._store(piece):
            self._last_piece = piece
            room.full_spools += 1
        self._has_news.set()

    def end(self, *, is_broken: bool = False) -> None:
        self.has_ended, self._is_broken = not is_broken, is_broken
        self._has_news.set()

    async def wait_for_room(self) -> None:
        while self.is_full:
            self._has_room.clear()
            with self.writer_waits:
                await self._has_room.wait()

    def rewind(self) -> None:
        """Only while the spool `is_whole`."""
        self._position = 0

    async def read(self) -> bytes:
        """Return the next piece, which is empty only at the end. Raise an `OSError` if the rest will never come."""
        while not self._is_broken:
            if piece := self.read_at(self._position):
                self._position += len(piece)
                if self.file is not None:
                    # A fast reader would never let another request run.
                    await asyncio.sleep(0)
                return piece
            if self.has_ended:
                return b""
            if self.is_full or not self.keeps:
                self.clear()
            self._has_news.clear()
            with self.reader_waits:
                await self._has_news.wait()
        raise ConnectionResetError

    def read_at(self, position: int, max_bytes: int = SMALL_BYTES) -> bytes:
        """Return a piece without waiting for one, and leave the place of `read` as it is."""
        if (offset := position - len(self._memory)) < 0:
            return bytes(self._memory[position:])
        if self.file is not None and offset < self._file_bytes:
            return os.pread(self.file.fileno(), min(max_bytes, self._file_bytes - offset), offset)
        return self._last_piece[offset - self._file_bytes :]

    def move_to(self, room: Room) -> bool:
        """Have the bytes count in another room. Return False if that has no space for them."""
        if room is self._room:
            return True
        self._count(-1)
        self._room = room
        self._count(1)
        if len(self._memory) > TINY_BYTES and room.memory_bytes > MEMORY_BYTES and not self.is_full:
            return self._store(b"")
        return not self._file_bytes or room.disk_bytes <= room.max_disk_bytes

    def clear(self) -> None:
        self.is_whole &= not self.size
        self._count(-1)
        if self.file is not None and self._file_bytes > QUICKLY_FREED_BYTES:
            _closing.submit(self.file.close)
        elif self.file is not None:
            self.file.close()
        self._memory, self.file, self._file_bytes, self._last_piece, self._position = bytearray(), None, 0, b"", 0
        self._has_room.set()

    def _count(self, sign: int) -> None:
        room = self._room
        room.memory_bytes += sign * len(self._memory)
        room.disk_bytes += sign * self._file_bytes
        room.full_spools += sign * self.is_full
        room.files += sign * (self.file is not None)

    def _store(self, piece: bytes) -> bool:
        """What is in memory goes into the file too, so that many large bodies take none."""
        piece = b"".join((self._memory, piece)) if self._memory else piece
        if self._file_bytes + len(piece) > self._max_file_bytes:
            return False
        try:
            if self.file is None:
                self.file = self._room.open_file(len(piece))
                self._room.files += 1
            else:
                self._room.check(len(piece))
            written = 0
            while written < len(piece):
                written += os.pwrite(self.file.fileno(), piece[written:], self._file_bytes + written)
        except OSError as error:
            self._room.log_failure(error)
            return False
        self._file_bytes += len(piece)
        self._room.disk_bytes += len(piece)
        self._room.memory_bytes -= len(self._memory)
        self._memory = bytearray()
        return True
