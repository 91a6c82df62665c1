"""Counts the calls of all client processes on this host, and tells whether those are all that a service gets.

A process that saw only its own calls would choose a member that another process keeps busy. So the processes of one
user share a small table of call counts for each service, with a row for each member and a column for each process.

The table has no locks, so no process waits for another. Each process writes only its own column. Every few seconds it
renews its reservation of that column and of the rows, and rewrites its counts. That repairs any damage from a race, and
clears the columns of dead processes.
"""

from __future__ import annotations

import math
import mmap
import os
import secrets
import stat
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from pathlib import Path

from quaestor_actors.core.balancing.timing import MAX_LONG_POLL_S
from quaestor_actors.rpc.service_discovery_pb2 import MemberMsg

SHARED_MEMORY_DIRECTORY = Path("/dev/shm")  # noqa: S108 - the owner and the mode of our directory in it are checked

COLUMNS = 64
"""Further processes see the others' calls, but do not publish their own."""
ROWS = 256
MAX_MEMBERS = 192
"""Sharing matters little for larger services, where two processes rarely choose the same member."""
MAX_CALLS_PER_CELL = 255
TABLE_EXPIRY_S = 3600
"""The next process that creates a table removes those that were unused for so long."""

OTHER_HOSTS_MEMORY_S = 60.0
"""For so long, a call that this host has not sent shows that there are other clients."""
MIN_COMPARISON_PERIOD_S = 0.5
"""It is longer than a report lags."""

# Where the arrays of the header begin, in 64-bit words.
_OWNERS = 0
_COLUMN_RENEWALS = _OWNERS + COLUMNS
_STARTED = _COLUMN_RENEWALS + COLUMNS
_ADDRESS_HASHES = _STARTED + COLUMNS
_ROW_RENEWALS = _ADDRESS_HASHES + ROWS
# Where the cells begin, in bytes. Each has one byte.
_CELLS = 8 * (_ROW_RENEWALS + ROWS)
_TABLE_BYTES = _CELLS + ROWS * COLUMNS


class HostCallTable:
    """The running calls from each process that uses this name to each member. The caller holds a lock.

    Without shared memory, this process sees no other calls.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._owner = secrets.randbits(63) + 1
        self._path: Path | None = None
        self._inode = 0
        self._memory: mmap.mmap | None = None
        self._words = memoryview(b"").cast("Q")
        self._column: int | None = None
        self._others_started: dict[int, int] | None = None
        """All calls that each other process had started at the last renewal."""

    def count_others(self, row: int) -> int:
        """Return the running calls from this host's other processes to one member."""
        if (memory := self._memory) is None:
            return 0
        start = _CELLS + row * COLUMNS
        cells = memory[start : start + COLUMNS]
        return sum(cells) - (0 if self._column is None else cells[self._column])

    def publish(self, row: int, *, running: int, started: int) -> None:
        """Write this process's running calls at one member, and those that it has ever started at any."""
        if self._memory is not None and (column := self._column) is not None:
            self._memory[_CELLS + row * COLUMNS + column] = min(running, MAX_CALLS_PER_CELL)
            self._words[_STARTED + column] = started

    def renew(self, members: Iterable[tuple[str, int]], *, started: int) -> tuple[dict[str, int], int]:
        """Claim a column and the members' rows again, and publish the running calls that come with each address.

        Return the rows by address, and how many calls the other processes have started since the last renewal.
        """
        if (memory := self._open()) is None:
            return {}, 0
        now_ms = int(time.monotonic() * 1000)
        self._claim_column(memory, now_ms)
        rows, cells = {}, bytearray(ROWS)
        for address, running in islice(members, MAX_MEMBERS):
            if (row := self._claim_row(address, now_ms)) is not None:
                rows[address], cells[row] = row, min(running, MAX_CALLS_PER_CELL)
        words = self._words
        if self._column is not None:
            memory[_CELLS + self._column :: COLUMNS] = cells
            words[_STARTED + self._column] = started
        before = self._others_started
        owners = ((words[_OWNERS + column], column) for column in range(COLUMNS) if column != self._column)
        self._others_started = {owner: words[_STARTED + column] for owner, column in owners if owner}
        totals = self._others_started.items()
        return rows, 0 if before is None else sum(max(0, count - before.get(owner, 0)) for owner, count in totals)

    def close(self) -> None:
        """Free this process's column, and delete the file if no other process uses it. `renew` opens it again."""
        if (memory := self._memory) is None:
            return
        if self._column is not None and self._words[_OWNERS + self._column] == self._owner:
            self._free_column(memory, self._column)
        if self._path is not None and not any(self._words[_OWNERS : _OWNERS + COLUMNS]):
            with suppress(OSError):
                self._path.unlink()
        self._unmap()

    def _claim_column(self, memory: mmap.mmap, now_ms: int) -> None:
        words = self._words
        if self._column is not None and words[_OWNERS + self._column] != self._owner:
            self._column = None
        for each in range(COLUMNS):
            if words[_OWNERS + each] and each != self._column and _has_expired(words[_COLUMN_RENEWALS + each], now_ms):
                self._free_column(memory, each)
        if self._column is None and (free := [each for each in range(COLUMNS) if not words[_OWNERS + each]]):
            # At random, so that processes that start together rarely take the same one.
            self._column = secrets.choice(free)
        if self._column is not None:
            words[_COLUMN_RENEWALS + self._column] = now_ms
            words[_OWNERS + self._column] = self._owner

    def _free_column(self, memory: mmap.mmap, column: int) -> None:
        memory[_CELLS + column :: COLUMNS] = bytes(ROWS)
        self._words[_OWNERS + column] = 0

    def _claim_row(self, address: str, now_ms: int) -> int | None:
        """Return the row that an address has, or else the first free one from the position of its hash."""
        words, key = self._words, int.from_bytes(blake2b(address.encode(), digest_size=8).digest())
        order = range(key, key + ROWS)
        row = next((each % ROWS for each in order if words[_ADDRESS_HASHES + each % ROWS] == key), None)
        if row is None:
            row = next(
                (each % ROWS for each in order if _has_expired(words[_ROW_RENEWALS + each % ROWS], now_ms)), None
            )
        if row is not None:
            words[_ROW_RENEWALS + row], words[_ADDRESS_HASHES + row] = now_ms, key
        return row

    def _open(self) -> mmap.mmap | None:
        """Return the table, which is mapped anew if its file was removed. None: there is no usable shared memory."""
        with suppress(OSError):
            if self._memory is not None and self._path is not None and self._path.stat().st_ino == self._inode:
                os.utime(self._path)
                return self._memory
        self._unmap()
        with suppress(OSError):
            self._map(_make_private_directory())
        return self._memory

    def _map(self, directory: Path) -> None:
        # The same address is another server in another network namespace.
        name = f"{Path('/proc/self/ns/net').stat().st_ino} {self._name}"
        path = directory / f"calls-1-{blake2b(name.encode(), digest_size=16).hexdigest()}"
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        try:
            if os.fstat(descriptor).st_size < _TABLE_BYTES:
                # A write to a page that a full file system cannot provide would kill the process.
                os.posix_fallocate(descriptor, 0, _TABLE_BYTES)
                _remove_abandoned_tables(directory)
            self._path, self._inode = path, os.fstat(descriptor).st_ino
            self._memory = mmap.mmap(descriptor, _TABLE_BYTES)
            self._words = memoryview(self._memory).cast("Q")
        finally:
            os.close(descriptor)

    def _unmap(self) -> None:
        memory, self._memory, self._column = self._memory, None, None
        if memory is not None:
            self._words.release()
            memory.close()


def _has_expired(renewed_ms: int, now_ms: int) -> bool:
    """A process renews its claims at each poll, at the latest."""
    return not renewed_ms or abs(now_ms - renewed_ms) > 2 * MAX_LONG_POLL_S * 1000


def _make_private_directory() -> Path:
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
            if path.stat().st_mtime < time.time() - TABLE_EXPIRY_S:
                path.unlink()


class OtherClients:
    """The evidence that a service has clients whose calls this host cannot count. Times are monotonic seconds.

    It compares the calls that the members report with those that the host has sent. The running calls alone cannot
    tell, because a report also has this host's calls that have ended since.
    """

    def __init__(self) -> None:
        self.exist_until = -math.inf
        self.host_calls = 0
        """The calls that this host has started since the last comparison. The owner adds to it."""
        self.host_calls_per_s = 0.0
        self._compared_at = -math.inf
        self._started: dict[tuple[str, int], int] = {}
        self._unreported = 0
        """The earlier calls of this host that the members' next reports may count."""
        self._host_running: int | None = None

    def compare(self, members: Sequence[MemberMsg], *, host_running: int, now: float) -> None:
        """Take the members of a balancer's answer, and the calls that this host has running there."""
        if now < self._compared_at + MIN_COMPARISON_PERIOD_S:
            return
        before, self._started = self._started, {(each.host_name, each.port): each.started for each in members}
        sent = self._unreported + self.host_calls
        unreported = sent - sum(max(0, count - before.get(at, count)) for at, count in self._started.items())
        may_run = sent + (host_running if self._host_running is None else self._host_running)
        is_countable = all(each.HasField("started") and not each.HasField("load_rate") for each in members)
        if not is_countable or unreported < 0 or sum(each.running for each in members) > may_run:
            self.exist_until = now + OTHER_HOSTS_MEMORY_S
        self.host_calls_per_s = self.host_calls / (now - self._compared_at)
        self._unreported = max(0, min(unreported, self.host_calls))
        self._compared_at, self._host_running, self.host_calls = now, host_running, 0
