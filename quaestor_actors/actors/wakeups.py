"""A priority queue of an actor's timers, each of which has a key.

The earliest time is known at once, however many there are.
"""

from __future__ import annotations

import heapq
from collections.abc import Hashable, Iterator
from itertools import count

_MAX_STALE_HEAP_ENTRIES = 64
"""The number of outdated entries that the heap may hold before it is rebuilt.

One more outdated entry is allowed for each key in the queue.
"""


class WakeupQueue:
    """A priority queue that holds one wakeup time for each key."""

    def __init__(self) -> None:
        """Create an empty queue."""
        self._times: dict[Hashable, float] = {}
        self._heap: list[tuple[float, int, Hashable]] = []
        """The min-heap of the wakeup times and their keys.

        An entry is valid only while its key still has that time.
        """
        self._heap_tiebreak_counter = count()

    def set(self, key: Hashable, at: float | None) -> None:
        """Set or replace the wakeup time of a key, or remove the key if the time is None."""
        if self._times.get(key) == at:
            return
        if at is None:
            del self._times[key]
            return
        self._times[key] = at
        if len(self._heap) > 2 * len(self._times) + _MAX_STALE_HEAP_ENTRIES:
            self._heap = [(time, next(self._heap_tiebreak_counter), other) for other, time in self._times.items()]
            heapq.heapify(self._heap)
        else:
            heapq.heappush(self._heap, (at, next(self._heap_tiebreak_counter), key))

    @property
    def earliest_time(self) -> float | None:
        """The earliest wakeup time, or None if the queue is empty."""
        while self._heap and self._times.get(self._heap[0][2]) != self._heap[0][0]:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def pop_due_keys(self, now: float) -> Iterator[Hashable]:
        """Remove and yield each key whose wakeup time has come.

        The caller may change times meanwhile.
        """
        due = []
        while (at := self.earliest_time) is not None and at <= now:
            due.append((heapq.heappop(self._heap)[2], at))
        for key, at in due:
            # What the caller did for another key may have changed this one.
            if self._times.get(key) == at:
                del self._times[key]
                yield key
