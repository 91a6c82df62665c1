"""Selects events from many event logs, and merges them by time without holding them all in memory.

Parsing is slow, so the logs are first divided into blocks, each with a bound for its latest time. Only the blocks that
can hold selected events are read again, a few lines at a time, when the merge reaches them.
"""

from __future__ import annotations

import heapq
import json
import math
import os
import sys
from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path

from quaestor_actors.adapters.records.event_log import (
    EventClock,
    EventLogReader,
    FileRange,
    list_event_log_names,
    matches_event_filter,
)
from quaestor_actors.core.event import Event
from quaestor_actors.util.data_classes import dataclass

MAX_HELD_EVENTS = 10_000
"""About how many events a selection has in memory at once."""
_MIN_LINES_PER_READ = 4
_MIN_EVENT_BYTES = len('{"at":0,"kind":"host","subject":"","after":"","reason":""}')

_Key = tuple[float, int, int]
"""The place of a line in the output: its time, the number of its block, and its offset in that block."""
_Line = tuple[_Key, bytes]
_BEFORE_ALL_LINES: _Key = (-math.inf, 0, 0)


@dataclass(frozen=True, slots=True)
class _Block:
    """Whole lines of one file, of which some may be selected."""

    number: int
    log: EventLogReader
    place: FileRange
    latest_at: float
    """A time after which it has no event."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Query:
    """Reads the selected lines of blocks."""

    selectors: Sequence[str]
    names: Sequence[bytes]
    """The selectors as they are written in JSON. A line without any of them need not be parsed."""
    since: float
    until: float
    clock: EventClock

    def may_match(self, data: bytes) -> bool:
        return not self.names or any(name in data for name in self.names)

    def parse(self, line: bytes) -> Event | None:
        event = self.clock.parse_event(line)
        is_selected = event is not None and matches_event_filter(event, self.selectors, self.since, self.until)
        return event if is_selected else None

    def list_lines(self, block: _Block) -> list[_Line]:
        """Return the lines of a block that may be selected, in the order of the file."""
        found, offset = [], 0
        for line in block.log.read_again(block.place).split(b"\n"):
            at = self.clock.read_time(line)
            if self.since <= at <= self.until and self.may_match(line):
                found.append(((at, block.number, offset), line))
            offset += len(line) + 1
        return found

    def iter_lines(self, block: _Block, lines_per_read: int, *, is_reversed: bool) -> Iterator[_Line]:
        """Yield the lines of `list_lines` by their keys. Of those that come later, only the places are kept."""
        lines = sorted(self.list_lines(block), reverse=is_reversed)
        later = array("I", [at for key, line in lines[lines_per_read:] for at in (key[2], key[2] + len(line))])
        del lines[lines_per_read:]
        while lines:
            yield from lines
            spans, later = later[: 2 * lines_per_read], later[2 * lines_per_read :]
            lines = self._read_spans(block, spans) if spans else []

    def _read_spans(self, block: _Block, spans: Sequence[int]) -> list[_Line]:
        first, (inode, start, _) = min(spans), block.place
        if not (data := block.log.read_again((inode, start + first, start + max(spans)))):
            return []
        lines = ((at, data[at - first : end - first]) for at, end in zip(spans[::2], spans[1::2], strict=True))
        return [((self.clock.read_time(line), block.number, at), line) for at, line in lines]


class _MergedEvents:
    """The selected events of blocks, the oldest first. Each iteration reads the files again."""

    def __init__(self, query: _Query, blocks: Sequence[_Block], first: _Key, cuts: _LogCuts | None) -> None:
        self._query, self._first_key, self._cuts = query, first, cuts
        self._blocks = [(min(lines)[0][0], block) for block in blocks if (lines := query.list_lines(block))]

    def __iter__(self) -> Iterator[Event]:
        for key, line in _merge_lines(self._query, self._blocks, is_reversed=False):
            is_wanted = key >= self._first_key and (self._cuts is None or self._cuts.is_among_last(key))
            if is_wanted and (event := self._query.parse(line)) is not None:
                yield event


class _LogCuts:
    """Knows which lines are among the last `count` selected ones of their log.

    Only these count as the newest, because an earlier boot with a wrong clock may have left events in the future.
    """

    def __init__(self, query: _Query, blocks: Sequence[_Block], count: int) -> None:
        self._query, self._blocks, self._count = query, blocks, count
        self._blocks_of: dict[EventLogReader, list[_Block]] = {}
        for block in blocks:
            self._blocks_of.setdefault(block.log, []).append(block)
        self._first_places: dict[EventLogReader, tuple[int, int]] = {}

    def is_among_last(self, key: _Key) -> bool:
        log = self._blocks[key[1]].log
        if log not in self._first_places:
            self._first_places[log] = self._find_first_place(self._blocks_of[log])
        return key[1:] >= self._first_places[log]

    def _find_first_place(self, blocks: Sequence[_Block]) -> tuple[int, int]:
        if sum(block.place[2] - block.place[1] for block in blocks) < self._count * _MIN_EVENT_BYTES:
            return 0, 0
        lines = (each for block in reversed(blocks) for each in reversed(self._query.list_lines(block)))
        keys = (key for key, line in lines if self._query.parse(line) is not None)
        return next(islice(keys, self._count - 1, None), _BEFORE_ALL_LINES)[1:]


def _merge_lines(query: _Query, blocks: Sequence[tuple[float, _Block]], *, is_reversed: bool) -> Iterator[_Line]:
    """Yield the lines of blocks by their keys. Each block comes with a time that none of its lines precedes."""
    sign = -1 if is_reversed else 1
    lines_per_read = max(_MIN_LINES_PER_READ, MAX_HELD_EVENTS // max(1, len({block.log for _, block in blocks})))
    waiting = sorted(blocks, key=lambda each: sign * each[0], reverse=True)
    heap: list[tuple[_Key, _Line, Iterator[_Line]]] = []

    def push_next(lines: Iterator[_Line]) -> None:
        if (line := next(lines, None)) is not None:
            at, number, offset = line[0]
            heapq.heappush(heap, ((-at, -number, -offset) if is_reversed else line[0], line, lines))

    while heap or waiting:
        if waiting and (not heap or sign * waiting[-1][0] <= heap[0][0][0]):
            push_next(query.iter_lines(waiting.pop()[1], lines_per_read, is_reversed=is_reversed))
        else:
            _, line, lines = heapq.heappop(heap)
            yield line
            push_next(lines)


def select_new_events(
    logs: Iterable[EventLogReader],
    selectors: Sequence[str] = (),
    *,
    since: float = 0.0,
    until: float | None = None,
    count: int | None = None,
) -> Iterable[Event]:
    """Return the new events of logs that `matches_event_filter` accepts, the oldest first.

    Events with the same time keep the order of their logs and lines. The result can be iterated more than once. It
    takes little memory, however many events it has.
    """
    query = _Query(
        selectors=selectors,
        names=[json.dumps(selector.removesuffix("/*"))[1:-1].encode() for selector in selectors],
        since=since,
        until=math.inf if until is None else until,
        clock=EventClock(),
    )
    blocks: list[_Block] = []
    for log in logs:
        for (inode, start, end), data in log.iter_new_blocks():
            offset, latest_at = query.clock.find_lines_since(data, since)
            if offset < len(data) and query.may_match(data[offset:]):
                blocks.append(_Block(len(blocks), log, (inode, start + offset, end), latest_at))
    if count is None:
        return _MergedEvents(query, blocks, _BEFORE_ALL_LINES, None)
    cuts = _LogCuts(query, blocks, count)
    lines = _merge_lines(query, [(block.latest_at, block) for block in blocks], is_reversed=True)
    newest = ((key, event) for key, line in lines if (event := query.parse(line)) and cuts.is_among_last(key))
    if count <= MAX_HELD_EVENTS:
        return [event for _, event in islice(newest, count)][::-1]
    first = min((key for key, _ in islice(newest, min(count, sys.maxsize))), default=_BEFORE_ALL_LINES)
    return _MergedEvents(query, blocks, first, cuts)


class ClusterEventReader:
    """Reads the new events of all event logs in a directory, including logs that appear later."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._logs: dict[str, EventLogReader] = {}

    def take_overwritten_logs(self) -> list[str]:
        """Return, once, the names of the logs whose writers have dropped selected events before these were iterated."""
        names = [name for name, log in self._logs.items() if log.has_missed_lines]
        for name in names:
            self._logs[name].has_missed_lines = False
        return names

    def select_new_events(
        self,
        selectors: Sequence[str] = (),
        *,
        since: float = 0.0,
        until: float | None = None,
        count: int | None = None,
        changed_rings: Iterable[Path] = (),
    ) -> Iterable[Event]:
        """Return the events that were added since the last call, as the function `select_new_events` does.

        If the caller knows which event logs have changed, it passes their paths as `changed_rings`, and only those are
        read.
        """
        known, directory = self._logs, os.fspath(self._directory)
        changed = sorted(path.name for path in changed_rings)
        logs = {
            name: known.get(name) or EventLogReader(f"{directory}/{name}")
            for name in changed or list_event_log_names(self._directory)
        }
        self._logs = known | logs if changed else logs
        return select_new_events(logs.values(), selectors, since=since, until=until, count=count)

    def read_new_events(
        self, selectors: Sequence[str] = (), *, since: float = 0.0, until: float | None = None, count: int | None = None
    ) -> list[Event]:
        return list(self.select_new_events(selectors, since=since, until=until, count=count))
