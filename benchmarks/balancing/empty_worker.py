"""A process with one server whose only method does nothing: a plain one of gRPC, or one of our worker SDK.

Question: `{"is_aio": false, "has_sdk": true}`. Answer: its port. Both synchronous servers have the same number of
threads. The SDK's server counts its requests, as in the manual.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from typing import Any

import grpc
import grpc.aio

from balancing.children import answer, questions
from balancing.deployed_balancer import HOST_NAME, SERVICE_NAME, target
from balancing.work import WORK_PATH
from quaestor_actors import worker
from quaestor_actors.worker import aio
from quaestor_actors.worker.server import DEFAULT_REQUEST_THREADS


def _respond(_request: bytes, _context: object) -> bytes:
    return b""


async def _respond_on_loop(_request: bytes, _context: object) -> bytes:
    return b""


def _add_method(server: Any, function: Any) -> None:
    """Register the method as generated code does."""
    _, service, method = WORK_PATH.split("/")
    handlers: dict[str, Any] = {method: grpc.unary_unary_rpc_method_handler(function)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(service, handlers),))
    server.add_registered_method_handlers(service, handlers)


def _start_synchronous(running: AsyncExitStack, *, has_sdk: bool) -> int:
    if has_sdk:
        load = worker.ServiceLoad(request_capacity=DEFAULT_REQUEST_THREADS)
        ours = worker.WorkerServer(
            port=0, host_name=HOST_NAME, loads={SERVICE_NAME: load}, interceptors=[worker.CountRequests(load)]
        )
        _add_method(ours.grpc_server, _respond)
        ours.start()
        running.callback(ours.stop)
        return ours.port
    server = grpc.server(ThreadPoolExecutor(DEFAULT_REQUEST_THREADS))
    _add_method(server, _respond)
    port = server.add_insecure_port(target(0))
    server.start()
    running.callback(server.stop, None)
    return port


async def _start_aio(running: AsyncExitStack, *, has_sdk: bool) -> int:
    if has_sdk:
        load = worker.ServiceLoad(request_capacity=DEFAULT_REQUEST_THREADS)
        ours = aio.WorkerServer(
            port=0, host_name=HOST_NAME, loads={SERVICE_NAME: load}, interceptors=[aio.CountRequests(load)]
        )
        _add_method(ours.grpc_server, _respond_on_loop)
        await ours.start()
        running.push_async_callback(ours.stop)
        return ours.port
    server = grpc.aio.server()
    _add_method(server, _respond_on_loop)
    port = server.add_insecure_port(target(0))
    await server.start()
    running.push_async_callback(server.stop, None)
    return port


async def _serve() -> None:
    async with AsyncExitStack() as running:
        async for question in questions():
            if question["is_aio"]:
                answer(await _start_aio(running, has_sdk=question["has_sdk"]))
            else:
                answer(_start_synchronous(running, has_sdk=question["has_sdk"]))


if __name__ == "__main__":
    asyncio.run(_serve())
