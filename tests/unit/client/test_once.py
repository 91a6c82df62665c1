"""A call runs once, and holds its slot for as long as a server without load reports works on it."""

import asyncio

import grpc
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors import client
from quaestor_actors.client import IDEMPOTENT, QueueError, aio, calls
from quaestor_actors.util.idempotency import is_declared_in_proto
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer

Code = grpc.StatusCode


@pytest.fixture
def field(make_field):
    field = make_field(workers=1, is_stock=True, has_queue=True)
    (field.worker,) = field.workers
    return field


def expect_busy(field, other):
    with pytest.raises(QueueError, match="no member was free"):
        other.call(b"too early", timeout=0.3)
    assert not field.worker.cancelled.is_set()
    field.worker.held.set_result(None)
    assert other.call() == field.worker.port


@pytest.mark.parametrize(
    ("idempotent", "metadata", "runs"),
    [(None, (), 1), (True, (), 3), (None, [IDEMPOTENT], 3), (True, [(IDEMPOTENT[0], "0")], 1)],
)
def test__call_that_a_server_has_begun__is_repeated_only_if_declared(field, connect, idempotent, metadata, runs):
    field.worker.refuses = True
    assert connect(field.addresses, idempotent=idempotent).try_call(metadata=metadata) is None
    assert len(field.worker.requests) == runs


def test__proto__declares_a_method__and_the_mark_of_a_call_reaches_no_server(field):
    file, seen = descriptor_pb2.FileDescriptorProto(name="once.proto", package="once"), []
    file.message_type.add(name="M")
    service = file.service.add(name="Shop")
    for name, level in ("Look", "NO_SIDE_EFFECTS"), ("Set", "IDEMPOTENT"), ("Buy", "IDEMPOTENCY_UNKNOWN"):
        service.method.add(name=name, input_type="M", output_type="M").options.idempotency_level = level
    descriptor_pool.Default().Add(file)

    def fail(request, context):
        seen.append((request, IDEMPOTENT[0] in dict(context.invocation_metadata())))
        context.abort(Code.UNAVAILABLE, "later")

    methods = dict.fromkeys(("Look", "Set", "Buy"), grpc.unary_unary_rpc_method_handler(fail))
    field.worker._server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("once.Shop", methods)])
    with (
        client.Balancers(field.addresses) as balancers,
        client.balanced_channel("Worker", balancers, max_tries=2) as channel,
    ):
        for name, metadata in ("Look", ()), ("Buy", ()), ("Set", [IDEMPOTENT]):
            with pytest.raises(grpc.RpcError, match="later"):
                channel.unary_unary(f"/once.Shop/{name}")(name.encode(), timeout=PATIENCE_S, metadata=metadata)
    assert seen == [(each, False) for each in (b"Look", b"Look", b"Buy", b"Set", b"Set")]
    assert [is_declared_in_proto(each) for each in ("/once.Shop/Set", "/once.Shop/Other", "odd")] == [
        True,
        False,
        False,
    ]


@pytest.mark.long
def test__refusal_that_a_server_passes_on_with_its_trailers__is_not_repeated(field):
    load = ServiceLoad()
    back = WorkerServer(port=0, loads={"Back": load}, interceptors=[CountRequests(load)], maximum_concurrent_rpcs=0)
    address, runs = f"127.0.0.1:{back.grpc_server.add_insecure_port('127.0.0.1:0')}", []

    def forward(request, context):
        runs.append(request)
        with grpc.insecure_channel(address) as channel:
            call = channel.unary_unary("/Shop/Buy").future(request, metadata=context.invocation_metadata())
            context.set_trailing_metadata(call.trailing_metadata())
            context.abort(call.code(), call.details())

    methods = {"Buy": grpc.unary_unary_rpc_method_handler(forward)}
    field.worker._server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Shop", methods)])
    back.grpc_server.start()
    try:
        with client.Balancers(field.addresses) as balancers, client.balanced_channel("Worker", balancers) as channel:
            error = channel.unary_unary("/Shop/Buy").future(b"piano", timeout=PATIENCE_S).exception()
    finally:
        back.grpc_server.stop(None)
    assert ("quaestor-refused" in dict(error.trailing_metadata()), runs) == (True, [b"piano"])


@pytest.mark.parametrize("end", ["deadline", "cancel"])
def test__caller_that_leaves__is_told_at_once__and_its_slot_stays_taken(field, connect, end):
    channel = connect(field.addresses)
    channel.call()
    if end == "deadline":
        with pytest.raises(grpc.RpcError) as caught:
            channel.call(b"hold", timeout=0.5)
        assert caught.value.code() is Code.DEADLINE_EXCEEDED
    else:
        call = channel.start(b"hold")
        wait_until(lambda: b"hold" in field.worker.requests, what="the call")
        assert call.cancel()
    expect_busy(field, connect(field.addresses))
    assert field.worker.requests == [b"a", b"hold", b"a"]


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
@pytest.mark.parametrize("end", ["deadline", "drop"])
def test__stream_whose_reader_leaves__is_read_to_its_end(field, connect, end):
    (channel := connect(field.addresses)).call()
    stream = channel.channel.unary_stream("/Echo/UnaryStream")(b"hold", timeout=0.5 if end == "deadline" else None)
    assert next(stream)
    if end == "deadline":
        with pytest.raises(grpc.RpcError, match="Deadline Exceeded"):
            next(stream)
    del stream
    expect_busy(field, channel)


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__asyncio_stream_whose_reader_leaves__is_read_to_its_end(field, connect):
    async def read():
        async with aio.Balancers(field.addresses) as balancers, aio.balanced_channel("Worker", balancers) as channel:
            stream = channel.unary_stream("/Echo/UnaryStream")(b"hold")
            assert await stream.read()
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(stream.read(), 0.1)
            assert stream.cancelled()
            await asyncio.to_thread(expect_busy, field, connect(field.addresses))

    asyncio.run(read())


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__stream_that_never_ends__is_cancelled_some_time_after_its_reader_has_left(field, connect, monkeypatch):
    monkeypatch.setattr(calls, "ABANDONED_STREAM_S", 0.1)
    stream = connect(field.addresses).channel.unary_stream("/Echo/UnaryStream")(b"hold")
    assert next(stream)
    stream.cancel()
    assert field.worker.cancelled.wait(PATIENCE_S)


@pytest.mark.parametrize("connect", ["sync"], indirect=True)
def test__stream_with_a_response_that_is_too_large__keeps_its_slot(field, connect):
    channel = connect(field.addresses, options=[("grpc.max_receive_message_length", 3)])
    with pytest.raises(grpc.RpcError, match="larger than max"):
        next(channel.channel.unary_stream("/Echo/UnaryStream")(b"hold"))
    with pytest.raises(QueueError, match="no member was free"):
        connect(field.addresses).call(timeout=0.3)


@pytest.mark.parametrize("code", [Code.DEADLINE_EXCEEDED, Code.CANCELLED])
def test__status_that_only_sounds_as_if_the_caller_had_left__frees_the_slot(field, connect, code):
    channel, field.worker.fails_with = connect(field.addresses), code
    assert [channel.try_call(timeout=5) for _ in range(2)] == [None] * 2
    assert len(field.worker.requests) == 2


def test__cancel_on_disconnect__tells_the_member__and_frees_the_slot(make_field, connect):
    field = make_field(workers=1, is_stock=True, has_queue=True, cancels_on_disconnect=True)
    (channel := connect(field.addresses)).call()
    assert channel.try_call(request=b"hold", timeout=0.5) is None
    assert field.workers[0].cancelled.wait(PATIENCE_S)
    assert channel.call() == field.workers[0].port
