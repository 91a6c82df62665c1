"""A client process that sends given requests at given times, through one channel.

First question: `{"target": TARGET, "options": {...}}` for a channel of gRPC's own, or `{"balancer": ADDRESS,
"keywords": {...}}` for a balanced channel. With `"memory": DIRECTORY`, that shares its counts only with the channels
that have the same directory, as if the others were on other hosts. Answer: null, when the channel is there.

Second question: `{"begin": SECONDS of the monotonic clock, "requests": [[at_s, work_s], ...], "timeout_s": SECONDS,
"padding": BYTES, "metadata": [[KEY, VALUE], ...]}`. Answer: the response time of each in seconds, or null if the call
failed. It counts from the moment at which the request was to come, so it includes whatever the client is late.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import grpc.aio

from balancing.children import answer, questions
from balancing.deployed_balancer import SERVICE_NAME
from balancing.work import WORK, WORK_PATH, Clock


async def _channel(question: Any, opened: AsyncExitStack) -> grpc.aio.Channel:
    if "balancer" in question:
        from quaestor_actors.client import host_calls  # noqa: PLC0415 - other clients are without
        from quaestor_actors.client.aio import Balancers, balanced_channel  # noqa: PLC0415

        if "memory" in question:
            host_calls.SHARED_MEMORY_DIRECTORY = Path(question["memory"])
        balancers = await opened.enter_async_context(Balancers([question["balancer"]]))
        return await opened.enter_async_context(balanced_channel(SERVICE_NAME, balancers, **question["keywords"]))
    channel = grpc.aio.insecure_channel(question["target"], list(question["options"].items()))
    await opened.enter_async_context(channel)
    await channel.channel_ready()
    return channel


async def _send(method: Any, question: Any) -> list[float | None]:
    clock, padding = Clock(question["begin"]), bytes(question["padding"])
    metadata = tuple(map(tuple, question["metadata"]))

    async def send(at_s: float, work_s: float) -> float | None:
        try:
            await method(WORK.pack(work_s) + padding, timeout=question["timeout_s"], metadata=metadata)
        except grpc.RpcError:
            return None
        return clock.now() - at_s

    calls = []
    for at_s, work_s in question["requests"]:
        if (pause := at_s - clock.now()) > 0:
            await asyncio.sleep(pause)
        calls.append(asyncio.create_task(send(at_s, work_s)))
    return [await call for call in calls]


async def _serve() -> None:
    asked = questions()
    async with AsyncExitStack() as opened:
        method: Any = (await _channel(await anext(asked), opened)).unary_unary(WORK_PATH)
        answer(None)
        async for question in asked:
            answer(await _send(method, question))


if __name__ == "__main__":
    asyncio.run(_serve())
