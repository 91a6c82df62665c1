"""Records when a member wrote its output, so that log lines can be shown and selected by time.

A member's output is copied into its log unchanged, without timestamps. Instead, its supervisor checks the log's size
every second, or every four seconds while the member is quiet. If the log has grown, the supervisor appends the new size
and the time of the last write to the offset index, a hidden file next to the log. `adapters.output.line_times` looks up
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

MAX_TIME_BETWEEN_LOG_CHECKS_S = 10.0
"""The longest normal time between two checks of a log's size, in seconds.

If more time has passed, the write times of the new lines count as unknown, except that of the last line.
"""
_INDEX_ENTRY_LAYOUT = struct.Struct("=dQ")
"""The binary layout of an index entry: the seconds since boot, and the log's size at that time."""
_INDEX_HEADER_LAYOUT = struct.Struct("=Qd16s")
"""The binary layout of the index header: the log's inode, the boot time and a prefix of the boot id.

The boot time is in seconds since the epoch.
"""
_MIN_INDEX_CAPACITY = 1024
_LOG_BYTES_PER_INDEX_ENTRY = 512
_MAX_INDEX_CAPACITY = 16384
"""The maximum number of entries in the index of write times, however large its log is.

An index may grow to a thirtieth of its log's size, with a limit of no less than 16 kB and no more than 256 kB.
"""
_INDEX_SIZE_LIMIT_JITTER_STEPS = 1024
CLOCK_JUMP_THRESHOLD_S = 0.5
"""The shift of the boot time, in seconds, above which the wall clock counts as having been set."""
MIN_INDEX_ENTRY_GAP_S = 1e-6
"""The seconds by which a new index entry is at least later than the previous one.

This keeps the times distinct, because two entries with the same time are the marker for lines whose write time is
unknown.
"""


def build_index_path(log: Path) -> Path:
    """Return the path of the hidden file that indexes the write times of a log or a rotated log."""
    return log.with_name(f".{log.name}.times")


@dataclass(frozen=True, slots=True)
class WriteTimeIndexHeader:
    """The header of an index of write times, which identifies the log and the boot."""

    inode: int
    """The inode of the log."""
    boot_time: float
    """The boot time to which the index's times are relative, in seconds since the epoch."""
    boot_id_prefix: bytes

    def to_bytes(self) -> bytes:
        """Return the header as it is stored in the file."""
        return _INDEX_HEADER_LAYOUT.pack(self.inode, self.boot_time, self.boot_id_prefix)


@dataclass(slots=True)
class WriteTimeIndex:
    """An index of the sizes that a log had at certain times, which tells when lines were written.

    A line gets the time of the first entry whose size reaches the line's end.

    The first entry has the size 0 and a time before all lines, or minus infinity if it is unknown when the log began.
    Two entries with the same time mark lines that were written while no supervisor checked the log. These lines were
    written at that time or earlier.
    """

    times: array[float]
    """The time of each entry in seconds since the boot. The times never decrease."""
    sizes: array[int]

    def to_bytes(self) -> bytes:
        """Return the entries as they are stored in the file."""
        data = bytearray(len(self.times) * _INDEX_ENTRY_LAYOUT.size)
        memoryview(data).cast("d")[0::2] = memoryview(self.times)
        memoryview(data).cast("Q")[1::2] = memoryview(self.sizes)
        return bytes(data)

    def reduce_entry_count(self, now: float, max_entries: int) -> WriteTimeIndex:
        """Return a copy with at most `max_entries` entries. Older lines get less exact times."""
        share = 2 / max_entries
        while len(kept := self._select_entries_for_downsampling(now, share)) > max_entries and share < 1:
            share *= 1.3
        kept = kept[-max_entries:]
        return WriteTimeIndex(
            array("d", [self.times[each] for each in kept]), array("Q", [self.sizes[each] for each in kept])
        )

    def _select_entries_for_downsampling(self, now: float, share: float) -> list[int]:
        """Return the positions of the entries to keep when the index is made smaller.

        Old entries are kept more sparsely: a line's time becomes wrong by at most the fraction `share` of the line's
        age.
        """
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


def read_index_header(index_file: Path) -> WriteTimeIndexHeader | None:
    """Return the header of an index file; None if the file is missing or cannot be read."""
    try:
        with paths.open_regular_file(index_file) as file:
            return _parse_header(file.read(_INDEX_HEADER_LAYOUT.size))
    except OSError:
        return None


def read_index_file(index_file: Path) -> tuple[WriteTimeIndexHeader, WriteTimeIndex] | None:
    """Return the header and all entries of an index file; None if it is missing or cannot be read."""
    try:
        data = paths.read_regular_file(index_file)
    except OSError:
        return None
    source, count = _parse_header(data), (len(data) - _INDEX_HEADER_LAYOUT.size) // _INDEX_ENTRY_LAYOUT.size
    if source is None or count == 0:
        return None
    body = data[_INDEX_HEADER_LAYOUT.size : _INDEX_HEADER_LAYOUT.size + count * _INDEX_ENTRY_LAYOUT.size]
    times, sizes = array("d", body)[0::2], array("Q", body)[1::2]
    while len(sizes) > 1 and sizes[-1] == 0:
        # The machine lost its power before the disk had these entries.
        del times[-1], sizes[-1]
    return source, WriteTimeIndex(times, sizes)


def _read_last_entry(index_file: Path) -> tuple[WriteTimeIndexHeader, int, tuple[float, int]] | None:
    """Return an index file's header, number of entries and last entry, or None if it has no entries.

    The other entries are not read, because a supervisor may have to do this for a thousand adopted members at once.
    """
    try:
        with paths.open_regular_file(index_file) as file:
            source = _parse_header(file.read(_INDEX_HEADER_LAYOUT.size))
            count = (os.fstat(file.fileno()).st_size - _INDEX_HEADER_LAYOUT.size) // _INDEX_ENTRY_LAYOUT.size
            if source is None or count <= 0:
                return None
            file.seek(_INDEX_HEADER_LAYOUT.size + (count - 1) * _INDEX_ENTRY_LAYOUT.size)
            return source, count, _INDEX_ENTRY_LAYOUT.unpack(file.read(_INDEX_ENTRY_LAYOUT.size))
    except OSError:
        return None


def _parse_header(data: bytes) -> WriteTimeIndexHeader | None:
    return (
        WriteTimeIndexHeader(*_INDEX_HEADER_LAYOUT.unpack_from(data))
        if len(data) >= _INDEX_HEADER_LAYOUT.size
        else None
    )


def read_boot_id_prefix() -> bytes:
    """Return the beginning of this boot's id."""
    return read_boot_id()[:16].encode()


class WriteTimeRecorder:
    """Records the write times of one log in its offset index."""

    def __init__(self, log: Path, found: os.stat_result | None = None) -> None:
        """Create a recorder for a new member's log, or for one that a previous supervisor has indexed.

        Args:
            log: the file.
            found: its status when the member was started; None: the current one.
        """
        self._log_path = log
        self._index_path = build_index_path(log)
        self._index_header = WriteTimeIndexHeader(inode=0, boot_time=0.0, boot_id_prefix=b"")
        self._entry_count = 0
        """The number of entries in the index file."""
        self._last_entry = (-inf, 0)
        """The time and the size in the last entry of the index."""
        self._log_stat_at_creation = found or _stat_or_none(log)
        """The log's `stat` result from when this recorder was created, kept until it is in the index.

        It is None afterwards, and if the log did not exist.
        """
        self._index_complete_until = inf
        """The time up to which the index has every write to the log, in seconds since the boot.

        It is infinity as long as no write has been missed.
        """
        self.has_failed_index_write = False
        """Whether the last attempt to write the index file has failed."""
        if self._log_stat_at_creation is not None and self._log_stat_at_creation.st_size == 0:
            # This tells readers that no supervisor has missed the first lines.
            with suppress(UnresponsiveError):
                bounded.write_with_timeout(log, self.record_write, self._log_stat_at_creation)

    def record_write(self, log: os.stat_result) -> None:
        """Record the log's size and the time of its last write, if there was a write since the last call."""
        try:
            self._append_write_to_index(log)
        except OSError:
            # A full disk is reported elsewhere.
            if not self.has_failed_index_write:
                self.has_failed_index_write, self._index_complete_until = True, read_boot_clock()
        else:
            self.has_failed_index_write, self._index_complete_until = False, inf

    def _append_write_to_index(self, log: os.stat_result) -> None:
        if self._log_stat_at_creation is not None:
            self._resume_existing_index(log)
        try:
            self._append_entries(log)
        except FileNotFoundError:
            # A user has removed the index.
            self._last_entry, self._index_complete_until = (-inf, 0), -inf
            self._start_new_index(log.st_ino, is_known=False)
            self._append_entries(log)

    def _resume_existing_index(self, log: os.stat_result) -> None:
        """Continue a previous supervisor's index, and record what was written before this recorder began."""
        if (
            source := read_index_header(self._index_path)
        ) is not None and source.boot_id_prefix != read_boot_id_prefix():
            self._convert_times_to_current_boot()
        if (end := _read_last_entry(self._index_path)) is not None:
            self._index_header, self._entry_count, self._last_entry = end
        found, self._log_stat_at_creation = self._log_stat_at_creation, None
        self._index_complete_until = -inf
        if found is not None and found.st_ino == log.st_ino:
            # The recorder of the previous process may have checked the log since this one started.
            if not found.st_size < self._last_entry[1] <= log.st_size:
                self._append_entries(found)
            self._index_complete_until = inf

    def _convert_times_to_current_boot(self) -> None:
        """Rewrite the index of an earlier boot so that its times count from the current boot."""
        if (content := read_index_file(self._index_path)) is not None:
            previous, entries = content
            self._index_header = WriteTimeIndexHeader(
                inode=previous.inode, boot_time=_compute_boot_time(), boot_id_prefix=read_boot_id_prefix()
            )
            earlier = previous.boot_time - self._index_header.boot_time
            self._rewrite_index_file(
                WriteTimeIndex(array("d", [each + earlier for each in entries.times]), entries.sizes)
            )

    def _append_entries(self, log: os.stat_result) -> None:
        is_same = log.st_ino == self._index_header.inode
        if not is_same or log.st_size < self._last_entry[1]:
            # If a predecessor was killed during a rotation, the log has got all its lines since the last entry.
            since = self._last_entry[0] if is_same else -inf
            self._start_new_index(
                log.st_ino, is_known=self._index_complete_until == inf or log.st_size == 0, since=since
            )
        if log.st_size == self._last_entry[1]:
            return
        now = read_boot_clock()
        booted = time.time() - now
        if abs(booted - self._index_header.boot_time) > CLOCK_JUMP_THRESHOLD_S:
            self._index_header = replace(self._index_header, boot_time=booted)
            self._write_at_offset(self._index_header.to_bytes(), 0)
        entries = self._build_new_entries(log, now)
        self._write_at_offset(
            b"".join([_INDEX_ENTRY_LAYOUT.pack(*entry) for entry in entries]),
            _INDEX_HEADER_LAYOUT.size + self._entry_count * _INDEX_ENTRY_LAYOUT.size,
        )
        self._entry_count += len(entries)
        self._last_entry = entries[-1]
        max_entries = min(max(_MIN_INDEX_CAPACITY, log.st_size // _LOG_BYTES_PER_INDEX_ENTRY), _MAX_INDEX_CAPACITY)
        # The indexes of a thousand members must not be thinned in the same second.
        if self._entry_count > max_entries - max_entries * (log.st_ino % _INDEX_SIZE_LIMIT_JITTER_STEPS) // (
            4 * _INDEX_SIZE_LIMIT_JITTER_STEPS
        ):
            self._shrink_index_file(now, max_entries * 5 // 8)

    def _build_new_entries(self, log: os.stat_result, now: float) -> list[tuple[float, int]]:
        before = self._last_entry[0]
        at = log.st_mtime - self._index_header.boot_time
        if self._index_complete_until == inf and not now - MAX_TIME_BETWEEN_LOG_CHECKS_S <= at <= now:
            # A file server has another clock, or the clock was set in this second.
            at = now
        at = max(min(at, now), before + MIN_INDEX_ENTRY_GAP_S)
        last = (at, log.st_size)
        return (
            [(at, log.st_size - 1), last]
            if at - max(before, self._index_complete_until) > MAX_TIME_BETWEEN_LOG_CHECKS_S
            else [last]
        )

    def _start_new_index(self, inode: int, *, is_known: bool, since: float = -inf) -> None:
        """Start the index of a log that is new or was emptied.

        Args:
            inode: the inode of the log.
            is_known: whether the log was empty a moment ago.
            since: otherwise a time at which it was empty or before, in seconds since the boot.
        """
        rotated = _stat_or_none(build_rotated_path(self._log_path, 1)) if self._last_entry[1] else None
        if rotated is not None and self._is_rotated_copy_of_log(rotated):
            self._move_index_to_rotated_log(rotated)
        now = read_boot_clock()
        self._index_header = WriteTimeIndexHeader(
            inode=inode, boot_time=time.time() - now, boot_id_prefix=read_boot_id_prefix()
        )
        # The log may have got its first lines since the last check.
        self._last_entry = (now - MAX_TIME_BETWEEN_LOG_CHECKS_S / 2 if is_known else since, 0)
        self._entry_count = 1
        write_atomically(self._index_path, self._index_header.to_bytes() + _INDEX_ENTRY_LAYOUT.pack(*self._last_entry))

    def _is_rotated_copy_of_log(self, rotated: os.stat_result) -> bool:
        """Return whether a rotated file is the renamed log, or a copy of the log's previous content."""
        at, size = self._last_entry
        is_copy = rotated.st_size >= size and rotated.st_mtime >= at + self._index_header.boot_time - 1
        return is_copy or rotated.st_ino == self._index_header.inode

    def _move_index_to_rotated_log(self, rotated: os.stat_result) -> None:
        self._write_at_offset(replace(self._index_header, inode=rotated.st_ino).to_bytes(), 0)
        number = 1
        while build_rotated_path(self._log_path, number + 1).exists():
            number += 1
        for each in range(number, 0, -1):
            newer = self._index_path if each == 1 else build_index_path(build_rotated_path(self._log_path, each - 1))
            if newer.exists():
                newer.replace(build_index_path(build_rotated_path(self._log_path, each)))
        while (older := build_index_path(build_rotated_path(self._log_path, number := number + 1))).exists():
            older.unlink()

    def _shrink_index_file(self, now: float, max_entries: int) -> None:
        if (content := read_index_file(self._index_path)) is not None:
            self._rewrite_index_file(content[1].reduce_entry_count(now, max_entries))

    def _rewrite_index_file(self, entries: WriteTimeIndex) -> None:
        write_atomically(self._index_path, self._index_header.to_bytes() + entries.to_bytes())
        self._entry_count = len(entries.times)

    def _write_at_offset(self, data: bytes, offset: int) -> None:
        file = os.open(self._index_path, LOG_OPEN_FLAGS)
        try:
            _write_all_or_raise(file, data, offset)
        finally:
            os.close(file)


def _compute_boot_time() -> float:
    return time.time() - read_boot_clock()


def _stat_or_none(path: Path) -> os.stat_result | None:
    try:
        return paths.stat(path)
    except OSError:
        return None


def _write_all_or_raise(file: int, data: bytes, offset: int) -> None:
    if os.pwrite(file, data, offset) < len(data):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
