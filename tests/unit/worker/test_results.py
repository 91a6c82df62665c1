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


def respond(request, context):
    if request in {b"NOT_FOUND", b"INTERNAL"}:
        context.set_code(grpc.StatusCode[request.decode()])
    return {b"OK": b"", b"number": 7}.get(request)


def respond_twice(request, _context):
    yield b""
    yield b"" if request == b"OK" else 7


async def respond_on_the_loop(request, context):
    return respond(request, context)


async def respond_twice_on_the_loop(request, context):
    for response in respond_twice(request, context):
        yield response


def serializing_service(unary, stream):
    methods = {
        "Work": grpc.unary_unary_rpc_method_handler(unary, response_serializer=lambda data: data + b""),
        "Raw": grpc.unary_unary_rpc_method_handler(unary),
        "Stream": grpc.unary_stream_rpc_method_handler(stream, response_serializer=lambda data: data + b""),
    }
    return (grpc.method_handlers_generic_handler("Test", methods),)


class Raising(grpc.ServerInterceptor):
    def intercept_service(self, continuation, handler_call_details):
        if handler_call_details.method == "/Test/Raise":
            raise RuntimeError
        return continuation(handler_call_details)


class RaisingOnTheLoop(grpc.aio.ServerInterceptor):
    async def intercept_service(self, continuation, handler_call_details):
        return await Raising().intercept_service(continuation, handler_call_details)


def check_counts_against_the_client(port, load):
    calls = [("Work", each) for each in (b"OK", b"none", b"number", b"NOT_FOUND", b"INTERNAL")]
    calls += [("Raw", b"OK"), ("Raw", b"none"), ("Stream", b"OK"), ("Stream", b"number"), ("Raise", b"")]
    seen = [0, 0]
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        for method, request in calls:
            call = channel.unary_stream(f"/Test/{method}")(request, timeout=DEADLINE_S)
            with suppress(grpc.RpcError):
                list(call)
            seen[call.code() not in {grpc.StatusCode.OK, grpc.StatusCode.NOT_FOUND}] += 1
            wait_until(lambda: [load.report().answered_requests, load.report().failed_requests] == seen)
    assert seen[1] >= 5


def test__synchronous_server__counts_responses_that_cannot_be_serialized_and_interceptors_that_raise():
    load = ServiceLoad()
    handlers = serializing_service(respond, respond_twice)
    server = grpc.server(ThreadPoolExecutor(2), handlers, interceptors=[CountRequests(load), Raising()])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        check_counts_against_the_client(port, load)
    finally:
        server.stop(None).wait()


@pytest.mark.parametrize("is_on_a_thread", [True, False])
def test__asyncio_server__counts_responses_that_cannot_be_serialized_and_interceptors_that_raise(is_on_a_thread):
    load = ServiceLoad()

    def respond_and_stay(request, context):
        # A thread runs ahead of the serializer. If it ended first, its call would count as answered.
        before = load.report().failed_requests
        yield from respond_twice(request, context)
        wait_until(lambda: request == b"OK" or load.report().failed_requests > before)

    methods = (respond, respond_and_stay) if is_on_a_thread else (respond_on_the_loop, respond_twice_on_the_loop)

    async def serve():
        interceptors = [aio.CountRequests(load), RaisingOnTheLoop()]
        server = grpc.aio.server(handlers=serializing_service(*methods), interceptors=interceptors)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        try:
            await asyncio.to_thread(check_counts_against_the_client, port, load)
        finally:
            await server.stop(None)

    asyncio.run(serve())
