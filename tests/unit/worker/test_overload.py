"""Which calls an overloaded server refuses."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from testbed.waiting import wait_until

from quaestor_actors.client import ServiceLocation
from quaestor_actors.client.retries import CallTries, RetryBudget
from quaestor_actors.util.server_errors import DEADLINE_REFUSAL
from quaestor_actors.worker import CountRequests, ServiceLoad, aio, overload

DEADLINE_S = 20.0


class Server:
    """Has a capacity of 1, and a clock of its own."""

    def __init__(self, monkeypatch):
        self.guard, self.now = overload.OverloadGuard(), 0.0
        monkeypatch.setattr(overload, "monotonic", lambda: self.now)

    def call(self, remaining_s, *, requests=2):
        with self.guard.admit(remaining_s, requests=requests, capacity=1) as is_admitted:
            self.now += is_admitted
        return is_admitted


def test__only_after_a_missed_deadline__a_full_server_refuses_calls_that_lack_the_time(monkeypatch):
    server = Server(monkeypatch)
    assert all([server.call(9), server.call(0.5, requests=1), server.call(0.5)])
    assert [server.call(each) for each in (0.9, 1.5, None)] == [False, True, True]
    assert server.call(0.9, requests=1), "no other call needs the time"
    server.now += overload.OVERLOAD_MEMORY_S
    assert server.call(0.9)


def test__calls_that_wait_inside_their_method__count_as_turns(monkeypatch):
    server = Server(monkeypatch)
    server.call(0.5)
    with server.guard.admit(None, requests=1, capacity=1), server.guard.admit(None, requests=2, capacity=1):
        assert [server.call(each, requests=3) for each in (4.9, 5.2)] == [False, True]


def overloaded_load():
    """Return the load of a server that is full, and whose calls take far longer than any deadline of the tests."""
    load = ServiceLoad(request_capacity=1, current_requests=2)
    with load.admit(0.0):
        pass
    load._overload_guard._turns.record(1000)
    return load


def service(work):
    return (grpc.method_handlers_generic_handler("Test", {"Work": grpc.unary_unary_rpc_method_handler(work)}),)


def call(port, **options):
    """Return the response, or the status of a refusal that a channel repeats even with one try."""
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        future = channel.unary_unary("/Test/Work").future(b"a", **options)
        if future.code() is grpc.StatusCode.OK:
            return future.result()
        once = CallTries(RetryBudget(), max_tries=1, timeout_s=None)
        assert once.should_retry_after_failure(future, ServiceLocation("Test", "127.0.0.1", port)), future
        return future.code(), future.details()


def test__synchronous_server__refuses_so_that_channels_know_it():
    load, released = overloaded_load(), threading.Event()
    handlers = service(lambda request, _: released.wait(DEADLINE_S) and request)
    server = grpc.server(ThreadPoolExecutor(2), handlers, interceptors=[CountRequests(load)], maximum_concurrent_rpcs=1)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    with ThreadPoolExecutor(1) as thread:
        try:
            patient = thread.submit(call, port)
            wait_until(lambda: load.current_requests == 3, what="the call without a deadline")
            assert "Concurrent RPC limit" in call(port, timeout=DEADLINE_S)[1]
            released.set()
            assert patient.result() == b"a"
            wait_until(lambda: call(port, timeout=DEADLINE_S) == DEADLINE_REFUSAL, what="the SDK's refusal")
        finally:
            released.set()
            server.stop(None).wait()


@pytest.mark.parametrize("is_coroutine", [True, False])
def test__asyncio_server__refuses_too(is_coroutine):
    begun = []

    async def work(request, _context):
        begun.append(request)

    async def serve():
        handlers = service(work if is_coroutine else lambda request, _: begun.append(request))
        with ThreadPoolExecutor(1) as threads:
            server = grpc.aio.server(threads, handlers, [aio.CountRequests(overloaded_load())])
            port = server.add_insecure_port("127.0.0.1:0")
            await server.start()
            try:
                return await asyncio.to_thread(call, port, timeout=DEADLINE_S)
            finally:
                await server.stop(None)

    assert (asyncio.run(serve()), begun) == (DEADLINE_REFUSAL, [])


def test__asyncio_server_at_grpcs_own_limit__is_known_to_refuse():
    async def serve():
        begun = asyncio.Event()

        async def work(_request, _context):
            begun.set()
            await asyncio.Event().wait()

        server = grpc.aio.server(handlers=service(work), maximum_concurrent_rpcs=1)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            try:
                _running = channel.unary_unary("/Test/Work")(b"")
                await asyncio.wait_for(begun.wait(), DEADLINE_S)
                return await asyncio.to_thread(call, port, timeout=DEADLINE_S)
            finally:
                await server.stop(None)

    assert "Concurrent RPC limit" in asyncio.run(serve())[1]
