"""A server that does nothing: it decodes each request of DiscoverTopServices, and sends constant bytes.

Question: `{"kind": "own"}` for the balancer's kind of server, which answers on gRPC's own thread, or `{"kind": "aio"}`
for grpc.aio, which is slower. Answer: its port.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any

import grpc
import grpc.aio

from balancing.children import answer, questions
from balancing.deployed_balancer import HOST_NAME, SERVICE_NAME, target
from quaestor_actors.adapters.balancing.methods import (
    Handler,
    InlineExecutor,
    ThreadPerCallExecutor,
    add_rpc_handlers,
)
from quaestor_actors.rpc import service_discovery_pb2

OWN_KIND, AIO_KIND = "own", "aio"

_LOCATION = service_discovery_pb2.ServiceLocationMsg(service_name=SERVICE_NAME, host_name=HOST_NAME, port=65535)
_RESPONSE = service_discovery_pb2.DiscoverServicesResponse(service_locations=[_LOCATION]).SerializeToString()


def _listen(server: Any, function: Callable[..., Any]) -> int:
    handler: grpc.RpcMethodHandler[Any, Any] = grpc.unary_unary_rpc_method_handler(
        function, request_deserializer=service_discovery_pb2.DiscoverServicesRequest.FromString
    )
    service = service_discovery_pb2.DESCRIPTOR.services_by_name["ServiceDiscoveryGrpc"].full_name
    add_rpc_handlers(server, service, {"DiscoverTopServices": handler})
    return int(server.add_insecure_port(target(0)))


def _start_own_kind(running: AsyncExitStack) -> int:
    server = grpc.server(ThreadPerCallExecutor())
    port = _listen(server, Handler(lambda _request, _context: _RESPONSE, InlineExecutor()))
    server.start()
    running.callback(server.stop, None)
    return port


async def _start_aio(running: AsyncExitStack) -> int:
    async def respond(_request: object, _context: object) -> bytes:
        return _RESPONSE

    server = grpc.aio.server()
    port = _listen(server, respond)
    await server.start()
    running.push_async_callback(server.stop, None)
    return port


async def _serve() -> None:
    async with AsyncExitStack() as running:
        async for question in questions():
            answer(_start_own_kind(running) if question["kind"] == OWN_KIND else await _start_aio(running))


if __name__ == "__main__":
    asyncio.run(_serve())
