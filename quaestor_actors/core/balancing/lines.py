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
        self.get_rank: _Key = lambda call: (call.is_background, get_time(call), call.entry)
        self._get_place = get_place or self.get_rank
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

    def count_before(self, call: Call) -> int:
        """Return how many calls are before a call in its line."""
        return bisect_left(self.get_line(call), self._get_place(call), key=self._get_place)

    def count_older(self, call: Call, calls: list[Call]) -> int:
        """Return how many of some calls, which are sorted by `get_rank`, come before a call."""
        return bisect_left(calls, self.get_rank(call), key=self.get_rank)

    def add(self, call: Call) -> None:
        line = self._lines.setdefault(_get_key(call), [])
        insort(line, call, key=self._get_place)
        if line[0] is call:
            if len(line) > 1:
                remove_sorted(self._firsts, line[1], self.get_rank)
            insort(self._firsts, call, key=self.get_rank)

    def remove(self, call: Call) -> None:
        line = self.get_line(call)
        if line[0] is call:
            remove_sorted(self._firsts, call, self.get_rank)
            if len(line) > 1:
                insort(self._firsts, line[1], key=self.get_rank)
        remove_sorted(line, call, self._get_place)
        if not line:
            del self._lines[_get_key(call)]


def remove_sorted(calls: list[Call], call: Call, key: _Key) -> None:
    """No other of the calls may have the same key."""
    del calls[bisect_left(calls, key(call), key=key)]


def _get_key(call: Call) -> tuple[Client, Caller, bool]:
    return call.client, call.caller, call.is_background
