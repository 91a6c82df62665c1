"""Errors, futures and streams of the channels have the interface of gRPC's own, so interceptors work."""

from __future__ import annotations

import asyncio
import functools
import queue

import grpc
import pytest
from testbed.ports import free_port

from quaestor_actors import client
from quaestor_actors.client import aio

DEADLINE_S = 20.0


class Recording(
    grpc.UnaryUnaryClientInterceptor,
    grpc.UnaryStreamClientInterceptor,
    grpc.StreamUnaryClientInterceptor,
    grpc.StreamStreamClientInterceptor,
):
    """Records the status of each call, as interceptors for metrics do."""

    def __init__(self):
        self.codes = queue.SimpleQueue()

    def intercept_unary_unary(self, continuation, client_call_details, request):
        call = continuation(client_call_details, request)
        call.add_done_callback(lambda ended: self.codes.put(ended.code()))
        return call

    intercept_unary_stream = intercept_stream_unary = intercept_stream_stream = intercept_unary_unary


def test__interceptor__sees_each_call_once_whatever_its_tries(make_field):
    field, recording = make_field(workers=2), Recording()
    field.workers[0].refuses = True
    with (
        client.Balancers(field.addresses) as balancers,
        client.balanced_channel("Worker", balancers, idempotent=True) as balanced,
    ):
        channel = grpc.intercept_channel(balanced, recording)
        while not field.workers[0].requests:
            assert len(list(channel.unary_stream("/Echo/UnaryStream")(b"a", timeout=DEADLINE_S))) == 2
            assert recording.codes.get(timeout=DEADLINE_S) is grpc.StatusCode.OK
        field.workers[0].refuses = False
        channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=DEADLINE_S)
        channel.stream_unary("/Echo/StreamUnary").future(iter([b"a"]), timeout=DEADLINE_S).result()
        list(channel.stream_stream("/Echo/StreamStream")(request_iterator=iter([b"a"]), timeout=DEADLINE_S))
        assert [recording.codes.get(timeout=DEADLINE_S) for _ in range(3)] == [grpc.StatusCode.OK] * 3


def test__interceptor__gets_an_error_of_discovery_as_a_failed_call():
    recording = Recording()
    with client.Balancers([f"127.0.0.1:{free_port()}"]) as balancers:
        channel = grpc.intercept_channel(client.balanced_channel("Worker", balancers), recording)
        with pytest.raises(client.BalancersUnavailableError) as caught:
            channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=DEADLINE_S)
    assert recording.codes.get_nowait() is grpc.StatusCode.UNAVAILABLE
    error = caught.value
    assert (error.done(), error.running(), error.cancel(), error.exception()) == (True, False, False, error)


def test__futures_streams_and_errors__have_every_method_of_grpc_s_own(make_field):
    field = make_field(workers=1)
    with (
        grpc.insecure_channel(f"127.0.0.1:{field.workers[0].port}") as plain,
        client.Balancers(field.addresses) as balancers,
        client.balanced_channel("Worker", balancers) as balanced,
    ):

        def observe(channel, kind, method, request):
            call = getattr(channel, kind)(method)
            call = getattr(call, "future", call)(request, timeout=DEADLINE_S)
            if kind == "unary_stream" and request != b"fault":
                list(call)
            assert {name for name in dir(own) if not name.startswith("_")} <= set(dir(call))
            assert all(isinstance(call, each) for each in (grpc.Call, grpc.Future, grpc.RpcError))
            assert call.code().name in str(call)
            status = call.code(), call.details(), call.initial_metadata(), call.trailing_metadata()
            return status, call.exception() is None, call.done(), call.running(), call.is_active(), call.cancel()

        own = plain.unary_stream("/Echo/UnaryStream")(b"a")
        for case in (("unary_unary", "/Echo/UnaryUnary"), ("unary_stream", "/Echo/UnaryStream")):
            for request in (b"a", b"fault"):
                assert observe(balanced, *case, request) == observe(plain, *case, request)
        held = balanced.unary_unary("/Echo/UnaryUnary").future(b"hold")
        with pytest.raises(grpc.FutureTimeoutError):
            held.result(0.01)
        assert held.cancel()
        with pytest.raises(grpc.FutureCancelledError):
            held.result()


class AddingHeader(grpc.aio.UnaryUnaryClientInterceptor):
    def __init__(self):
        self.codes = []

    async def intercept_unary_unary(self, continuation, client_call_details, request):
        details = client_call_details._replace(metadata=grpc.aio.Metadata(("traceparent", "added")))
        call = await continuation(details, request)
        self.codes.append(await call.code())
        return call


class Counting(grpc.aio.UnaryStreamClientInterceptor):
    async def intercept_unary_stream(self, continuation, client_call_details, request):
        call = await continuation(client_call_details, request)

        async def count():
            async for message in call:
                yield len(message)
            if request == b"twice":
                # As an interceptor for retries does, in the task of the reader.
                async for message in await continuation(client_call_details, b"again"):
                    yield len(message)

        return count()


def test__asyncio__takes_interceptors_and_its_calls_have_the_whole_interface(make_field):
    field, adding = make_field(workers=1), AddingHeader()
    (worker,) = field.workers

    async def story():
        async with aio.Balancers(field.addresses) as balancers, asyncio.timeout(DEADLINE_S):
            async with aio.balanced_channel("Worker", balancers, interceptors=[adding, Counting()]) as channel:
                call = channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=5, compression=grpc.Compression.Gzip)
                assert 0 < call.time_remaining() <= 5
                assert await call == worker.answer("a")
                assert [each async for each in channel.unary_stream("/Echo/UnaryStream")(b"a")][-1] == len(b"last")
                assert len([each async for each in channel.unary_stream("/Echo/UnaryStream")(b"twice")]) == 4
                silent = channel.unary_stream("/Echo/UnaryStream")(b"greet")
                assert (await silent.initial_metadata())["greeting"] == "hello"
                assert silent.cancel()
            async with aio.balanced_channel("Nobody", balancers, interceptors=[adding], max_tries=1) as channel:
                with pytest.raises(client.NoLocationError):
                    await channel.unary_unary("/Echo/UnaryUnary")(b"a")
                with pytest.raises(client.NoLocationError):
                    await channel.stream_stream("/Echo/StreamStream")(iter([b"a"])).read()

    asyncio.run(story())
    assert worker.traces[0] == "added"
    assert adding.codes == [grpc.StatusCode.OK, grpc.StatusCode.UNAVAILABLE]


def test__asyncio__library_that_wraps_each_new_channel__sees_a_call_once(make_field, monkeypatch):
    field, adding, make = make_field(workers=1), AddingHeader(), grpc.aio.insecure_channel

    @functools.wraps(make)
    def make_intercepted(*arguments, interceptors=(), **named):
        return make(*arguments, interceptors=[adding, *interceptors], **named)

    async def call():
        async with aio.Balancers(field.addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            await channel.unary_unary("/Echo/UnaryUnary")(b"a", timeout=DEADLINE_S)

    monkeypatch.setattr(grpc.aio, "insecure_channel", make_intercepted)
    asyncio.run(call())
    assert adding.codes == [grpc.StatusCode.OK]
