"""Shares the running call counts of all client processes on this host through shared memory.

A process that saw only its own calls would send one to a member that another process keeps busy. So the processes of
one user share a small table for each service: a row for each member, and a column for each process.

There are no locks, so no process waits for another. Each writes only its own column, and renews its claims and its
whole column every few seconds. That repairs whatever a race has broken, and clears the columns of dead processes.
"""

from __future__ import annotations

import mmap
import os
import secrets
import stat
import time
from collections.abc import Iterable
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from pathlib import Path
from typing import Literal

SHARED_MEMORY_DIRECTORY = Path("/dev/shm")  # noqa: S108 - the owner and the mode of our directory in it are checked

COLUMNS = 64
"""The maximum number of processes in a shared call table, each with one column.

Further processes see the others' calls, but do not publish their own.
"""

ROWS = 256
MAX_SHARED_MEMBERS = 192
"""The maximum number of members whose call counts are shared between processes.

With more members, two processes rarely choose the same one.
"""

MAX_CALLS_PER_CELL = 255
"""The largest call count that fits into a one-byte cell of the table."""

DEAD_AFTER_MS = 6_000
"""The milliseconds without a renewal after which a claim on a table column or row expires."""

ABANDONED_AFTER_S = 3600
"""The seconds without use after which a table's file is removed.

The next process that creates a table removes it.
"""

_WORD_FORMAT: Literal["Q"] = "Q"
_OWNERS_OFFSET, _RENEWED_OFFSET, _STARTED_OFFSET, _KEYS_OFFSET, _ROWS_RENEWED_OFFSET = (
    0,
    COLUMNS,
    2 * COLUMNS,
    3 * COLUMNS,
    3 * COLUMNS + ROWS,
)
"""The offsets of the arrays in the table's header, counted in 64-bit words."""
_CELLS_BYTE_OFFSET = 8 * (3 * COLUMNS + 2 * ROWS)
_TABLE_BYTES = _CELLS_BYTE_OFFSET + ROWS * COLUMNS


class HostCallTable:
    """A shared-memory table of the running calls from each process on this host to each member.

    Without shared memory, this process sees no other calls. The caller must hold a lock.
    """

    def __init__(self, name: str) -> None:
        """Store the table's name without opening it. Processes that use the same name share a table."""
        self._name = name
        self._owner = secrets.randbits(63) + 1
        self._path: Path | None = None
        self._inode = 0
        self._memory: mmap.mmap | None = None
        self._words = memoryview(b"").cast(_WORD_FORMAT)
        self._column: int | None = None
        self._previous_start_counts: dict[int, int] = {}
        """The other processes' numbers of started calls at the last renewal."""

    def count_other_processes_calls(self, row: int) -> int:
        """Return the number of calls that other processes are running at the member in a row."""
        if (memory := self._memory) is None:
            return 0
        start = _CELLS_BYTE_OFFSET + row * COLUMNS
        cells = memory[start : start + COLUMNS]
        return sum(cells) - (0 if self._column is None else cells[self._column])

    def publish_counts(self, row: int, *, running_calls: int, started_calls: int) -> None:
        """Write this process's running calls at one member, and its total started calls, to the table."""
        if self._memory is not None and (column := self._column) is not None:
            self._memory[_CELLS_BYTE_OFFSET + row * COLUMNS + column] = min(running_calls, MAX_CALLS_PER_CELL)
            self._words[_STARTED_OFFSET + column] = started_calls

    def renew(self, members: Iterable[tuple[str, int]], *, started_calls: int) -> tuple[dict[str, int], int]:
        """Renew this process's claims on its column and on the members' rows, and rewrite its counts.

        Args:
            members: The address of each one, with this process's running calls there.
            started_calls: All calls that this process has started.

        Returns:
            The rows by address, and how many calls the other processes have started since the last renewal.
        """
        if (memory := self._open_table()) is None:
            return {}, 0
        now_ms = int(time.monotonic() * 1000)
        self._claim_column(memory, now_ms)
        rows, cells = {}, bytearray(ROWS)
        for address, running_calls in islice(members, MAX_SHARED_MEMBERS):
            if (row := self._claim_row(address, now_ms)) is not None:
                rows[address], cells[row] = row, min(running_calls, MAX_CALLS_PER_CELL)
        words = self._words
        if self._column is not None:
            memory[_CELLS_BYTE_OFFSET + self._column :: COLUMNS] = cells
            words[_STARTED_OFFSET + self._column] = started_calls
        before = self._previous_start_counts
        owners = ((words[_OWNERS_OFFSET + column], column) for column in range(COLUMNS) if column != self._column)
        self._previous_start_counts = {owner: words[_STARTED_OFFSET + column] for owner, column in owners if owner}
        return rows, sum(
            max(0, count - before.get(owner, count)) for owner, count in self._previous_start_counts.items()
        )

    def close(self) -> None:
        """Free this process's column, and remove the table if no other process uses it.

        The next renewal opens the table again.
        """
        if (memory := self._memory) is None:
            return
        if self._column is not None and self._words[_OWNERS_OFFSET + self._column] == self._owner:
            self._free_column(memory, self._column)
        if self._path is not None and not any(self._words[_OWNERS_OFFSET : _OWNERS_OFFSET + COLUMNS]):
            with suppress(OSError):
                self._path.unlink()
        self._unmap_table()

    def _claim_column(self, memory: mmap.mmap, now_ms: int) -> None:
        words = self._words
        if self._column is not None and words[_OWNERS_OFFSET + self._column] != self._owner:
            self._column = None
        for column in range(COLUMNS):
            if (
                words[_OWNERS_OFFSET + column]
                and column != self._column
                and _is_dead(words[_RENEWED_OFFSET + column], now_ms)
            ):
                self._free_column(memory, column)
        if self._column is None and (free := [each for each in range(COLUMNS) if not words[_OWNERS_OFFSET + each]]):
            # At random, so that processes that start together rarely take the same one.
            self._column = secrets.choice(free)
        if self._column is not None:
            words[_RENEWED_OFFSET + self._column] = now_ms
            words[_OWNERS_OFFSET + self._column] = self._owner

    def _free_column(self, memory: mmap.mmap, column: int) -> None:
        memory[_CELLS_BYTE_OFFSET + column :: COLUMNS] = bytes(ROWS)
        self._words[_OWNERS_OFFSET + column] = 0

    def _claim_row(self, address: str, now_ms: int) -> int | None:
        """Claim and return the table row for a member's address, or return None if no row is free.

        It is the first row after the address's hash that has the address, or else the first free one.
        """
        words, key = self._words, int.from_bytes(blake2b(address.encode(), digest_size=8).digest())
        row = next((each % ROWS for each in range(key, key + ROWS) if words[_KEYS_OFFSET + each % ROWS] == key), None)
        if row is None:
            rows = (each % ROWS for each in range(key, key + ROWS))
            row = next((each for each in rows if _is_dead(words[_ROWS_RENEWED_OFFSET + each], now_ms)), None)
        if row is not None:
            words[_ROWS_RENEWED_OFFSET + row], words[_KEYS_OFFSET + row] = now_ms, key
        return row

    def _open_table(self) -> mmap.mmap | None:
        """Return the mapped table, or None if there is no usable shared memory.

        The table is opened again if its file was removed.
        """
        with suppress(OSError):
            if self._memory is not None and self._path is not None and self._path.stat().st_ino == self._inode:
                os.utime(self._path)
                return self._memory
        self._unmap_table()
        with suppress(OSError):
            self._map_table(_make_directory())
        return self._memory

    def _map_table(self, directory: Path) -> None:
        # The same address is another server in another network namespace.
        name = f"{Path('/proc/self/ns/net').stat().st_ino} {self._name}"
        path = directory / f"calls-1-{blake2b(name.encode(), digest_size=16).hexdigest()}"
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        try:
            if os.fstat(descriptor).st_size < _TABLE_BYTES:
                # A write to a page that a full file system cannot provide would kill the process.
                os.posix_fallocate(descriptor, 0, _TABLE_BYTES)
                _remove_abandoned(directory)
            self._path, self._inode = path, os.fstat(descriptor).st_ino
            self._memory = mmap.mmap(descriptor, _TABLE_BYTES)
            self._words = memoryview(self._memory).cast(_WORD_FORMAT)
        finally:
            os.close(descriptor)

    def _unmap_table(self) -> None:
        memory, self._memory, self._column = self._memory, None, None
        if memory is not None:
            self._words.release()
            memory.close()


def _is_dead(renewed_ms: int, now_ms: int) -> bool:
    return not renewed_ms or abs(now_ms - renewed_ms) > DEAD_AFTER_MS


def _make_directory() -> Path:
    """Create and return this user's private directory for call tables.

    Raises:
        OSError: It cannot be made, or somebody else could change it.
    """
    directory = SHARED_MEMORY_DIRECTORY / f"quaestor-calls-{os.geteuid()}"
    with suppress(FileExistsError):
        directory.mkdir(mode=0o700)
    found = directory.lstat()
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid() or found.st_mode & 0o077:
        raise PermissionError(f"{directory} is not a private directory")
    return directory


def _remove_abandoned(directory: Path) -> None:
    for path in directory.iterdir():
        with suppress(FileNotFoundError):
            if path.stat().st_mtime < time.time() - ABANDONED_AFTER_S:
                path.unlink()
