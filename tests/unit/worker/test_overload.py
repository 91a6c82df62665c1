"""Which calls an overloaded server refuses."""

from __future__ import annotations

import asyncio
import math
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

    def admit(self, *, waited_s=0.0, timeout_s=2.0, requests=2):
        remaining_s = None if timeout_s is None else timeout_s - waited_s
        return self.guard.admit(arrived_at=self.now - waited_s, remaining_s=remaining_s, requests=requests, capacity=1)

    def call(self, **arguments):
        """Return whether a call of 1 s is admitted."""
        with self.admit(**arguments) as is_admitted:
            self.now += is_admitted
        return is_admitted


@pytest.fixture
def server(monkeypatch):
    """A server that has just become overloaded."""
    server = Server(monkeypatch)
    assert [server.call(waited_s=1.5) for _ in range(4)] == [True, True, True, False]
    return server


def test__overloaded_server__refuses_calls_that_lack_the_time__and_only_for_a_while(server):
    assert [server.call(waited_s=each) for each in (1.2, 0.5)] == [False, True]
    assert server.call(waited_s=1.5, timeout_s=None)
    assert server.call(waited_s=1.5, requests=1), "no other call needs the time"
    server.now += overload.REFUSING_TIMEOUTS * 2
    assert server.call(waited_s=1.5)


def test__calls_that_wait_inside_their_method__count_as_turns__but_streams_do_not(server):
    assert server.call(requests=9)
    with server.admit(timeout_s=None):
        assert not server.call()
        assert server.call(timeout_s=0.5), "nothing shows that such calls are long"


def test__a_miss_now_and_then__is_no_overload(monkeypatch):
    server = Server(monkeypatch)
    assert all(server.call(waited_s=0.5 if number % 20 else 1.5) for number in range(200))


def overloaded_load():
    """Return the load of a server that is full, and whose calls take far longer than the deadline of the tests."""
    load = ServiceLoad(request_capacity=1, current_requests=2)
    guard = load._guard
    guard._refuses_until = math.inf
    guard._running.append(None)
    guard._turns[DEADLINE_S].record(1000)
    guard._turns[DEADLINE_S / 2].record(1000)
    return load


def service(work):
    return (grpc.method_handlers_generic_handler("Test", {"Work": grpc.unary_unary_rpc_method_handler(work)}),)


def call(port, **options):
    """Return the response, or the status of a refusal that a channel repeats in a queue, even with one try."""
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        future = channel.unary_unary("/Test/Work").future(b"a", **options)
        if future.code() is grpc.StatusCode.OK:
            return future.result()
        once = CallTries(RetryBudget(), max_tries=1, timeout_s=None)
        once.is_queued = True
        assert once.should_retry(future, ServiceLocation("Test", "127.0.0.1", port)), future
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
