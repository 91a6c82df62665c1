"""Keeps waiting calls sorted, in a *line* for each caller at each client, and another for its background calls."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Any

from quaestor_actors.core.balancing.calls import Call, Caller, Client

Line = list[Call]
"""It is not empty."""
_Key = Callable[[Call], Any]

_is_background = attrgetter("is_background")


class Lines:
    """It yields the lines by the times of their first calls, and those of background calls last."""

    def __init__(self, get_time: Callable[[Call], float], *, get_place: _Key | None = None) -> None:
        """`get_place` orders the calls within a line, if their times should not."""
        self._get_rank: _Key = lambda call: (call.is_background, get_time(call), call.entry)
        self._get_place = get_place or self._get_rank
        self._lines: dict[tuple[Client, Caller, bool], Line] = {}
        self._firsts: list[Call] = []

    def __len__(self) -> int:
        return len(self._lines)

    def __iter__(self) -> Iterator[Line]:
        return map(self.get_line, self._firsts)

    def count(self, *, is_background: bool) -> int:
        others = bisect_left(self._firsts, 1, key=_is_background)
        return len(self) - others if is_background else others

    def get_line(self, call: Call) -> Line:
        """Return the line in which a call waits, or an empty list if it would be the first."""
        return self._lines.get(_get_key(call), [])

    def count_before(self, call: Call, line: Line) -> int:
        """Return how many calls of a line are earlier than a call."""
        key = self._get_place if line is self.get_line(call) else self._get_rank
        return bisect_left(line, key(call), key=key)

    def add(self, call: Call) -> None:
        line = self._lines.setdefault(_get_key(call), [])
        insort(line, call, key=self._get_place)
        if line[0] is call:
            if len(line) > 1:
                remove_sorted(self._firsts, line[1], self._get_rank)
            insort(self._firsts, call, key=self._get_rank)

    def remove(self, call: Call) -> None:
        line = self.get_line(call)
        if line[0] is call:
            remove_sorted(self._firsts, call, self._get_rank)
            if len(line) > 1:
                insort(self._firsts, line[1], key=self._get_rank)
        remove_sorted(line, call, self._get_place)
        if not line:
            del self._lines[_get_key(call)]


def remove_sorted(calls: list[Call], call: Call, key: _Key) -> None:
    """No other of the calls may have the same key."""
    del calls[bisect_left(calls, key(call), key=key)]


def _get_key(call: Call) -> tuple[Client, Caller, bool]:
    return call.client, call.caller, call.is_background
