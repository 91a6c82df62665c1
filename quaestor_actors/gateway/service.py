"""One service of a gateway, with its own queue, limits and room."""

from __future__ import annotations

from quaestor_actors.client.lending import Lender
from quaestor_actors.gateway.exchange import Exchange, Shared
from quaestor_actors.gateway.free_requests import FreeRequests
from quaestor_actors.gateway.queued_call import QueuedCall


class Service:
    def __init__(self, shared: Shared, lender: Lender) -> None:
        self.shared, self.watch = shared, lender.watch
        self.calls: set[QueuedCall] = set()
        self._lender, self._free = lender, FreeRequests(shared.spec, lender.watch)

    async def answer(self, exchange: Exchange, *, has_room: bool) -> None:
        """`has_room` tells whether the service may keep one more connection."""
        if self._free.covers(exchange):
            await self._free.answer(exchange)
            return
        self.calls.add(call := QueuedCall(exchange, self._lender))
        try:
            await call.run(has_room=has_room)
        finally:
            self.calls.remove(call)
