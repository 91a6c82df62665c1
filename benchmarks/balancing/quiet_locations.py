"""A process with many quiet workers: each has a port, a health service and loads of its own, and never works.

Question `{"count": 250}`: answer the ports, once they listen.
Question `{"port": 5161, "serving": false}`: this one reports that. Answer: when it was told to, in seconds of the
monotonic clock.
"""

from __future__ import annotations

import asyncio
import itertools
import time

from balancing.children import answer, questions
from balancing.deployed_balancer import HOST_NAME, SERVICE_NAME
from quaestor_actors.worker import ServiceLoad
from quaestor_actors.worker.aio import WorkerServer

_GRACE_S = 0.0


async def _started() -> WorkerServer:
    loads = {SERVICE_NAME: ServiceLoad(request_capacity=2)}
    server = WorkerServer(port=0, host_name=HOST_NAME, loads=loads, grace_s=_GRACE_S)
    await server.start()
    return server


async def _serve() -> None:
    servers: list[WorkerServer] = []
    async for question in questions():
        if "serving" in question:
            server = next(server for server in servers if server.port == question["port"])
            at = time.monotonic()
            server.set_serving(is_serving=question["serving"])
            answer(at)
            continue
        started = [await _started() for _ in itertools.repeat(None, question["count"])]
        servers += started
        answer([server.port for server in started])
    await asyncio.gather(*(server.stop() for server in servers))


if __name__ == "__main__":
    asyncio.run(_serve())
