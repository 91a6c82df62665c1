"""A client process that calls a service without pause, whatever becomes of the calls.

First question: `{"balancers": [ADDRESS, ...], "service": NAME, "method": "/SERVICE/METHOD", "channels": CHANNELS}`. For
each channel, CHANNELS has a name, how often it calls `per_second`, and perhaps `idempotent`. The answer comes when the
service has answered each of them; from then on they call.

Second question: anything. Then the calls end, and the answer has them by the names of the channels, each as
`[began, ended, failure]`: seconds on the monotonic clock, and an empty text if there was a response.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import grpc

from balancing.children import answer, questions
from quaestor_actors.client.aio import Balancers, balanced_channel

TIMEOUT_S = 5.0
"""Of each call, as in the manual of the client."""
_PAUSE_S = 0.05

Call = tuple[float, float, str]


async def _call(method: Callable[..., Any], calls: list[Call]) -> None:
    began, failure = time.monotonic(), ""
    try:
        await method(b"", timeout=TIMEOUT_S)
    except grpc.aio.AioRpcError as error:
        failure = f"{error.code().name}: {error.details()}"
    calls.append((began, time.monotonic(), failure))


async def _keep_calling(call: Callable[[], Coroutine[Any, Any, None]], per_second: int) -> None:
    """Begin calls at even distances; when cancelled, wait until all have ended."""
    loop = asyncio.get_running_loop()
    due = loop.time()
    running: set[asyncio.Task[None]] = set()
    try:
        while True:
            task = asyncio.create_task(call())
            running.add(task)
            task.add_done_callback(running.discard)
            due += 1 / per_second
            await asyncio.sleep(due - loop.time())
    finally:
        await asyncio.gather(*running)


async def _serve() -> None:
    asked = questions()
    async with AsyncExitStack() as opened:
        question = await anext(asked)
        found: dict[str, list[Call]] = {}
        tasks = []
        for name, channel in question["channels"].items():
            per_second = channel.pop("per_second")
            balancers = await opened.enter_async_context(Balancers(question["balancers"]))
            opening = balanced_channel(question["service"], balancers, **channel)
            method = (await opened.enter_async_context(opening)).unary_unary(question["method"])
            calls = found[name] = []
            while not calls or calls[-1][2]:
                await asyncio.sleep(_PAUSE_S)
                await _call(method, calls)
            calls.clear()
            tasks.append(asyncio.create_task(_keep_calling(partial(_call, method, calls), per_second)))
        answer(None)
        await anext(asked)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        answer(found)


if __name__ == "__main__":
    asyncio.run(_serve())
