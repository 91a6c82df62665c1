"""A process with several servers that know nothing of quaestor: plain grpc.aio, with gRPC's health service.

First question: `{"servers": [the fields of a Server, ...]}`. Answer: their ports, once they listen.
Second question: `{"begin": SECONDS}`, the beginning of the run on the monotonic clock. Answer: null.
"""

from __future__ import annotations

import asyncio
from typing import Any

import grpc.aio
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from balancing.children import answer, questions
from balancing.deployed_balancer import SERVICE_NAME, target
from balancing.simulation import Server
from balancing.work import Clock, handler


class _Location:
    """One server."""

    def __init__(self, server: Server, clock: Clock) -> None:
        self._joins_at_s, self._clock = server.joins_at_s, clock
        self._health: Any = health.aio.HealthServicer()
        self.grpc_server = grpc.aio.server(handlers=(handler(server, clock),))
        health_pb2_grpc.add_HealthServicer_to_server(self._health, self.grpc_server)
        self.port = self.grpc_server.add_insecure_port(target(0))

    async def start(self) -> None:
        await self._say(is_serving=self._joins_at_s < 0)
        await self.grpc_server.start()

    async def join(self) -> None:
        if self._joins_at_s >= 0:
            await asyncio.sleep(self._joins_at_s - self._clock.now())
            await self._say(is_serving=True)

    async def _say(self, *, is_serving: bool) -> None:
        response = health_pb2.HealthCheckResponse
        for name in ("", SERVICE_NAME):
            await self._health.set(name, response.SERVING if is_serving else response.NOT_SERVING)


async def _serve() -> None:
    clock = Clock()
    locations: list[_Location] = []
    joining: list[asyncio.Task[None]] = []
    async for question in questions():
        if "begin" in question:
            clock.begin = question["begin"]
            joining = [asyncio.create_task(location.join()) for location in locations]
            answer(None)
        else:
            locations = [_Location(Server(**each), clock) for each in question["servers"]]
            await asyncio.gather(*(location.start() for location in locations))
            answer([location.port for location in locations])
    for task in joining:
        task.cancel()
    await asyncio.gather(*(location.grpc_server.stop(None) for location in locations))


if __name__ == "__main__":
    asyncio.run(_serve())
