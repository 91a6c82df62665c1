"""A priority queue of an actor's timers, each of which has a key.

The earliest time is known at once, however many there are.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Hashable, Iterator
from itertools import count
from typing import Any, Generic, TypeVar

from quaestor_actors.util.data_classes import dataclass

KeyT = TypeVar("KeyT", bound=Hashable)

_MAX_STALE_HEAP_ENTRIES = 64
"""The number of outdated entries that the heap may hold before it is rebuilt.

One more outdated entry is allowed for each key in the queue.
"""


@dataclass(frozen=True, slots=True)
class CallWith:
    """A function with its argument, as the callback of a timer. Unlike a `partial`, it equals another like it."""

    function: Callable[[Any], object]
    argument: Hashable

    def __call__(self) -> None:
        """Call the function."""
        self.function(self.argument)


class WakeupQueue(Generic[KeyT]):
    """A priority queue that holds one wakeup time for each key."""

    def __init__(self) -> None:
        self._entries: dict[KeyT, tuple[float, int]] = {}
        """The wakeup time of each key, with a serial number."""
        self._keys: dict[int, KeyT] = {}
        self._heap: list[tuple[float, int]] = []
        """The min-heap of the entries. It has no keys, so that an outdated entry keeps nothing in memory."""
        self._numbers = count()

    def set(self, key: KeyT, at: float | None) -> None:
        """Set or replace the wakeup time of a key, or remove the key if the time is None."""
        if (before := self._entries.get(key)) is not None:
            if before[0] == at:
                return
            del self._entries[key], self._keys[before[1]]
        if at is None:
            return
        entry = self._entries[key] = at, next(self._numbers)
        self._keys[entry[1]] = key
        if len(self._heap) > 2 * len(self._entries) + _MAX_STALE_HEAP_ENTRIES:
            self._heap = sorted(self._entries.values())
        else:
            heapq.heappush(self._heap, entry)

    @property
    def earliest_time(self) -> float | None:
        """The earliest wakeup time, or None if the queue is empty."""
        while self._heap and self._heap[0][1] not in self._keys:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def pop_due_keys(self, now: float) -> Iterator[KeyT]:
        """Remove and yield each key whose wakeup time has come.

        The caller may change times meanwhile.
        """
        due = []
        while (at := self.earliest_time) is not None and at <= now:
            due.append(heapq.heappop(self._heap)[1])
        for number in due:
            # What the caller did for another key may have changed this one.
            if number in self._keys:
                key = self._keys[number]
                self.set(key, None)
                yield key
