"""Balanced channels in programs that use OpenTelemetry, with its own instrumentation of gRPC."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Any

import grpc
import pytest
from opentelemetry.instrumentation.grpc import GrpcAioInstrumentorClient, GrpcInstrumentorClient
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import Span

from quaestor_actors import client
from quaestor_actors.client import aio

DEADLINE_S = 20.0
HEADER = "traceparent"
CALLS = ("UnaryUnary", "UnaryStream", "StreamUnary", "StreamStream")


class Traces:
    """The spans of this process, and the traces that servers see."""

    def __init__(self) -> None:
        self.exporter = InMemorySpanExporter()
        self.provider = TracerProvider()
        self.provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.tracer = self.provider.get_tracer("test")

    @staticmethod
    def number_of(span: Span) -> str:
        """Return the number of a span's trace, as the header has it."""
        return f"{span.get_span_context().trace_id:032x}"

    def names(self) -> list[str]:
        """Return the names of the spans since the last call, without questions to balancers."""
        names = [span.name for span in self.exporter.get_finished_spans() if "Discover" not in span.name]
        self.exporter.clear()
        return names


@pytest.fixture
def traces() -> Iterator[Traces]:
    """Instrument the clients of both kinds."""
    made = Traces()
    instrumentors = GrpcInstrumentorClient(), GrpcAioInstrumentorClient()
    for each in instrumentors:
        each.instrument(tracer_provider=made.provider)
    yield made
    for each in instrumentors:
        each.uninstrument()


def call_synchronously(addresses: list[str], metadata: Any = None) -> None:
    """Make a call of each kind."""
    options = {"timeout": DEADLINE_S, "metadata": metadata}
    with client.Balancers(addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
        channel.unary_unary("/Echo/UnaryUnary")(b"a", **options)
        list(channel.unary_stream("/Echo/UnaryStream")(b"a", **options))
        channel.stream_unary("/Echo/StreamUnary")(iter([b"a"]), **options)
        list(channel.stream_stream("/Echo/StreamStream")(iter([b"a"]), **options))


def call_with_asyncio(addresses: list[str], metadata: Any = None) -> None:
    options = {"timeout": DEADLINE_S, "metadata": metadata}

    async def call() -> None:
        async with aio.Balancers(addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            await channel.unary_unary("/Echo/UnaryUnary")(b"a", **options)
            assert [each async for each in channel.unary_stream("/Echo/UnaryStream")(b"a", **options)]
            await channel.stream_unary("/Echo/StreamUnary")(iter([b"a"]), **options)
            assert [each async for each in channel.stream_stream("/Echo/StreamStream")(iter([b"a"]), **options)]

    asyncio.run(call())


BOTH = pytest.mark.parametrize("call", [call_synchronously, pytest.param(call_with_asyncio, marks=pytest.mark.long)])


@BOTH
def test__calls_of_each_kind__continue_the_trace(make_field: Any, traces: Traces, call: Any) -> None:
    field = make_field(workers=1)
    with traces.tracer.start_as_current_span("root") as root:
        call(field.addresses)
    assert [trace.split("-")[1] for trace in field.workers[0].traces] == [traces.number_of(root)] * len(CALLS)


@pytest.mark.long
def test__each_try__continues_the_trace(make_field: Any, traces: Traces) -> None:
    field = make_field(workers=2)
    field.workers[0].refuses = True
    with client.Balancers(field.addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
        for method in (channel.unary_unary("/Echo/UnaryUnary"), channel.unary_stream("/Echo/UnaryStream")):
            with traces.tracer.start_as_current_span("root") as root:
                while not field.workers[0].traces:
                    list(method(b"a", timeout=DEADLINE_S, metadata=[client.IDEMPOTENT]))
            seen = {trace.split("-")[1] for worker in field.workers for trace in worker.traces}
            assert seen == {traces.number_of(root)}
            for worker in field.workers:
                worker.traces.clear()


@pytest.mark.long
@BOTH
def test__header_of_the_program__passes_without_opentelemetry(make_field: Any, call: Any) -> None:
    field = make_field(workers=1)
    own = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    call(field.addresses, metadata=((HEADER, own),))
    assert field.workers[0].traces == [own] * 4


@pytest.mark.long
def test__calls__have_the_names_of_their_methods(make_field: Any, traces: Traces) -> None:
    field = make_field(workers=1)
    call_with_asyncio(field.addresses)
    assert sorted(traces.names()) == sorted(f"/Echo/{kind}" for kind in CALLS)


@pytest.mark.long
def test__stream_of_responses__can_still_be_cancelled_and_asked(make_field: Any, traces: Traces) -> None:
    field = make_field(workers=1)
    with client.Balancers(field.addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
        method = channel.unary_stream("/Echo/UnaryStream")
        stream = method(b"a", timeout=DEADLINE_S)
        assert len(list(stream)) == 2
        assert stream.code() is grpc.StatusCode.OK
        stream = method(b"hold", timeout=DEADLINE_S)
        next(stream)
        assert stream.cancel()
        assert stream.code() is grpc.StatusCode.CANCELLED
    assert "/Echo/UnaryStream" not in traces.names()


def test__asyncio_stream_that_fails_before_its_first_message__raises(make_field: Any, traces: Traces) -> None:
    async def call() -> None:
        async with aio.Balancers(addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            async for _ in channel.unary_stream("/Echo/UnaryStream")(b"fault", timeout=DEADLINE_S):
                pass

    addresses = make_field(workers=1).addresses
    with pytest.raises(grpc.RpcError, match="faulty"):
        asyncio.run(call())
    assert "/Echo/UnaryStream" in traces.names()


@pytest.mark.parametrize("kind", ["stream_unary", "stream_stream"])
def test__asyncio_stream__can_be_written(make_field: Any, traces: Traces, kind: str) -> None:
    field, path = make_field(workers=1, has_queue=True), f"/Echo/{kind.title().replace('_', '')}"

    async def talk() -> bytes:
        async with aio.Balancers(field.addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            call = getattr(channel, kind)(path)(timeout=DEADLINE_S)
            await call.write(b"a")
            await call.done_writing()
            (answer,) = [await call] if kind == "stream_unary" else [each async for each in call]
            return answer

    assert (asyncio.run(talk()), traces.names()) == (field.workers[0].answer("a"), [path])


def test__asyncio_call_that_is_cancelled__ends_at_the_server(make_field: Any, traces: Traces) -> None:
    """OpenTelemetry's interceptor only waits for the status, so gRPC itself would not pass the cancellation on."""
    field = make_field(workers=1, has_queue=True)

    async def cancel() -> bool:
        async with aio.Balancers(field.addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            call = channel.unary_unary("/Echo/UnaryUnary")(b"hold")
            assert await asyncio.to_thread(field.workers[0].is_called.wait, DEADLINE_S)
            assert call.cancel()
            return await asyncio.to_thread(field.workers[0].cancelled.wait, DEADLINE_S)

    with traces.tracer.start_as_current_span("root"):
        assert asyncio.run(cancel())
