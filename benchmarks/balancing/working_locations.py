"""A process with several servers, each with its own port, load and line of requests; they report by our worker SDK.

Question: `{"servers": [the fields of a Server, ...], "has_orca": true}`. Answer: their ports, once they listen. Without
ORCA, only the balancer hears of their loads.
Question: `{"begin": SECONDS}`, the beginning of the run on the monotonic clock. Answer: null.
"""

from __future__ import annotations

import asyncio
from contextlib import nullcontext

from balancing.children import answer, questions
from balancing.deployed_balancer import HOST_NAME, SERVICE_NAME
from balancing.simulation import Server
from balancing.work import Clock, handler
from quaestor_actors.worker import ServiceLoad
from quaestor_actors.worker.aio import CountRequests, WorkerServer


async def _started(server: Server, clock: Clock, *, has_orca: bool) -> WorkerServer:
    load = ServiceLoad(request_capacity=server.capacity)
    interceptors = [CountRequests(load)] if has_orca else []
    worker = WorkerServer(
        port=0, host_name=HOST_NAME, loads={SERVICE_NAME: load}, interceptors=interceptors, grace_s=0.0
    )
    service = handler(server, clock, count=nullcontext if has_orca else load.request)
    worker.grpc_server.add_generic_rpc_handlers((service,))
    await worker.start()
    return worker


async def _serve() -> None:
    clock = Clock()
    workers: list[WorkerServer] = []
    async for question in questions():
        if "begin" in question:
            clock.begin = question["begin"]
            answer(None)
        else:
            has_orca = question.get("has_orca", True)
            started = [await _started(Server(**each), clock, has_orca=has_orca) for each in question["servers"]]
            workers += started
            answer([worker.port for worker in started])
    await asyncio.gather(*(worker.stop() for worker in workers))


if __name__ == "__main__":
    asyncio.run(_serve())
