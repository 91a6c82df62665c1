"""One service of a gateway, with its own queue, limits and room."""

from __future__ import annotations

from quaestor_actors.client.lending import Lender
from quaestor_actors.gateway.exchange import Exchange, Shared
from quaestor_actors.gateway.free_requests import FreeRequests
from quaestor_actors.gateway.queued_call import QueuedCall
from quaestor_actors.gateway.stored_routes import StoredRequests


class Service:
    def __init__(self, shared: Shared, lender: Lender, stored: StoredRequests | None) -> None:
        self.shared, self.watch, self.stored = shared, lender.watch, stored
        self.calls: set[QueuedCall] = set()
        self.connections = 0
        """Those of its calls, and of the requests that are about to be stored."""
        self._lender, self._free = lender, FreeRequests(shared.spec, lender.watch)

    async def answer(self, exchange: Exchange, *, has_room: bool) -> None:
        """`has_room` tells whether the service may keep one more connection."""
        if self._free.covers(exchange):
            await self._free.answer(exchange)
            return
        self.connections += 1
        try:
            if self.stored is not None and await self.stored.covers(exchange):
                await self.stored.submit(exchange, has_room=has_room)
            elif exchange.has_caller:
                await self._call(exchange, has_room=has_room)
        finally:
            self.connections -= 1

    async def _call(self, exchange: Exchange, *, has_room: bool) -> None:
        self.calls.add(call := QueuedCall(exchange, self._lender))
        try:
            await call.run(has_room=has_room)
        finally:
            self.calls.remove(call)
