"""Lets the client processes on this host see each other's running calls, through shared memory.

A process that saw only its own calls would choose a member that another process keeps busy. So the processes of one
user share a small table of call counts for each service, with a row for each member and a column for each process.

The table has no locks, so no process waits for another. Each process writes only its own column. Every few seconds it
renews its reservation of that column and of the rows, and rewrites its counts. That repairs any damage from a race, and
clears the columns of dead processes.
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

PROCESS_COLUMN_COUNT = 64
"""The maximum number of processes in a shared call table, each with one column.

Further processes see the others' calls, but do not publish their own.
"""

MEMBER_ROW_COUNT = 256
MAX_MEMBERS_PER_TABLE = 192
"""The maximum number of members whose call counts are shared between processes.

Sharing matters little for larger services, where two processes rarely choose the same member.
"""

MAX_CALLS_PER_CELL = 255
"""The largest call count that fits into a one-byte cell of the table."""

ROW_AND_COLUMN_EXPIRY_MS = 6_000
"""The milliseconds after which a column or row of the table becomes free if no process renews it."""

UNUSED_TABLE_EXPIRY_S = 3600
"""The seconds without use after which a table's file is removed.

The next process that creates a table removes it.
"""

_UINT64_FORMAT: Literal["Q"] = "Q"
(
    _COLUMN_OWNER_IDS_OFFSET,
    _COLUMN_RENEWAL_TIMES_OFFSET,
    _STARTED_CALL_COUNTS_OFFSET,
    _ROW_ADDRESS_HASHES_OFFSET,
    _ROW_RENEWAL_TIMES_OFFSET,
) = (
    0,
    PROCESS_COLUMN_COUNT,
    2 * PROCESS_COLUMN_COUNT,
    3 * PROCESS_COLUMN_COUNT,
    3 * PROCESS_COLUMN_COUNT + MEMBER_ROW_COUNT,
)
"""The offsets of the arrays in the table's header, counted in 64-bit words."""
_CALL_COUNTS_BYTE_OFFSET = 8 * (3 * PROCESS_COLUMN_COUNT + 2 * MEMBER_ROW_COUNT)
_TABLE_BYTES = _CALL_COUNTS_BYTE_OFFSET + MEMBER_ROW_COUNT * PROCESS_COLUMN_COUNT


class HostCallTable:
    """A shared-memory table of the running calls from each process on this host to each member.

    Without shared memory, this process sees no other calls. The caller must hold a lock.
    """

    def __init__(self, name: str) -> None:
        """Store the table's name without opening it. Processes that use the same name share a table."""
        self._table_name = name
        self._own_column_owner_id = secrets.randbits(63) + 1
        self._path: Path | None = None
        self._inode = 0
        self._shared_memory: mmap.mmap | None = None
        self._uint64_view = memoryview(b"").cast(_UINT64_FORMAT)
        self._own_column: int | None = None
        self._last_call_totals_by_process: dict[int, int] | None = None
        """The total number of calls that each other process had started when `renew` last ran."""

    def count_other_processes_calls(self, row: int) -> int:
        """Return the number of running calls from this host's other processes to the member that has `row`."""
        if (memory := self._shared_memory) is None:
            return 0
        start = _CALL_COUNTS_BYTE_OFFSET + row * PROCESS_COLUMN_COUNT
        cells = memory[start : start + PROCESS_COLUMN_COUNT]
        return sum(cells) - (0 if self._own_column is None else cells[self._own_column])

    def publish_counts(self, row: int, *, running_calls: int, started_calls: int) -> None:
        """Write this process's running calls at one member, and its total started calls, to the table."""
        if self._shared_memory is not None and (column := self._own_column) is not None:
            self._shared_memory[_CALL_COUNTS_BYTE_OFFSET + row * PROCESS_COLUMN_COUNT + column] = min(
                running_calls, MAX_CALLS_PER_CELL
            )
            self._uint64_view[_STARTED_CALL_COUNTS_OFFSET + column] = started_calls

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
        rows, cells = {}, bytearray(MEMBER_ROW_COUNT)
        for address, running_calls in islice(members, MAX_MEMBERS_PER_TABLE):
            if (row := self._claim_row(address, now_ms)) is not None:
                rows[address], cells[row] = row, min(running_calls, MAX_CALLS_PER_CELL)
        words = self._uint64_view
        if self._own_column is not None:
            memory[_CALL_COUNTS_BYTE_OFFSET + self._own_column :: PROCESS_COLUMN_COUNT] = cells
            words[_STARTED_CALL_COUNTS_OFFSET + self._own_column] = started_calls
        before = self._last_call_totals_by_process
        owners = (
            (words[_COLUMN_OWNER_IDS_OFFSET + column], column)
            for column in range(PROCESS_COLUMN_COUNT)
            if column != self._own_column
        )
        self._last_call_totals_by_process = {
            owner: words[_STARTED_CALL_COUNTS_OFFSET + column] for owner, column in owners if owner
        }
        totals = self._last_call_totals_by_process.items()
        return rows, 0 if before is None else sum(max(0, count - before.get(owner, 0)) for owner, count in totals)

    def close(self) -> None:
        """Free this process's column, and delete the table's file if no other process uses it.

        A later call of `renew` opens the table again.
        """
        if (memory := self._shared_memory) is None:
            return
        if (
            self._own_column is not None
            and self._uint64_view[_COLUMN_OWNER_IDS_OFFSET + self._own_column] == self._own_column_owner_id
        ):
            self._free_column(memory, self._own_column)
        if self._path is not None and not any(
            self._uint64_view[_COLUMN_OWNER_IDS_OFFSET : _COLUMN_OWNER_IDS_OFFSET + PROCESS_COLUMN_COUNT]
        ):
            with suppress(OSError):
                self._path.unlink()
        self._unmap_table()

    def _claim_column(self, memory: mmap.mmap, now_ms: int) -> None:
        words = self._uint64_view
        if (
            self._own_column is not None
            and words[_COLUMN_OWNER_IDS_OFFSET + self._own_column] != self._own_column_owner_id
        ):
            self._own_column = None
        for column in range(PROCESS_COLUMN_COUNT):
            if (
                words[_COLUMN_OWNER_IDS_OFFSET + column]
                and column != self._own_column
                and _is_claim_expired(words[_COLUMN_RENEWAL_TIMES_OFFSET + column], now_ms)
            ):
                self._free_column(memory, column)
        if self._own_column is None and (
            free := [each for each in range(PROCESS_COLUMN_COUNT) if not words[_COLUMN_OWNER_IDS_OFFSET + each]]
        ):
            # At random, so that processes that start together rarely take the same one.
            self._own_column = secrets.choice(free)
        if self._own_column is not None:
            words[_COLUMN_RENEWAL_TIMES_OFFSET + self._own_column] = now_ms
            words[_COLUMN_OWNER_IDS_OFFSET + self._own_column] = self._own_column_owner_id

    def _free_column(self, memory: mmap.mmap, column: int) -> None:
        memory[_CALL_COUNTS_BYTE_OFFSET + column :: PROCESS_COLUMN_COUNT] = bytes(MEMBER_ROW_COUNT)
        self._uint64_view[_COLUMN_OWNER_IDS_OFFSET + column] = 0

    def _claim_row(self, address: str, now_ms: int) -> int | None:
        """Reserve and return the table row for a member's address, or return None if no row is free.

        If the address already has a row, that row is reused. Otherwise it gets the first free row, counting from the
        position of its hash.
        """
        words, key = self._uint64_view, int.from_bytes(blake2b(address.encode(), digest_size=8).digest())
        row = next(
            (
                each % MEMBER_ROW_COUNT
                for each in range(key, key + MEMBER_ROW_COUNT)
                if words[_ROW_ADDRESS_HASHES_OFFSET + each % MEMBER_ROW_COUNT] == key
            ),
            None,
        )
        if row is None:
            rows = (each % MEMBER_ROW_COUNT for each in range(key, key + MEMBER_ROW_COUNT))
            row = next(
                (each for each in rows if _is_claim_expired(words[_ROW_RENEWAL_TIMES_OFFSET + each], now_ms)), None
            )
        if row is not None:
            words[_ROW_RENEWAL_TIMES_OFFSET + row], words[_ROW_ADDRESS_HASHES_OFFSET + row] = now_ms, key
        return row

    def _open_table(self) -> mmap.mmap | None:
        """Return the mapped table, or None if there is no usable shared memory.

        The table is opened again if its file was removed.
        """
        with suppress(OSError):
            if self._shared_memory is not None and self._path is not None and self._path.stat().st_ino == self._inode:
                os.utime(self._path)
                return self._shared_memory
        self._unmap_table()
        with suppress(OSError):
            self._map_table(_make_table_directory())
        return self._shared_memory

    def _map_table(self, directory: Path) -> None:
        # The same address is another server in another network namespace.
        name = f"{Path('/proc/self/ns/net').stat().st_ino} {self._table_name}"
        path = directory / f"calls-1-{blake2b(name.encode(), digest_size=16).hexdigest()}"
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        try:
            if os.fstat(descriptor).st_size < _TABLE_BYTES:
                # A write to a page that a full file system cannot provide would kill the process.
                os.posix_fallocate(descriptor, 0, _TABLE_BYTES)
                _remove_abandoned_tables(directory)
            self._path, self._inode = path, os.fstat(descriptor).st_ino
            self._shared_memory = mmap.mmap(descriptor, _TABLE_BYTES)
            self._uint64_view = memoryview(self._shared_memory).cast(_UINT64_FORMAT)
        finally:
            os.close(descriptor)

    def _unmap_table(self) -> None:
        memory, self._shared_memory, self._own_column = self._shared_memory, None, None
        if memory is not None:
            self._uint64_view.release()
            memory.close()


def _is_claim_expired(renewed_ms: int, now_ms: int) -> bool:
    return not renewed_ms or abs(now_ms - renewed_ms) > ROW_AND_COLUMN_EXPIRY_MS


def _make_table_directory() -> Path:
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


def _remove_abandoned_tables(directory: Path) -> None:
    for path in directory.iterdir():
        with suppress(FileNotFoundError):
            if path.stat().st_mtime < time.time() - UNUSED_TABLE_EXPIRY_S:
                path.unlink()
