"""Finds out when the lines of a member's log were written, from the index of write times.

`adapters.output.write_times` writes that offset index.
"""

from __future__ import annotations

import time
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from math import inf
from os import stat_result
from pathlib import Path

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.output.write_times import (
    CLOCK_JUMP_THRESHOLD_S,
    MAX_TIME_BETWEEN_LOG_CHECKS_S,
    MIN_INDEX_ENTRY_GAP_S,
    WriteTimeIndex,
    WriteTimeIndexHeader,
    build_index_path,
    read_boot_id_prefix,
    read_index_file,
    read_index_header,
)


class LogLineTimes:
    """The times of the lines in one log file, in seconds since the epoch by the current clock."""

    def __init__(
        self,
        times_record: tuple[WriteTimeIndexHeader, WriteTimeIndex] | None,
        log: stat_result,
        *,
        is_live: bool,
        is_watched: bool,
    ) -> None:
        """Load the write times of one log file from its index of sizes and times.

        Args:
            times_record: the file's offset index; None: there is none, as for logs of earlier versions.
            log: the file's status.
            is_live: whether a member may still write to it; otherwise it was rotated.
            is_watched: whether a supervisor watches it now.
        """
        self._boot_time, offset_index = _align_with_current_clock(times_record)
        if is_live and offset_index.sizes[-1] > log.st_size:
            # The log was emptied in this second.
            offset_index = WriteTimeIndex(offset_index.times[:1], offset_index.sizes[:1])
        self._indexed_write_times, self._indexed_log_sizes = offset_index.times, offset_index.sizes
        indexed_size = offset_index.sizes[-1]
        if indexed_size > log.st_size:
            # The file was far too long, and its rotation has kept only the end.
            self._indexed_log_sizes = array(
                "Q", [max(0, each - indexed_size + log.st_size) for each in self._indexed_log_sizes]
            )
        elif indexed_size < log.st_size:
            self._add_entry_for_unindexed_bytes(
                log, was_watched=times_record is not None and (is_watched or not is_live), is_live=is_live
            )

    def _add_entry_for_unindexed_bytes(self, log: stat_result, *, was_watched: bool, is_live: bool) -> None:
        """Add an entry for the bytes that were written after the last entry of the index."""
        before = self._indexed_write_times[-1]
        at = max(log.st_mtime - self._boot_time, before + MIN_INDEX_ENTRY_GAP_S)
        if was_watched and not is_live and at - before > MAX_TIME_BETWEEN_LOG_CHECKS_S:
            # This came during the rotation, and somebody has touched the file since.
            at = before + MIN_INDEX_ENTRY_GAP_S
        if not was_watched and at - before > MAX_TIME_BETWEEN_LOG_CHECKS_S:
            self._indexed_write_times.append(at)
            self._indexed_log_sizes.append(log.st_size - 1)
        self._indexed_write_times.append(at)
        self._indexed_log_sizes.append(log.st_size)

    def find_offset_range(self, since: float | None, until: float | None) -> tuple[int, int]:
        """Return the byte range of the log that holds the ends of the lines written from `since` to `until`.

        Lines without an exact time are included if they may have been written in that period. They are left out if not
        even their earliest possible time is known.
        """
        first = 0 if since is None else bisect_left(self._indexed_write_times, since - self._boot_time)
        last = (
            len(self._indexed_write_times)
            if until is None
            else bisect_right(self._indexed_write_times, until - self._boot_time)
        )
        if first and self._is_time_unknown(first) and self._indexed_write_times[first - 1] == -inf:
            first += 1
        if last and self._is_time_unknown(last) and self._indexed_write_times[last - 1] > -inf:
            last += 1
        return self._indexed_log_sizes[first - 1] if first else 0, self._indexed_log_sizes[last - 1] if last else 0

    def split_by_time(self, offset: int, data: bytes) -> Iterator[tuple[float | None, bytes]]:
        """Split bytes read from the log into pieces, each with the time at which its lines were written.

        A line that spans two pieces has the time of the piece that holds its end.
        """
        place, begin = bisect_left(self._indexed_log_sizes, offset + 1), 0
        while begin < len(data):
            end = self._indexed_log_sizes[place] - offset if place < len(self._indexed_log_sizes) else len(data)
            at = (
                None
                if self._is_time_unknown(place)
                else self._indexed_write_times[min(place, len(self._indexed_write_times) - 1)] + self._boot_time
            )
            yield at, data[begin:end]
            begin, place = end, place + 1

    def _is_time_unknown(self, place: int) -> bool:
        """Return whether no supervisor was watching when the lines before an index entry were written."""
        return (
            place + 1 < len(self._indexed_write_times)
            and self._indexed_write_times[place] == self._indexed_write_times[place + 1]
        )


def load_line_times(
    log: Path, file: Path, status: stat_result, names: Iterable[Path], *, is_watched: bool
) -> LogLineTimes:
    """Return the times of the lines in a log, or in a rotated file of it.

    Args:
        log: the path of the log.
        file: the path of the log or of the rotated file.
        status: the `stat` result of `file`.
        names: the paths of the log and all its rotated files, whose offset indexes may have been left behind by a
            renaming.
        is_watched: whether a supervisor watches the log now.
    """
    own = build_index_path(file)
    for times_file in (own, *(build_index_path(name) for name in names if name != file)):
        source = read_index_header(times_file)
        if source is not None and source.inode == status.st_ino:
            return LogLineTimes(read_index_file(times_file), status, is_live=file == log, is_watched=is_watched)
    return LogLineTimes(None, status, is_live=file == log, is_watched=is_watched)


def _align_with_current_clock(
    times_record: tuple[WriteTimeIndexHeader, WriteTimeIndex] | None,
) -> tuple[float, WriteTimeIndex]:
    """Return the boot time that turns an index's times since boot into wall-clock times, and the index.

    This is the boot time stored in the index, unless the wall clock has been set since. It is then computed anew.
    """
    booted = time.time() - read_boot_clock()
    if times_record is None:
        return booted, WriteTimeIndex(array("d", [-inf]), array("Q", [0]))
    source, offset_index = times_record
    # Do not follow every small correction of the clock: a line has the same time at each reading.
    has_moved = (
        source.boot_id_prefix == read_boot_id_prefix() and abs(booted - source.boot_time) > CLOCK_JUMP_THRESHOLD_S
    )
    return booted if has_moved else source.boot_time, offset_index
