"""Records when a member wrote its output, so that log lines can be shown and selected by time.

A member's output is copied into its log unchanged, without timestamps. Instead, its supervisor checks the log's size
every second, or every four seconds while the member is quiet. If the log has grown, the supervisor appends the new size
and the time of the last write to the index, a hidden file next to the log. `adapters.output.line_times` looks up
the time of a line in that index.

The times count from the machine's boot, so they stay right when the clock is set. The index identifies its log by
inode, so it still matches after the log was renamed.
"""

from __future__ import annotations

import errno
import os
import struct
import time
from array import array
from contextlib import suppress
from dataclasses import replace
from math import inf
from pathlib import Path

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock, read_boot_id
from quaestor_actors.adapters.output.rotation import LOG_OPEN_FLAGS, build_rotated_path
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass

MAX_CHECK_GAP_S = 10.0
"""After a longer time between two checks, the times of the new lines count as unknown, except that of the last."""
_ENTRY = struct.Struct("=dQ")
"""The seconds since boot, and the log's size at that time."""
_HEADER = struct.Struct("=Qd16s")
_MIN_ENTRIES = 1024
_LOG_BYTES_PER_ENTRY = 512
_MAX_ENTRIES = 16384
"""An index may grow to a thirtieth of its log's size, with a limit of no less than 16 kB and no more than 256 kB."""
_JITTER_STEPS = 1024
CLOCK_JUMP_S = 0.5
"""The shift of the boot time, in seconds, above which the wall clock counts as having been set."""
MIN_ENTRY_GAP_S = 1e-6
"""Keeps the times distinct, because two entries with the same time mark lines whose time is unknown."""


def build_index_path(log: Path) -> Path:
    return log.with_name(f".{log.name}.times")


@dataclass(frozen=True, slots=True)
class Header:
    """Identifies an index's log and boot."""

    inode: int
    boot_time: float
    """The index's times count from this one, in seconds since the epoch."""
    boot_id_prefix: bytes

    def to_bytes(self) -> bytes:
        return _HEADER.pack(self.inode, self.boot_time, self.boot_id_prefix)


@dataclass(slots=True)
class Index:
    """The sizes that a log had at certain times, which tell when lines were written.

    A line gets the time of the first entry whose size reaches the line's end.

    The first entry has the size 0 and a time before all lines, or minus infinity if it is unknown when the log began.
    Two entries with the same time mark lines that were written while no supervisor checked the log. These lines were
    written at that time or earlier.
    """

    times: array[float]
    """The time of each entry in seconds since the boot. The times never decrease."""
    sizes: array[int]

    def to_bytes(self) -> bytes:
        data = bytearray(len(self.times) * _ENTRY.size)
        memoryview(data).cast("d")[0::2] = memoryview(self.times)
        memoryview(data).cast("Q")[1::2] = memoryview(self.sizes)
        return bytes(data)

    def thin(self, now: float, max_entries: int) -> Index:
        """Return a copy with at most `max_entries` entries. Older lines get less exact times."""
        share = 2 / max_entries
        while len(kept := self._choose_kept(now, share)) > max_entries and share < 1:
            share *= 1.3
        kept = kept[-max_entries:]
        return Index(array("d", [self.times[each] for each in kept]), array("Q", [self.sizes[each] for each in kept]))

    def _choose_kept(self, now: float, share: float) -> list[int]:
        """Return the places of the entries that keep each line's time right to within `share` of its age."""
        times, last = self.times, len(self.times) - 1
        kept, following, is_pair = [last], times[last], False
        for place in range(last - 1, 0, -1):
            at, before = times[place], times[place - 1]
            # Neither an entry of a pair is left out, nor the entry before it.
            was_pair, is_pair = is_pair, at == times[place + 1]
            if following - before > share * (now - at) or is_pair or was_pair or at == before:
                kept.append(place)
                following = at
        kept.append(0)
        return kept[::-1]


def read_header(index_file: Path) -> Header | None:
    try:
        with paths.open_regular_file(index_file) as file:
            return _parse_header(file.read(_HEADER.size))
    except OSError:
        return None


def read_index(index_file: Path) -> tuple[Header, Index] | None:
    try:
        data = paths.read_regular_file(index_file)
    except OSError:
        return None
    source, count = _parse_header(data), (len(data) - _HEADER.size) // _ENTRY.size
    if source is None or count == 0:
        return None
    body = data[_HEADER.size : _HEADER.size + count * _ENTRY.size]
    times, sizes = array("d", body)[0::2], array("Q", body)[1::2]
    while len(sizes) > 1 and sizes[-1] == 0:
        # The machine lost its power before the disk had these entries.
        del times[-1], sizes[-1]
    return source, Index(times, sizes)


def _read_last_entry(index_file: Path) -> tuple[Header, int, tuple[float, int]] | None:
    """Return an index file's header, number of entries and last entry, or None if it has no entries.

    The other entries are not read, because a supervisor may have to do this for a thousand adopted members at once.
    """
    try:
        with paths.open_regular_file(index_file) as file:
            source = _parse_header(file.read(_HEADER.size))
            count = (os.fstat(file.fileno()).st_size - _HEADER.size) // _ENTRY.size
            if source is None or count <= 0:
                return None
            file.seek(_HEADER.size + (count - 1) * _ENTRY.size)
            return source, count, _ENTRY.unpack(file.read(_ENTRY.size))
    except OSError:
        return None


def _parse_header(data: bytes) -> Header | None:
    return Header(*_HEADER.unpack_from(data)) if len(data) >= _HEADER.size else None


def read_boot_id_prefix() -> bytes:
    return read_boot_id()[:16].encode()


class WriteTimeRecorder:
    """Records the write times of one log, or continues the index of a previous supervisor."""

    def __init__(self, log: Path, found: os.stat_result | None = None) -> None:
        """`found` is the log's status when the member was started; by default the current one."""
        self._log = log
        self._path = build_index_path(log)
        self._header = Header(inode=0, boot_time=0.0, boot_id_prefix=b"")
        self._count = 0
        self._last = (-inf, 0)
        self._found = found or _stat_or_none(log)
        """None once it is in the index, and if the log did not exist."""
        self._complete_until = inf
        """Up to this time since boot, the index has every write. Infinity while none has been missed."""
        self.is_failing = False
        if self._found is not None and self._found.st_size == 0:
            # This tells readers that no supervisor has missed the first lines.
            with suppress(UnresponsiveError):
                bounded.write_with_timeout(log, self.record_write, self._found)

    def record_write(self, log: os.stat_result) -> None:
        try:
            self._record(log)
        except OSError:
            # A full disk is reported elsewhere.
            if not self.is_failing:
                self.is_failing, self._complete_until = True, read_boot_clock()
        else:
            self.is_failing, self._complete_until = False, inf

    def _record(self, log: os.stat_result) -> None:
        if self._found is not None:
            self._resume(log)
        try:
            self._append(log)
        except FileNotFoundError:
            # A user has removed the index.
            self._last, self._complete_until = (-inf, 0), -inf
            self._start_index(log.st_ino, is_known=False)
            self._append(log)

    def _resume(self, log: os.stat_result) -> None:
        """Continue a previous supervisor's index, and record what was written before this recorder began."""
        if (source := read_header(self._path)) is not None and source.boot_id_prefix != read_boot_id_prefix():
            self._rebase()
        if (end := _read_last_entry(self._path)) is not None:
            self._header, self._count, self._last = end
        found, self._found = self._found, None
        self._complete_until = -inf
        if found is not None and found.st_ino == log.st_ino:
            # The recorder of the previous process may have checked the log since this one started.
            if not found.st_size < self._last[1] <= log.st_size:
                self._append(found)
            self._complete_until = inf

    def _rebase(self) -> None:
        """Rewrite the index of an earlier boot so that its times count from the current boot."""
        if (content := read_index(self._path)) is not None:
            previous, entries = content
            self._header = Header(
                inode=previous.inode, boot_time=time.time() - read_boot_clock(), boot_id_prefix=read_boot_id_prefix()
            )
            earlier = previous.boot_time - self._header.boot_time
            self._rewrite(Index(array("d", [each + earlier for each in entries.times]), entries.sizes))

    def _append(self, log: os.stat_result) -> None:
        is_same = log.st_ino == self._header.inode
        if not is_same or log.st_size < self._last[1]:
            # If a predecessor was killed during a rotation, the log has got all its lines since the last entry.
            since = self._last[0] if is_same else -inf
            self._start_index(log.st_ino, is_known=self._complete_until == inf or log.st_size == 0, since=since)
        if log.st_size == self._last[1]:
            return
        now = read_boot_clock()
        booted = time.time() - now
        if abs(booted - self._header.boot_time) > CLOCK_JUMP_S:
            self._header = replace(self._header, boot_time=booted)
            self._write_at(self._header.to_bytes(), 0)
        entries = self._build_entries(log, now)
        self._write_at(
            b"".join([_ENTRY.pack(*entry) for entry in entries]),
            _HEADER.size + self._count * _ENTRY.size,
        )
        self._count += len(entries)
        self._last = entries[-1]
        max_entries = min(max(_MIN_ENTRIES, log.st_size // _LOG_BYTES_PER_ENTRY), _MAX_ENTRIES)
        # The indexes of a thousand members must not be thinned in the same second.
        if self._count > max_entries - max_entries * (log.st_ino % _JITTER_STEPS) // (4 * _JITTER_STEPS):
            self._shrink(now, max_entries * 5 // 8)

    def _build_entries(self, log: os.stat_result, now: float) -> list[tuple[float, int]]:
        before = self._last[0]
        at = log.st_mtime - self._header.boot_time
        if self._complete_until == inf and not now - MAX_CHECK_GAP_S <= at <= now:
            # A file server has another clock, or the clock was set in this second.
            at = now
        at = max(min(at, now), before + MIN_ENTRY_GAP_S)
        last = (at, log.st_size)
        return [(at, log.st_size - 1), last] if at - max(before, self._complete_until) > MAX_CHECK_GAP_S else [last]

    def _start_index(self, inode: int, *, is_known: bool, since: float = -inf) -> None:
        """Start the index of a log that is new or was emptied.

        `is_known` says that it was empty a moment ago. Otherwise it was empty at `since`, or later.
        """
        rotated = _stat_or_none(build_rotated_path(self._log, 1)) if self._last[1] else None
        if rotated is not None and self._was_log(rotated):
            self._rotate_index(rotated)
        now = read_boot_clock()
        self._header = Header(inode=inode, boot_time=time.time() - now, boot_id_prefix=read_boot_id_prefix())
        # The log may have got its first lines since the last check.
        self._last = (now - MAX_CHECK_GAP_S / 2 if is_known else since, 0)
        self._count = 1
        write_atomically(self._path, self._header.to_bytes() + _ENTRY.pack(*self._last))

    def _was_log(self, rotated: os.stat_result) -> bool:
        """Return whether a rotated file is the renamed log, or a copy of the log's previous content."""
        at, size = self._last
        is_copy = rotated.st_size >= size and rotated.st_mtime >= at + self._header.boot_time - 1
        return is_copy or rotated.st_ino == self._header.inode

    def _rotate_index(self, rotated: os.stat_result) -> None:
        self._write_at(replace(self._header, inode=rotated.st_ino).to_bytes(), 0)
        number = 1
        while build_rotated_path(self._log, number + 1).exists():
            number += 1
        for each in range(number, 0, -1):
            newer = self._path if each == 1 else build_index_path(build_rotated_path(self._log, each - 1))
            if newer.exists():
                newer.replace(build_index_path(build_rotated_path(self._log, each)))
        while (older := build_index_path(build_rotated_path(self._log, number := number + 1))).exists():
            older.unlink()

    def _shrink(self, now: float, max_entries: int) -> None:
        if (content := read_index(self._path)) is not None:
            self._rewrite(content[1].thin(now, max_entries))

    def _rewrite(self, entries: Index) -> None:
        write_atomically(self._path, self._header.to_bytes() + entries.to_bytes())
        self._count = len(entries.times)

    def _write_at(self, data: bytes, offset: int) -> None:
        file = os.open(self._path, LOG_OPEN_FLAGS)
        try:
            if os.pwrite(file, data, offset) < len(data):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        finally:
            os.close(file)


def _stat_or_none(path: Path) -> os.stat_result | None:
    try:
        return paths.stat(path)
    except OSError:
        return None
