"""The asynchronous iterator over a group's events."""

from __future__ import annotations

from quaestor_actors.cluster.aio.waiting import wait_until
from quaestor_actors.cluster.events import PendingEvents
from quaestor_actors.cluster.peer import Event


class EventIterator(PendingEvents):
    """An asynchronous iterator over a group's events, which begin with the current state."""

    def __aiter__(self) -> EventIterator:
        return self

    async def __anext__(self) -> Event:
        """Wait for the next event."""
        await wait_until(self._membership, self._has_next)
        if (event := self._pop_event()) is None:
            raise StopAsyncIteration
        return event
