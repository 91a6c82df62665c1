"""Finds out when the lines of a member's log were written, from the index that `write_times` keeps."""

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
    CLOCK_JUMP_S,
    MAX_CHECK_GAP_S,
    MIN_ENTRY_GAP_S,
    Header,
    Index,
    build_index_path,
    read_boot_id_prefix,
    read_header,
    read_index,
)


class LogLineTimes:
    """The times of the lines in one log file, in seconds since the epoch by the current clock."""

    def __init__(
        self, stored: tuple[Header, Index] | None, log: stat_result, *, is_live: bool, is_watched: bool
    ) -> None:
        """`stored` is None for a log without an index. A log that is not live was rotated."""
        self._boot_time, index = _align(stored)
        if is_live and index.sizes[-1] > log.st_size:
            # The log was emptied in this second.
            index = Index(index.times[:1], index.sizes[:1])
        self._times, self._sizes = index.times, index.sizes
        indexed_size = index.sizes[-1]
        if indexed_size > log.st_size:
            # The file was far too long, and its rotation has kept only the end.
            self._sizes = array("Q", [max(0, each - indexed_size + log.st_size) for each in self._sizes])
        elif indexed_size < log.st_size:
            self._add_rest(log, was_watched=stored is not None and (is_watched or not is_live), is_live=is_live)

    def _add_rest(self, log: stat_result, *, was_watched: bool, is_live: bool) -> None:
        """Add an entry for the bytes that were written after the last entry of the index."""
        before = self._times[-1]
        at = max(log.st_mtime - self._boot_time, before + MIN_ENTRY_GAP_S)
        if was_watched and not is_live and at - before > MAX_CHECK_GAP_S:
            # This came during the rotation, and somebody has touched the file since.
            at = before + MIN_ENTRY_GAP_S
        if not was_watched and at - before > MAX_CHECK_GAP_S:
            self._times.append(at)
            self._sizes.append(log.st_size - 1)
        self._times.append(at)
        self._sizes.append(log.st_size)

    def find_range(self, since: float | None, until: float | None) -> tuple[int, int]:
        """Return the byte range of the log that holds the ends of the lines written from `since` to `until`.

        Lines without an exact time are included if they may have been written in that period. They are left out if not
        even their earliest possible time is known.
        """
        first = 0 if since is None else bisect_left(self._times, since - self._boot_time)
        last = len(self._times) if until is None else bisect_right(self._times, until - self._boot_time)
        if first and self._is_unknown(first) and self._times[first - 1] == -inf:
            first += 1
        if last and self._is_unknown(last) and self._times[last - 1] > -inf:
            last += 1
        return self._sizes[first - 1] if first else 0, self._sizes[last - 1] if last else 0

    def split_by_time(self, offset: int, data: bytes) -> Iterator[tuple[float | None, bytes]]:
        """Split bytes read from the log into pieces, each with the time at which its lines were written.

        A line that spans two pieces has the time of the piece that holds its end.
        """
        place, begin = bisect_left(self._sizes, offset + 1), 0
        while begin < len(data):
            end = self._sizes[place] - offset if place < len(self._sizes) else len(data)
            at = None if self._is_unknown(place) else self._times[min(place, len(self._times) - 1)] + self._boot_time
            yield at, data[begin:end]
            begin, place = end, place + 1

    def _is_unknown(self, place: int) -> bool:
        """Return whether no supervisor was watching when the lines before an index entry were written."""
        return place + 1 < len(self._times) and self._times[place] == self._times[place + 1]


def load_line_times(
    log: Path, file: Path, status: stat_result, names: Iterable[Path], *, is_watched: bool
) -> LogLineTimes:
    """Return the times of the lines in `file`, which is the log or a rotated file of it.

    `names` are all those files: a renaming may have left the index behind under one of them.
    """
    own = build_index_path(file)
    for times_file in (own, *(build_index_path(name) for name in names if name != file)):
        source = read_header(times_file)
        if source is not None and source.inode == status.st_ino:
            return LogLineTimes(read_index(times_file), status, is_live=file == log, is_watched=is_watched)
    return LogLineTimes(None, status, is_live=file == log, is_watched=is_watched)


def _align(stored: tuple[Header, Index] | None) -> tuple[float, Index]:
    """Return the boot time that turns an index's times since boot into wall-clock times, and the index.

    This is the boot time stored in the index, unless the wall clock has been set since. It is then computed anew.
    """
    booted = time.time() - read_boot_clock()
    if stored is None:
        return booted, Index(array("d", [-inf]), array("Q", [0]))
    source, index = stored
    # Do not follow every small correction of the clock: a line has the same time at each reading.
    has_moved = source.boot_id_prefix == read_boot_id_prefix() and abs(booted - source.boot_time) > CLOCK_JUMP_S
    return booted if has_moved else source.boot_time, index
