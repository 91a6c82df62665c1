"""The same seeded programs run on gRPC's own channel and on a balanced one. Caller and server must observe the same.

docs/internals/rare-cases.md#clients lists the differences that remain. No story leads to one of them, and nothing is
compared that is a race on gRPC's own channel.
"""

import asyncio
import os
import queue
import random
import threading
from contextlib import AsyncExitStack, suppress
from itertools import count
from types import SimpleNamespace

import grpc
import pytest
from support.profiles import examples

from quaestor_actors import client
from quaestor_actors.client import aio

pytestmark = pytest.mark.long

DEADLINE_S = 20.0
SEEDS = range(examples(1000))
KINDS = "unary_unary", "unary_stream", "stream_unary", "stream_stream"
METADATA = None, (), (("key", "value"),), (("twice", "1"), ("raw-bin", b"\x00\xff"), ("twice", "2"))
CANCELS = "cancel at once", "cancel", "cancel the reader"
ENDS = (*("ok", "abort", "codec") * 2, "exception", "deadline", *CANCELS)

Code = grpc.StatusCode


class Story:
    """What a caller and its server do in one call."""

    def __init__(self, seed):
        draw = random.Random(seed).choice
        self.kind = draw(KINDS)
        self.streams_requests, self.streams_responses = self.kind.startswith("stream"), self.kind.endswith("stream")
        self.requests = [f"request {each}" for each in range(draw((0, 1, 3)) if self.streams_requests else 1)]
        self.responses = [draw((b"", b"response")) for _ in range(draw((0, 1, 3)) if self.streams_responses else 1)]
        self.way, self.source = draw(("__call__", "with_call", "future")), draw(("list", "generator", "write"))
        self.reads = draw(("read", "iterate"))
        self.initial, self.trailing = draw(METADATA), draw(METADATA)
        self.options = {
            "timeout": draw((None, 1000)),
            "metadata": draw(METADATA),
            "wait_for_ready": draw((None, False, True)),
            "compression": draw((None, grpc.Compression.Gzip)),
        }
        self.is_intercepted = draw((False, False, True))
        self.end = draw(ENDS)
        # A channel retries the last two, but not after a response.
        codes = Code.NOT_FOUND, Code.INTERNAL, Code.CANCELLED, Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED
        self.code = draw(codes if self.streams_requests or (self.streams_responses and self.responses) else codes[:3])
        self.broken = draw(("serializer", "deserializer", "iterator")) if self.end == "codec" else None
        self.hangs = self.end in {"deadline", *CANCELS}
        if self.hangs:
            self.way = "future" if self.end != "deadline" else self.way
            self.responses = self.responses if self.streams_responses and self.end != "deadline" else []
        if self.end == "deadline":
            self.options["timeout"], self.initial = 0.03, None
        self.has_broken_stream = self.streams_requests and self.broken in {"serializer", "iterator"}
        self.may_not_arrive = self.end in {"deadline", "cancel at once"} or self.has_broken_stream
        if self.may_not_arrive:
            self.initial = None
        if self.has_broken_stream:
            self.requests, self.hangs, self.responses = [*self.requests, "last"], True, []
        self.has_headers = self.streams_responses and (self.initial is not None or bool(self.responses))

    def __repr__(self):
        return repr(vars(self))


class Play:
    """One run of a story, with what both sides observe."""

    def __init__(self, story, stage):
        self.story, self.caller, self.server, self.interceptor = story, [], [], []
        self.arrived, self.left, self.served = threading.Event(), threading.Event(), threading.Event()
        self.path = f"/Play{next(stage.numbers)}/{story.kind}"
        self.request = SimpleNamespace(text="")
        """The caller fills it anew for each request."""
        stage.plays[self.path], self.is_told = self, stage.is_told

    # The server

    def serve(self, requests, context):
        story, note = self.story, self.server.append
        context.add_callback(self.left.set) or self.left.set()
        try:
            metadata = [
                (key, value.split(" quaestor/")[0] if key == "user-agent" else value)
                for key, value in context.invocation_metadata()
            ]
            note((metadata, self.is_told and round(min(context.time_remaining(), 5000), -2)))
            if story.initial is not None:
                context.send_initial_metadata(story.initial)
            if story.trailing is not None:
                context.set_trailing_metadata(story.trailing)
            note(list(requests) if story.streams_requests else requests)
            self.arrived.set()
            yield from story.responses
        finally:
            if story.hangs:
                note(("the caller has left", self.left.wait(DEADLINE_S)))
            self.served.set()
        if story.end == "abort":
            context.abort(story.code, "für dich")
        if story.end == "exception":
            raise LookupError("no such thing")

    # The caller

    def bind(self, channel):
        def serialize(request):
            if self.story.broken == "serializer" and request.text == self.story.requests[-1]:
                raise ValueError("no bytes")
            return request.text.encode()

        def deserialize(data):
            if self.story.broken == "deserializer":
                raise ValueError("no message")
            return [data]

        method = getattr(channel, self.story.kind)(self.path, serialize, deserialize, True)  # noqa: FBT003 - as gRPC's wrappers do
        self.caller.append(
            [
                name
                for api in (grpc, grpc.aio)
                for name in dir(api)
                if "MultiCallable" in name and isinstance(method, getattr(api, name))
            ]
        )
        return method

    def generate(self):
        for text in self.story.requests:
            self.request.text = text
            yield self.request
        if self.story.broken == "iterator":
            raise ValueError("no more")

    def build_request(self):
        if not self.story.streams_requests:
            return next(self.generate())
        if self.story.source == "list" and self.story.broken != "iterator":
            return iter([SimpleNamespace(text=each) for each in self.story.requests])
        return self.generate()

    def note_error(self, error):
        is_status = isinstance(error, grpc.RpcError)
        self.caller.append(self.describe(error.code(), error.details()) if is_status else type(error))

    def describe(self, code, details):
        """The text of a deadline says where the call was."""
        if self.story.end == "deadline" and (code, details) == (Code.INTERNAL, "Internal error from Core"):
            # gRPC's asyncio call says so if its deadline passes during a write.
            code = Code.DEADLINE_EXCEEDED
        return code, None if code is Code.DEADLINE_EXCEEDED else details

    def finish(self):
        if not self.is_told:
            self.left.set()
        if self.story.may_not_arrive:
            return self.caller, self.interceptor
        if self.arrived.is_set():
            assert self.served.wait(DEADLINE_S)
        return self.caller, self.interceptor, self.server


class Stage(grpc.GenericRpcHandler):
    def __init__(self, *, is_told):
        """`is_told` is whether the server learns of deadlines and cancellations."""
        self.plays, self.numbers, self.is_told = {}, count(), is_told

    def service(self, handler_call_details):
        if (play := self.plays.get(handler_call_details.method)) is None:
            return None

        def answer(requests, context):
            return b"".join(play.serve(requests, context))

        make = getattr(grpc, f"{play.story.kind}_rpc_method_handler")
        return make(play.serve if play.story.streams_responses else answer)


SERVICES = {
    "no queue": {},
    # A story that keeps the only slot blocks the next.
    "queue": {"has_queue": True, "cancels_on_disconnect": True},
    # Each cancelled upload keeps a slot, because no supervisor replaces the member.
    "followed": {"has_queue": True, "request_capacity": len(SEEDS)},
}


@pytest.fixture(params=SERVICES)
def field(request, make_field):
    field = make_field(workers=1, is_stock=True, **SERVICES[request.param])
    field.stage, field.address = Stage(is_told=request.param != "followed"), f"127.0.0.1:{field.workers[0].port}"
    field.workers[0]._server.add_generic_rpc_handlers([field.stage])
    return field


def note_details(play, details):
    metadata = tuple(details.metadata or ())
    play.interceptor.append(
        (details.timeout, [each for each in metadata if each[0] != "traceparent"], details.wait_for_ready)
    )
    return (*metadata, ("added", "yes"))


# Blocking


class Adding(
    grpc.UnaryUnaryClientInterceptor,
    grpc.UnaryStreamClientInterceptor,
    grpc.StreamUnaryClientInterceptor,
    grpc.StreamStreamClientInterceptor,
):
    def __init__(self, play):
        self._play = play

    def intercept_unary_unary(self, continuation, client_call_details, request):
        metadata = note_details(self._play, client_call_details)
        return continuation(client_call_details._replace(metadata=metadata), request)

    intercept_unary_stream = intercept_stream_unary = intercept_stream_stream = intercept_unary_unary


def play_blocking(play, channel):
    story, note = play.story, play.caller.append
    method = play.bind(grpc.intercept_channel(channel, Adding(play)) if story.is_intercepted else channel)
    way = "__call__" if story.streams_responses else story.way
    try:
        call = getattr(method, way)(play.build_request(), **story.options)
    except grpc.RpcError as error:
        play.note_error(error)
        note((tuple(error.initial_metadata()), tuple(error.trailing_metadata())))
        return play.finish()
    if story.streams_responses or way == "future":
        if not story.streams_requests:
            play.request.text = "changed"
        follow_blocking(play, call)
    elif way == "with_call":
        note((call[0], call[1].code(), call[1].initial_metadata(), call[1].trailing_metadata()))
    else:
        note(call)
    return play.finish()


def follow_blocking(play, call):
    story, note, ends, lock = play.story, play.caller.append, queue.SimpleQueue(), threading.Lock()

    def on_done(ended):
        # A callback may need a lock that is held while the call is cancelled.
        with lock:
            ends.put((ended is call, ended.done(), ended.code()))

    call.add_done_callback(on_done)
    if story.end in {"cancel", "cancel the reader"}:
        assert play.arrived.wait(DEADLINE_S)
        if story.has_headers:
            note((call.initial_metadata(), [next(call) for _ in story.responses]))
        note((call.done(), call.running(), call.is_active(), call.cancelled(), call.time_remaining() is None))
        with pytest.raises(grpc.FutureTimeoutError):
            call.result(0.001)
    if story.end in CANCELS:
        with lock:
            note((call.cancel(), call.done(), call.cancelled(), call.cancel()))
    try:
        if story.streams_responses:
            for response in call:
                note(response)
        else:
            note(call.result(DEADLINE_S))
    except (grpc.RpcError, grpc.FutureCancelledError) as error:
        play.note_error(error)
    note((play.describe(call.code(), call.details()), call.done(), call.running(), call.cancelled(), call.cancel()))
    # gRPC's own stream does not end when a response cannot be read. Later responses wait for a reader.
    if not (story.broken == "deserializer" and story.streams_responses):
        if not story.hangs:
            note((call.initial_metadata(), call.trailing_metadata()))
        note(ends.get(timeout=DEADLINE_S))
        call.add_done_callback(on_done)
        note(ends.get_nowait())


def test__blocking_programs__observe_the_same(field):
    with (
        grpc.insecure_channel(field.address) as own,
        client.Balancers(field.addresses, timeout_s=DEADLINE_S) as balancers,
        client.balanced_channel("Worker", balancers) as balanced,
    ):
        grpc.channel_ready_future(balanced).result(DEADLINE_S)
        for story in map(Story, SEEDS):
            expected = play_blocking(Play(story, field.stage), own)
            assert play_blocking(Play(story, field.stage), balanced) == expected, story


# Asyncio


def make_interceptors(stage):
    async def add(_self, continuation, details, request):
        play = stage.plays[os.fsdecode(details.method)]
        details = details._replace(metadata=grpc.aio.Metadata(*note_details(play, details)))
        call = await continuation(details, request)
        play.interceptor.append(
            [name for name in dir(grpc.aio) if name.endswith("Call") and isinstance(call, getattr(grpc.aio, name))]
        )
        return call

    bases = [getattr(grpc.aio, f"{each.title().replace('_', '')}ClientInterceptor") for each in KINDS]
    return [type("Adding", (base,), {f"intercept_{kind}": add})() for base, kind in zip(bases, KINDS, strict=True)]


async def play_past_the_race(story, stage, channel):
    """On either channel, gRPC's call may cancel itself if its deadline passes just as it writes."""
    for _ in range(3):
        observed = await play_on_loop(play := Play(story, stage), channel)
        if not (story.end == "deadline" and story.streams_requests and asyncio.CancelledError in play.caller):
            break
    return observed


async def play_on_loop(play, channel):
    story, note, ends = play.story, play.caller.append, asyncio.Queue()
    call = await start_on_loop(play, channel)
    call.add_done_callback(lambda ended: ends.put_nowait((ended is call, ended.done())))
    if story.end in {"cancel", "cancel the reader"}:
        await look_at_running(play, call)
    reader = asyncio.create_task(read_on_loop(play, call))
    if story.end == "cancel the reader":
        await asyncio.sleep(0)
        reader.cancel()
    elif story.end in CANCELS:
        note((call.cancel(), story.is_intercepted or (call.done(), call.cancelled(), call.cancel())))
    try:
        await reader
    except (grpc.RpcError, asyncio.CancelledError) as error:
        play.note_error(error)
    note((play.describe(await call.code(), await call.details()), call.done(), call.cancelled(), call.cancel()))
    if not story.hangs:
        # gRPC drops the initial metadata of a stream whose status overtakes it.
        is_sure = story.responses or not story.streams_responses
        note((is_sure and await call.initial_metadata(), await call.trailing_metadata()))
    note(await ends.get())
    return await asyncio.to_thread(play.finish)


async def start_on_loop(play, channel):
    story = play.story
    # gRPC's own intercepted call serializes a written request only after `write` has returned.
    is_written = story.source == "write" and story.broken != "iterator" and not story.is_intercepted
    if not (story.streams_requests and is_written):
        call = play.bind(channel)(play.build_request(), **story.options)
        if story.streams_requests:
            with pytest.raises(grpc.aio.UsageError):
                await call.write(play.request)
    else:
        call = play.bind(channel)(**story.options)
        if not story.may_not_arrive:
            for request in play.generate():
                await call.write(request)
            await call.done_writing()
            with pytest.raises(asyncio.InvalidStateError):
                await call.write(play.request)
    play.caller.append([hasattr(call, each) for each in ("__await__", "__aiter__", "write")])
    return call


async def look_at_running(play, call):
    story, note = play.story, play.caller.append
    assert await asyncio.to_thread(play.arrived.wait, DEADLINE_S)
    if story.has_headers:
        await call.wait_for_connection()
        note((await call.initial_metadata(), [await call.read() for _ in story.responses]))
    # gRPC's own intercepted call has no `time_remaining`.
    note(story.is_intercepted or call.time_remaining() is None)
    with suppress(TimeoutError):
        await asyncio.wait_for(call.code(), 0.001)
    note((call.done(), call.cancelled()))


async def read_on_loop(play, call):
    if not play.story.streams_responses:
        play.caller.append(await call)
    elif play.story.reads == "iterate" and not play.story.hangs:
        async for response in call:
            play.caller.append(response)
    else:
        while (response := await call.read()) is not grpc.aio.EOF:
            play.caller.append(response)


def test__asyncio_programs__observe_the_same(field):
    async def compare():
        async with AsyncExitStack() as stack:
            balancers = await stack.enter_async_context(aio.Balancers(field.addresses, timeout_s=DEADLINE_S))
            pairs = []
            for interceptors in ([], make_interceptors(field.stage)):
                own = grpc.aio.insecure_channel(field.address, interceptors=interceptors)
                balanced = aio.balanced_channel("Worker", balancers, interceptors=interceptors)
                pairs.append([await stack.enter_async_context(each) for each in (own, balanced)])
            for story in map(Story, SEEDS):
                if story.broken == "serializer":
                    # gRPC sends an empty message in place of the request, so the server gets all of them.
                    story.has_broken_stream = story.may_not_arrive = story.hangs = False
                observed = []
                for channel in pairs[story.is_intercepted]:
                    async with asyncio.timeout(2 * DEADLINE_S):
                        observed.append(await play_past_the_race(story, field.stage, channel))
                assert observed[1] == observed[0], story

    asyncio.run(compare())
