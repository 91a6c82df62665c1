"""The results that both kinds of server count for the balancer."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import grpc
import pytest
from testbed.waiting import wait_until

from quaestor_actors.worker import CountRequests, ServiceLoad, aio

DEADLINE_S = 20.0


def service(work):
    return (grpc.method_handlers_generic_handler("Test", {"Work": grpc.unary_unary_rpc_method_handler(work)}),)


def make_calls(port, load):
    def expect(answered, failed):
        wait_until(lambda: (load.report().answered_requests, load.report().failed_requests) == (answered, failed))

    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        work = channel.unary_unary("/Test/Work")
        for method, request in ((work, b"OK"), (work, b"NOT_FOUND"), (work, b"INTERNAL")):
            with suppress(grpc.RpcError):
                method(request, timeout=DEADLINE_S)
        expect(2, 1)
        with pytest.raises(grpc.RpcError, match="UNIMPLEMENTED"):
            channel.unary_unary("/Test/Missing")(b"", timeout=DEADLINE_S)
        expect(2, 2)
        cancelled = work.future(b"hang", timeout=1000)
        wait_until(lambda: load.current_requests == 1)
        cancelled.cancel()
        with pytest.raises(grpc.RpcError, match="DEADLINE_EXCEEDED"):
            work(b"hang", timeout=1)
        work(b"OK", timeout=DEADLINE_S)
        expect(3, 3)


def test__synchronous_server__counts_errors_unknown_methods_and_calls_that_hang():
    load, released = ServiceLoad(), threading.Event()

    def work(request, context):
        if request == b"hang":
            released.wait()
        elif request != b"OK":
            context.abort(grpc.StatusCode[request.decode()], "")
        return b""

    server = grpc.server(ThreadPoolExecutor(4), service(work), interceptors=[CountRequests(load)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        make_calls(port, load)
    finally:
        released.set()
        server.stop(None).wait()
    wait_until(lambda: not load.current_requests)
    assert (load.report().answered_requests, load.report().failed_requests) == (3, 3)


def test__asyncio_server__counts_the_same():
    load = ServiceLoad()

    async def work(request, context):
        if request == b"hang":
            await asyncio.Event().wait()
        elif request != b"OK":
            await context.abort(grpc.StatusCode[request.decode()], "")
        return b""

    async def serve():
        server = grpc.aio.server(handlers=service(work), interceptors=[aio.CountRequests(load)])
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        try:
            await asyncio.to_thread(make_calls, port, load)
        finally:
            await server.stop(None)

    asyncio.run(serve())
