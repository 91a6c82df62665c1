"""Lets a coroutine of a service with a queue work on after its call is cancelled, as a method on a thread does.

A cancelled coroutine would free its slot while a thread that it awaits still uses the model. So it is cancelled only
where it reads a request or writes a response. A stream that does neither in time costs its process.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

import grpc.aio

from quaestor_actors.util.time_to_finish import ABANDONED_STREAM_S
from quaestor_actors.worker.counting import Handler, function_of, with_function
from quaestor_actors.worker.gate import Gate

CANCELLATION_LAG_S = 0.01
"""gRPC ends the requests of a cancelled call a moment before it tells of the cancellation."""

shielded_tasks = set[asyncio.Task[Any]]()


def shield(handler: Handler, gate: Gate, on_task: Callable[[asyncio.Task[Any]], None]) -> Handler:
    """Return a handler whose method runs in a task of its own, which `on_task` gets."""
    function = function_of(handler)

    async def work(request: Any, call: _Context) -> Any:
        request = call.read_all(request) if handler.request_streaming else request
        if not inspect.isasyncgenfunction(function):
            return await function(request, call)
        async with aclosing(function(request, call)) as responses:
            async for response in responses:
                await call.write(response)
        return None

    def cut(task: asyncio.Task[Any]) -> None:
        gate.has_lost_work = True
        task.cancel()

    async def answer(request: Any, context: Any) -> Any:
        shielded_tasks.add(task := asyncio.create_task(work(request, call := _Context(context))))
        task.add_done_callback(shielded_tasks.discard)
        on_task(task)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            call.is_left = True
            if handler.response_streaming:
                limit = task.get_loop().call_later(ABANDONED_STREAM_S, cut, task)
                task.add_done_callback(lambda _: limit.cancel())
            raise

    return with_function(handler, answer)


class _Context:
    def __init__(self, context: Any) -> None:
        self._wrapped, self.is_left = context, False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._wrapped, name)

    async def read(self) -> Any:
        self._check()
        request = await self._wrapped.read()
        await self._check_read(request)
        return request

    async def read_all(self, requests: Any) -> AsyncIterator[Any]:
        async for request in requests:
            yield request
            self._check()
        await self._check_read(grpc.aio.EOF)

    async def write(self, response: Any) -> None:
        self._check()
        await self._wrapped.write(response)

    async def _check_read(self, request: Any) -> None:
        if request is grpc.aio.EOF:
            await asyncio.sleep(CANCELLATION_LAG_S)
        self._check()

    def _check(self) -> None:
        if self.is_left:
            raise asyncio.CancelledError
