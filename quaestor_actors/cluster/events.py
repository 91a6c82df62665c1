"""Queues the events of a group, such as joins and leader changes, until the program reads them."""

from __future__ import annotations

from collections import deque

from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.peer import Event


class PendingEvents:
    """A queue of a group's events, which begins with the current state and then gets each change.

    It collects events for as long as it exists.
    """

    def __init__(self, membership: GroupMembership) -> None:
        """Subscribe to the events of a membership."""
        self._membership = membership
        self._queue: deque[Event | None] = deque()
        # Not a method of this object, which would then live as long as the membership.
        self._listener = self._queue.append
        membership.add_listener(self._listener)

    def __del__(self) -> None:
        self._membership.remove_listener(self._listener)

    def _has_next(self) -> bool:
        return bool(self._queue) and not self._membership.is_in_forked_child

    def _pop_event(self) -> Event | None:
        """Remove and return the next event, or return None if there will be no more."""
        return self._queue.popleft() if self._queue[0] is not None else None


class EventIterator(PendingEvents):
    """A blocking iterator over a group's events, for programs without asyncio."""

    def __iter__(self) -> EventIterator:
        return self

    def __next__(self) -> Event:
        """Wait for the next event."""
        self._membership.wait_until(self._has_next, None)
        if (event := self._pop_event()) is None:
            raise StopIteration
        return event
