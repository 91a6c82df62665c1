"""Keeps the newest lines of several members' logs within limits, and finds the gaps in them."""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from enum import StrEnum
from math import ceil, inf
from typing import Final

from quaestor_actors.util.data_classes import dataclass

_BYTES_AROUND_LINE: Final = 64
"""The memory that a line takes beside its text."""
_HEAD_START_FRACTION: Final = 0.1
_ROTATED_NAME: Final = re.compile(r"(.+\.log)[.-](?:\d[\d_-]*(?:\.\w+)?|gz|bz2|xz|zst)", re.ASCII)
"""As quaestor and logrotate give them: `A-1.log.2`, `A-1.log.2.gz`, `A-1.log-20261222`."""

_Place = tuple[float, str, int]
"""The place of some lines among those of all members: their time, their member, and their place in its log."""


@dataclass(frozen=True, slots=True)
class OutputLines:
    """Lines that a member has written at the same time."""

    member: str
    written_at: float | None
    """Seconds since the epoch, or None if unknown."""
    texts: Sequence[bytes]


class GapCause(StrEnum):
    """The values travel between hosts as plain text."""

    COUNT = "count"
    """The member has given as many lines as were asked for."""
    SIZE = "size"
    BURST = "burst"
    """The lines of one second alone are too many, so a time range that ends with it gives the same lines again."""
    TIME = "time"
    PATTERN = "pattern"
    """The pattern has taken too much time or memory for a few lines."""
    LONG_LINE = "long_line"
    ROTATION = "rotation"
    UNREAD_FILE = "unread_file"
    """A rotated file is compressed, or its name does not continue the numbers of the newer ones."""


@dataclass(frozen=True, slots=True)
class OutputGap:
    """A part of a member's log from which wanted lines may be missing."""

    member: str
    cause: GapCause
    until: float | None = None
    """The time of the newest line that may be missing, in seconds since the epoch, or None if unknown."""
    file_name: str = ""
    """The newest file that was not read, if that is the cause."""


def find_unread_file_names(names: Iterable[str]) -> dict[str, set[str]]:
    """Return the rotated files of a directory that do not belong to the row `.1`, `.2` and so on, by their log."""
    by_log: dict[str, set[str]] = {}
    for name in names:
        if found := _ROTATED_NAME.fullmatch(name):
            by_log.setdefault(found[1], set()).add(name)
    for log, rotated in by_log.items():
        number = 1
        while f"{log}.{number}" in rotated:
            rotated.remove(f"{log}.{number}")
            number += 1
    return {log: rotated for log, rotated in by_log.items() if rotated}


def round_up_to_range_end(at: float) -> int:
    """Return the end of a time range that a remark names for lines of this time."""
    return ceil(at)


def can_continue_from(until: float | None, *, newest_read_at: float | None) -> bool:
    """Return whether a time range that ends at a gap leaves out lines that were read, and so reaches further back."""
    return until is not None and newest_read_at is not None and newest_read_at > round_up_to_range_end(until)


def measure_lines(texts: Sequence[bytes]) -> int:
    """Return the memory that lines take, in bytes."""
    return sum(map(len, texts)) + _BYTES_AROUND_LINE * len(texts)


def compute_time_share_s(limit_s: float, *, elapsed_s: float, members_left: int, fraction_of_bytes: float) -> float:
    """Return the seconds for which the next member's log may be searched.

    That is an equal share of the time that is left, so that every member's newest lines are searched. It is more while
    the search is ahead of its schedule, so that a short delay does not cut a search that would end in time.

    `members_left` includes the next member, and so does `fraction_of_bytes`, the searched part of all logs.
    """
    scheduled_s = limit_s * (_HEAD_START_FRACTION + (1 - _HEAD_START_FRACTION) * fraction_of_bytes)
    return max((limit_s - elapsed_s) / members_left, scheduled_s - elapsed_s)


class NewestLines:
    """The newest of the lines that were added. Each member's lines must be added from the newest to the oldest."""

    def __init__(self, *, limit: int | None, max_bytes: int) -> None:
        """Both limits hold for all members together. The bytes are those of `measure_lines`."""
        self._free_lines, self._free_bytes = inf if limit is None else limit, max_bytes
        self._heap: list[tuple[_Place, OutputLines]] = []
        self._last_places: dict[str, _Place] = {}
        self._newest_dropped_place: _Place | None = None
        self._size_gap: OutputGap | None = None
        self._gaps: dict[tuple[str, GapCause], OutputGap] = {}

    @property
    def earliest_wanted_time(self) -> float | None:
        """The time before which no line would be kept any more, or None."""
        return None if self._newest_dropped_place is None else self._newest_dropped_place[0] or None

    def add(self, found: OutputLines | OutputGap) -> None:
        if isinstance(found, OutputGap):
            self._gaps.setdefault((found.member, found.cause), found)
            return
        at, _, number = self._last_places.get(found.member, (inf, "", 0))
        # Lines whose time is unknown, or out of order, stay beside the next ones of their member.
        at = min(at, found.written_at or (0.0 if at == inf else at))
        place = self._last_places[found.member] = (at, found.member, number - 1)
        if found.texts and (self._newest_dropped_place is None or place > self._newest_dropped_place):
            heapq.heappush(self._heap, (place, found))
            self._free_lines -= len(found.texts)
            self._free_bytes -= measure_lines(found.texts)
            while self._free_lines < 0 or self._free_bytes < 0:
                self._drop_oldest_lines()

    def extend(self, found: Iterable[OutputLines | OutputGap]) -> None:
        for each in found:
            self.add(each)

    def list_lines(self) -> list[OutputLines]:
        """Return the kept lines, the oldest first."""
        return [lines for _, lines in sorted(self._heap)]

    def list_gaps(self) -> list[OutputGap]:
        """Return the gaps that may hold lines which would have been kept."""
        earliest = self.earliest_wanted_time or 0.0
        gaps = [
            gap
            for gap in self._gaps.values()
            if (gap.until is None or gap.until >= earliest)
            and not (gap.cause is GapCause.UNREAD_FILE and (gap.member, GapCause.COUNT) in self._gaps)
        ]
        if (size_gap := self._size_gap) is None:
            return gaps
        newest = max((at for (at, _, _), _ in self._heap), default=None)
        is_burst = size_gap.until is not None and not can_continue_from(size_gap.until, newest_read_at=newest)
        return [*gaps, replace(size_gap, cause=GapCause.BURST) if is_burst else size_gap]

    def _drop_oldest_lines(self) -> None:
        place, lines = heapq.heappop(self._heap)
        dropped = 0
        while dropped < len(lines.texts) and (self._free_lines < 0 or self._free_bytes < 0):
            is_too_large = self._free_lines >= 0
            self._free_lines += 1
            self._free_bytes += len(lines.texts[dropped]) + _BYTES_AROUND_LINE
            dropped += 1
        self._newest_dropped_place = place
        self._size_gap = OutputGap(lines.member, GapCause.SIZE, lines.written_at) if is_too_large else None
        if dropped < len(lines.texts):
            heapq.heappush(self._heap, (place, replace(lines, texts=lines.texts[dropped:])))
