"""Counters in a file that one process writes and others read. The writer has the file mapped into its memory.

Counting needs no message, no lock, and one system call a second, so it is cheap enough for thousands of times a second.
The file outlives the process, and the next one continues counting: counters never go back while the cluster runs. If
the file was removed, or the disk was full, the process writes it again with all that it has counted.
"""

from __future__ import annotations

import logging
import mmap
import os
import struct
import time
from array import array
from collections.abc import Sequence
from pathlib import Path

from quaestor_actors.core.metrics.counter_files import (
    COUNTER_FILE_SUFFIX,
    LatencyHistogramLayout,
    name_probe_file,
    name_restart_file,
)

_COUNTER = struct.Struct("d")
_CHECK_INTERVAL_S = 1.0

log = logging.getLogger(__name__)


class MetricCounterFile:
    """Indexes and values begin at 0. Only one process may write the counters, with one thread at a time."""

    def __init__(self, path: Path | None) -> None:
        """Keep the values that the file has. Without a usable file, the counters exist in this process alone."""
        self._path = path
        self._inode: int | None = None
        """None if there is no usable file."""
        self._has_failed = False
        self._next_check_at = time.monotonic() + _CHECK_INTERVAL_S
        self._memory = self._map_file(mmap.PAGESIZE)

    @property
    def has_file(self) -> bool:
        return self._inode is not None

    def add(self, index: int, amount: float = 1.0) -> None:
        if time.monotonic() >= self._next_check_at:
            self.restore_file()
        at = index * _COUNTER.size
        if at >= len(self._memory):
            self._grow(at)
        _COUNTER.pack_into(self._memory, at, _COUNTER.unpack_from(self._memory, at)[0] + amount)

    def read(self, index: int, count: int) -> Sequence[float]:
        """Return the counters from an index on. Those beyond the end of the file are missing."""
        return array("d", self._memory[index * _COUNTER.size : (index + count) * _COUNTER.size])

    def write(self, index: int, values: Sequence[float]) -> None:
        at, content = index * _COUNTER.size, array("d", values).tobytes()
        if at + len(content) > len(self._memory):
            self._grow(at + len(content))
        self._memory[at : at + len(content)] = content

    def add_duration(self, buckets: LatencyHistogramLayout, duration_s: float, *, base: int = 0) -> None:
        """Count a duration in a histogram. `base` is the index of the histogram's first counter in this file."""
        # Without calls of `add`: the balancer does this for each answer.
        if time.monotonic() >= self._next_check_at:
            self.restore_file()
        layout = _COUNTER
        bucket_at = (base + buckets.find_bucket_index(duration_s)) * layout.size
        sum_at = (base + buckets.sum_index) * layout.size
        if sum_at >= len(self._memory):
            self._grow(sum_at)
        memory = self._memory
        layout.pack_into(memory, bucket_at, layout.unpack_from(memory, bucket_at)[0] + 1)
        layout.pack_into(memory, sum_at, layout.unpack_from(memory, sum_at)[0] + duration_s)

    def restore_file(self) -> None:
        """Write the file again if it was removed. A process that seldom counts has to call this now and then."""
        self._next_check_at = time.monotonic() + _CHECK_INTERVAL_S
        if self._path is not None and (self._inode is None or _read_inode(self._path) != self._inode):
            self._reopen(len(self._memory))

    def close(self) -> None:
        """Unmap the file, which also closes the descriptor that the mapping holds."""
        self._path = None
        self._memory.close()

    def _grow(self, at: int) -> None:
        self._reopen((at // mmap.PAGESIZE + 1) * mmap.PAGESIZE)

    def _reopen(self, size: int) -> None:
        before = bytes(self._memory)
        self._memory.close()
        self._memory = self._map_file(size)
        self._memory[: len(before)] = before

    def _map_file(self, size: int) -> mmap.mmap:
        self._inode = None
        if self._path is None:
            return mmap.mmap(-1, size)
        try:
            descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        except OSError as error:
            return self._use_memory(error, size)
        try:
            size = max(size, os.fstat(descriptor).st_size // mmap.PAGESIZE * mmap.PAGESIZE)
            # Reserve the space: on a full disk, writing to a mapped page would kill this process.
            os.posix_fallocate(descriptor, 0, size)
            pages = mmap.mmap(descriptor, size)
            self._inode = os.fstat(descriptor).st_ino
        except OSError as error:
            return self._use_memory(error, size)
        finally:
            os.close(descriptor)
        self._has_failed = False
        return pages

    def _use_memory(self, error: OSError, size: int) -> mmap.mmap:
        if not self._has_failed:
            log.error("the counters in %s are missing from the metrics: %s", self._path, error.strerror or error)
        self._has_failed = True
        return mmap.mmap(-1, size)


def _read_inode(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except OSError:
        return None


def read_counters(path: Path) -> tuple[float, ...]:
    """A counter beyond the end of the result is 0, as are all if the file does not exist."""
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return ()
    whole = len(content) // _COUNTER.size * _COUNTER.size
    return tuple(number for (number,) in _COUNTER.iter_unpack(content[:whole]))


def remove_agent_counters(directory: Path, agent: str) -> None:
    for name in (name_restart_file(agent), name_probe_file(agent)):
        try:
            (directory / name).unlink(missing_ok=True)
        except OSError as error:
            log.warning("cannot remove %s: %s", directory / name, error.strerror or error)


def remove_counter_files(directory: Path) -> None:
    """Remove the counters of an earlier run of the cluster."""
    for path in directory.glob(f"*{COUNTER_FILE_SUFFIX}"):
        path.unlink(missing_ok=True)
