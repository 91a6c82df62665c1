"""Which calls an overloaded server refuses."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count

import grpc
import pytest
from testbed.waiting import wait_until

from quaestor_actors.client import ServiceLocation
from quaestor_actors.client.connections import Connection
from quaestor_actors.client.status import name_member, read_status
from quaestor_actors.core.balancing.call_result import End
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


def test__lasting_overload__is_refused_without_a_break(server):
    while server.now < 5 * overload.REFUSING_TIMEOUTS * 2:
        assert [server.call(waited_s=each) for each in (0.5, 1.5)] == [True, False]


def test__calls_that_wait_inside_their_method__count_as_turns__but_streams_do_not(server):
    assert server.call(requests=9)
    with server.admit(timeout_s=None):
        assert not server.call()
        assert server.call(timeout_s=0.5), "nothing shows that such calls are long"


def test__a_miss_now_and_then__is_no_overload(monkeypatch):
    server = Server(monkeypatch)
    assert all(server.call(waited_s=0.5 if number % 20 else 1.5) for number in range(200))


def service(work):
    return (grpc.method_handlers_generic_handler("Test", {"Work": grpc.unary_unary_rpc_method_handler(work)}),)


def call(port, request=b"a", **options):
    """Return the status of a call that fails. A refusal is one that a channel knows as such."""
    location = ServiceLocation("Test", "127.0.0.1", port)
    with grpc.insecure_channel(location.address, name_member(location, ())) as channel:
        grpc.channel_ready_future(channel).result(DEADLINE_S)
        future = channel.unary_unary("/Test/Work").future(request, **options)
        if future.code() is not grpc.StatusCode.DEADLINE_EXCEEDED:
            assert read_status(future, Connection(location, channel), None).end is End.REFUSED, future
        return future.code(), future.details()


class SlowWork:
    """A call with a deadline takes a little too long, and one without lasts until it is released."""

    def __init__(self):
        self.begun, self.released = [], threading.Event()

    def on_thread(self, request, context):
        self.begun.append(request)
        self.released.wait(DEADLINE_S if request == b"patient" else context.time_remaining() + 0.05)
        return request

    async def on_loop(self, request, context):
        return await asyncio.to_thread(self.on_thread, request, context)


@contextmanager
def occupied(port, work):
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        patient = channel.unary_unary("/Test/Work").future(b"patient")
        try:
            wait_until(lambda: work.begun, what="the call without a deadline")
            yield
        finally:
            work.released.set()
        assert patient.result(DEADLINE_S) == b"patient"


def expect_misses_and_then_refusals(port, work):
    requests = (b"%d" % number for number in count())

    def find_refused():
        return call(port, request := next(requests), timeout=0.2) == DEADLINE_REFUSAL and request

    with occupied(port, work):
        refused = wait_until(find_refused, what="the SDK's refusal")
    assert len(work.begun) > overload.MISSES_TO_REFUSE
    assert refused not in work.begun


@contextmanager
def sync_server(work, **arguments):
    server = grpc.server(ThreadPoolExecutor(4), service(work.on_thread), **arguments)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield port
    finally:
        server.stop(None).wait()


def test__synchronous_server__refuses_after_missed_deadlines__so_that_channels_know_it():
    work = SlowWork()
    with sync_server(work, interceptors=[CountRequests(ServiceLoad(request_capacity=1))]) as port:
        expect_misses_and_then_refusals(port, work)


@pytest.mark.parametrize("method", ["on_loop", "on_thread"])
@pytest.mark.long
def test__asyncio_server__refuses_too(method):
    work = SlowWork()

    async def serve():
        with ThreadPoolExecutor(4) as threads:
            interceptors = [aio.CountRequests(ServiceLoad(request_capacity=1))]
            server = grpc.aio.server(threads, service(getattr(work, method)), interceptors)
            port = server.add_insecure_port("127.0.0.1:0")
            await server.start()
            try:
                await asyncio.to_thread(expect_misses_and_then_refusals, port, work)
            finally:
                await server.stop(None)

    asyncio.run(serve())
