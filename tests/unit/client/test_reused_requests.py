"""A call sends its request as it was when the call was made, however long it waits, and however often it is tried."""

import asyncio
import contextvars
import threading
from contextlib import ExitStack

import grpc
import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest
from testbed.waiting import wait_until

from quaestor_actors import client
from quaestor_actors.client import aio

DEADLINE_S = 20.0
KINDS = "unary_unary", "unary_stream", "stream_unary", "stream_stream"


def encode(request):
    return request.service.encode()


def bind(channel, kind):
    return getattr(channel, kind)(f"/Echo/{kind.title().replace('_', '')}", encode)


def call_each_kind(channel, **options):
    """Return the calls by the text that each must send. They share one request, and one list of metadata."""
    request, metadata, calls = HealthCheckRequest(), [], {}
    for kind in KINDS:
        request.service, metadata[:] = kind, [["traceparent", kind]]
        method, given = bind(channel, kind), iter([request]) if kind.startswith("stream") else request
        calls[kind] = getattr(method, "future", method)(given, timeout=DEADLINE_S, metadata=metadata, **options)
    request.service = metadata[0][1] = "changed"
    return calls


def list_sent(worker):
    return sorted(zip(map(bytes.decode, worker.requests), worker.traces, strict=True))


@pytest.mark.parametrize("has_queue", [False, True])
def test__blocking_calls_that_wait__send_what_they_were_given(make_field, has_queue):
    field = make_field(workers=0, has_queue=has_queue)
    with client.Balancers(field.addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
        calls, request, taken = call_each_kind(channel, wait_for_ready=True), HealthCheckRequest(service="lazy"), []

        def encode_and_tell(each):
            taken.append(encode(each))
            return taken[-1]

        lazy = channel.stream_unary("/Echo/StreamUnary", encode_and_tell).future(
            (each for each in [request]), timeout=DEADLINE_S, metadata=[("traceparent", "lazy")], wait_for_ready=True
        )
        wait_until(lambda: taken, what="the generator's first request")
        request.service = "changed"
        worker = field.start_worker()
        field.offer()
        for kind, call in calls.items():
            assert (next(call) if kind.endswith("stream") else call.result()) == worker.answer(kind)
        assert lazy.result() == worker.answer("lazy")
    assert list_sent(worker) == sorted((each, each) for each in (*KINDS, "lazy"))


def test__generator_of_a_call_that_waits__runs_on_one_thread__in_the_context_of_its_caller(make_field):
    field, tenant, threads = make_field(workers=1, has_queue=True), contextvars.ContextVar("tenant"), set()

    def generate():
        while True:
            threads.add(threading.current_thread())
            yield HealthCheckRequest(service=tenant.get("none"))

    tenant.set("ours")
    with client.Balancers(field.addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
        stream = bind(channel, "stream_stream")(generate(), timeout=DEADLINE_S)
        assert [next(stream) for _ in range(3)] == [field.workers[0].answer("ours")] * 3
        stream.cancel()
        (thread,) = threads
        thread.join(DEADLINE_S)
        assert not thread.is_alive()


class Passing(grpc.aio.UnaryUnaryClientInterceptor):
    async def intercept_unary_unary(self, continuation, client_call_details, request):
        return await continuation(client_call_details, request)


@pytest.mark.parametrize("interceptors", [[], [Passing()]], ids=["plain", "intercepted"])
def test__asyncio_calls_that_wait__send_what_they_were_given(make_field, interceptors):
    field = make_field(workers=1, has_queue=True)
    (worker,) = field.workers

    async def play():
        async with (
            aio.Balancers(field.addresses) as balancers,
            aio.balanced_channel("Worker", balancers, interceptors=interceptors) as channel,
        ):
            for kind, call in call_each_kind(channel).items():
                assert await (call.read() if kind.endswith("stream") else call) == worker.answer(kind)

    asyncio.run(play())
    assert list_sent(worker) == sorted((each, each) for each in KINDS)


@pytest.mark.parametrize("kind", ["unary_unary", "unary_stream"])
@pytest.mark.parametrize("package", [client, aio], ids=["blocking", "asyncio"])
def test__retry__sends_what_the_first_try_has_sent(make_field, package, kind):
    field, request = make_field(workers=0), HealthCheckRequest(service="first")
    worker = field.start_worker()
    field.offer()

    def refuse_once(sent, context):
        worker.requests.append(sent)
        if len(worker.requests) == 1:
            request.service = "changed"
            context.abort(grpc.StatusCode.UNAVAILABLE, "refused")
        yield sent

    handlers = {"Do": grpc.unary_stream_rpc_method_handler(refuse_once)}
    worker._server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Once", handlers)])

    async def call_on_loop():
        async with aio.Balancers(field.addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            call = getattr(channel, kind)("/Once/Do", encode)(request, timeout=DEADLINE_S, metadata=[client.IDEMPOTENT])
            return await (call.read() if kind.endswith("stream") else call)

    with ExitStack() as stack:
        if package is aio:
            answer = asyncio.run(call_on_loop())
        else:
            balancers = stack.enter_context(client.Balancers(field.addresses))
            channel = stack.enter_context(client.balanced_channel("Worker", balancers))
            answer = getattr(channel, kind)("/Once/Do", encode)(
                request, timeout=DEADLINE_S, metadata=[client.IDEMPOTENT]
            )
        assert (answer if isinstance(answer, bytes) else next(answer), worker.requests) == (b"first", [b"first"] * 2)
