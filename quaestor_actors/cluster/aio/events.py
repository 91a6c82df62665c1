"""The events for a program with asyncio."""

from __future__ import annotations

from quaestor_actors.cluster.aio.waiting import wait_until
from quaestor_actors.cluster.events import PendingEvents
from quaestor_actors.cluster.peer import Event


class EventIterator(PendingEvents):
    """An asynchronous iterator over the current state as events, and then each change."""

    def __aiter__(self) -> EventIterator:
        return self

    async def __anext__(self) -> Event:
        """Wait for the next event."""
        await wait_until(self._membership, self._has_next)
        if (event := self._pop_event()) is None:
            raise StopAsyncIteration
        return event
