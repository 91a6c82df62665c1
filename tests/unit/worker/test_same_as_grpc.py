"""Seeded programs run on gRPC's own server and on `WorkerServer`. Caller and method must observe the same.

The programs leave out the differences that docs/reference/servers.md and docs/internals/rare-cases.md#servers list:

- The ORCA trailer. `show` removes it.
- On asyncio, that trailer replaces those that an interceptor before `CountRequests` sets for a plain method.
- On asyncio, a plain method that returns an iterator is called on a thread. No program works before it returns one.
- A blocking method may return any iterable, and the error for None has other words.
- A method keeps its `experimental_thread_pool` behind an interceptor that drops it. The interceptors here copy it.
- Refusals at overload and at shutdown, and the wait at the gate. Programs run one after the other.

A program waits for its caller after each response, because gRPC may drop responses that an error overtakes.
"""

import asyncio
import contextvars
import functools
import inspect
import itertools
import logging
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from types import SimpleNamespace

import grpc
import pytest
from support.profiles import examples
from testbed.waiting import wait_until

from quaestor_actors.rpc.load_reporting_pb2 import LoadReportRequest
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer, aio, reporter
from quaestor_actors.worker.load import get_gate

pytestmark = pytest.mark.long

SEEDS = range(examples(500))
PATIENCE_S = 20
KINDS = ("unary_unary", "unary_stream", "stream_unary", "stream_stream")
STYLES = ("blocking", "aio coroutine", "aio plain")
CODES = (grpc.StatusCode.OK, grpc.StatusCode.NOT_FOUND, grpc.StatusCode.INTERNAL, grpc.StatusCode.UNAVAILABLE)
FAILURES = ("raise", "abort", "abort_with_status", "bad response", "no response", "bad request")
NOT_CALLED = ("unknown method", "interceptor raises")
CUT_OFF = ("cancel", "cancel at once", "cancel while reading", "deadline")
QUESTIONS = ("code", "details", "trailing_metadata", "is_active", "cancelled", "done")
PEER_QUESTIONS = ("peer", "auth_context", "peer_identities")
TRACE = contextvars.ContextVar("trace", default=())


class Program:
    """What a caller and a method do in one call."""

    def __init__(self, seed, style):
        draw = random.Random(seed)
        self.style, self.kind = style, draw.choice(KINDS)
        self.reads_stream, self.writes_stream = (each == "stream" for each in self.kind.split("_"))
        self.end = draw.choice(("return",) * 5 + FAILURES + NOT_CALLED + CUT_OFF)
        forms = {
            "blocking": ("iterator", "eager", "non-blocking"),
            "aio coroutine": ("write",),
            "aio plain": ("iterator",),
        }
        self.form = draw.choice(("generator", *forms[style])) if self.writes_stream else "unary"
        self.requests = [draw.randbytes(draw.choice((0, 5, 70_000))) for _ in range(draw.randrange(3))]
        self.requests = self.requests if self.reads_stream else [b"request"]
        self.metadata = draw_metadata(draw)
        self.timeout_s = draw.choice((None, 1000))
        self.has_own_pool, self.uses_read = draw.random() < 0.3, draw.random() < 0.5
        # An asyncio server never ends a call that is aborted with OK.
        self.code, self.details = draw.choice(CODES[style != "blocking" :]), draw.choice(("", "why", "größer\n100 %"))
        self.abort_metadata = draw_metadata(draw)
        self.wrappers = draw.sample(("outer", "inner"), draw.randrange(3))
        self.wrapper_metadata = draw_metadata(draw)
        steps = [("respond", draw.randbytes(draw.choice((0, 5, 70_000)))) for _ in range(draw.randrange(3))]
        # On asyncio, a thread's abort races with the end of its last write.
        is_racy = style == "aio plain" and self.end.startswith("abort")
        steps = steps if self.writes_stream and not is_racy else []
        steps += [("read", None)] * draw.randrange(len(self.requests) + 1) * self.reads_stream
        # gRPC crashes if a thread of an asyncio server asks for the peer of a cancelled call.
        steps += [("ask", each) for each in draw.sample(QUESTIONS + PEER_QUESTIONS * (self.end not in CUT_OFF), 3)]
        optional = [
            ("set_code", draw.choice(CODES)),
            ("set_details", draw.choice(("", "set"))),
            ("set_trailing_metadata", draw_metadata(draw)),
            ("set_trailing_metadata", draw_metadata(draw)),
            ("disable_next_message_compression", None),
            ("callback", None),
        ]
        steps += [each for each in optional if draw.random() < 0.3]
        draw.shuffle(steps)
        first = [("set_compression", grpc.Compression.Gzip)] * (draw.random() < 0.2)
        self.steps = [*first, *[("send_initial_metadata", draw_metadata(draw))] * draw.randrange(3), *steps]
        if self.end == "bad request":
            self.requests[len(self.requests) if self.reads_stream else 0 :] = [b"bad"]
            # A blocking server tells the caller at once, and its method may or may not see an error.
            self.steps = [each for each in self.steps if each[0] != "callback"]
        if self.end == "cancel at once":
            self.steps = []


def draw_metadata(draw):
    return tuple(draw.choices((("a", "1"), ("a", "2"), ("b-bin", b"\0\xff"), ("c", "")), k=draw.randrange(3)))


def show(value):
    """Return metadata as plain pairs without the ORCA report, and anything else as it is."""
    if isinstance(value, tuple | list | grpc.aio.Metadata):
        return [tuple(each) for each in value if each[0] != reporter.ORCA_TRAILER_KEY]
    return value


def deserialize(data):
    if data == b"bad":
        raise ValueError("bad request")
    return data


def serialize(response):
    return response + b""


async def settle(result):
    return await result if inspect.isawaitable(result) else result


def iterate_on_thread(responses):
    """Run an asynchronous generator that never waits for a loop."""
    while True:
        try:
            responses.asend(None).send(None)
        except StopIteration as step:
            yield step.value
        except StopAsyncIteration:
            return


class Run:
    """A program on one server."""

    def __init__(self, program, own_pool):
        self.program, self.own_pool, self.is_on_loop = program, own_pool, program.style == "aio coroutine"
        self.seen_by_method, self.seen_by_interceptors = [], []
        self.begun, self.hangs, self.caller_ended, self.ended, self.called_back = (threading.Event() for _ in range(5))
        self.received, self.expects_callback = threading.Semaphore(0), False

    # The method

    def build_handler(self):
        program = self.program
        function = (self.build_async_methods() if self.is_on_loop else self.build_plain_methods())[program.form]
        if program.has_own_pool:
            function.experimental_thread_pool = self.own_pool
        return getattr(grpc, f"{program.kind}_rpc_method_handler")(function, deserialize, serialize)

    def build_plain_methods(self):
        def generator(request, context):
            try:
                yield from iterate_on_thread(self.play(request, context))
            finally:
                self.ended.set()

        def unary(request, context):
            (response,) = generator(request, context)
            return response

        def eager(request, context):
            """It works until its first response before it returns an iterator."""
            responses = generator(request, context)
            return itertools.chain(list(itertools.islice(responses, 1)), responses)

        def non_blocking(request, context, send):
            for response in generator(request, context):
                send(response)
                if response is None or not context.is_active():
                    return
            threading.Thread(target=send, args=(None,)).start()

        non_blocking.experimental_non_blocking = True
        methods = {"unary": unary, "generator": generator, "eager": eager, "non-blocking": non_blocking}
        return methods | {"iterator": lambda request, context: itertools.chain(generator(request, context))}

    def build_async_methods(self):
        async def async_generator(request, context):
            try:
                async for response in self.play(request, context):
                    yield response
            finally:
                self.ended.set()

        async def coroutine(request, context):
            (response,) = [each async for each in async_generator(request, context)]
            return response

        async def write(request, context):
            try:
                async for response in self.play(request, context):
                    await context.write(response)
            finally:
                self.ended.set()

        return {"unary": coroutine, "generator": async_generator, "write": write}

    async def play(self, request, context):
        program, see = self.program, self.seen_by_method.append
        self.begun.set()
        remaining_s = context.time_remaining()
        see(("deadline", remaining_s if remaining_s is None else remaining_s < 2000))
        see(("metadata", show(context.invocation_metadata())))
        see(("context variable", TRACE.get(), "own pool", threading.current_thread().name.startswith("own")))
        see(("request", None if program.reads_stream else request))
        for name, argument in program.steps:
            if name == "respond":
                yield argument
                await self.wait(self.received.acquire)
                continue
            try:
                see((name, show(await self.take_step(name, argument, request, context))))
            except (AttributeError, ValueError, grpc.aio.UsageError) as error:
                see((name, type(error)))
        response = await self.finish(request, context)
        if not program.writes_stream or program.end.endswith("response"):
            yield response

    async def take_step(self, name, argument, request, context):
        match name:
            case "read":
                return await self.read(request, context)
            case "ask" if argument == "peer":
                return context.peer().rpartition(":")[0]
            case "ask":
                return getattr(context, argument)()
            case "callback" if self.is_on_loop:
                self.expects_callback = True
                return context.add_done_callback(lambda _: self.called_back.set())
            case "callback":
                # On asyncio, gRPC calls a thread's callbacks only before it sends a single response.
                self.expects_callback = self.program.style == "blocking" or (
                    self.program.end == "return" and not self.program.writes_stream
                )
                return context.add_callback(self.called_back.set)
        return await settle(getattr(context, name)(*[argument] * (argument is not None)))

    async def read(self, requests, context):
        if not self.is_on_loop:
            return next(requests, None)
        request = await (context.read() if self.program.uses_read else anext(requests, None))
        return None if request is grpc.aio.EOF else request

    async def read_all(self, requests, context):
        while await self.read(requests, context) is not None:
            pass

    async def wait(self, blocking):
        wait = functools.partial(blocking, timeout=PATIENCE_S)
        assert await asyncio.to_thread(wait) if self.is_on_loop else wait()

    async def finish(self, request, context):
        program = self.program
        match program.end:
            case "raise":
                raise LookupError(program.details)
            case "abort":
                arguments = [program.abort_metadata] * (program.style != "blocking")
                await settle(context.abort(program.code, program.details, *arguments))
            case "abort_with_status" if program.style != "aio plain":
                status = {"code": program.code, "details": program.details, "trailing_metadata": program.abort_metadata}
                await settle(context.abort_with_status(SimpleNamespace(**status)))
            case "bad request":
                left = self.watch_end(context)
                await self.read_all(request, context)
                # A blocking server has sent the status. If the method returns too soon, gRPC can never stop.
                assert left.wait(PATIENCE_S)
            case end if end in CUT_OFF:
                await self.hang(request, context)
        return {"bad response": 7, "no response": None}.get(program.end, b"response")

    def watch_end(self, context):
        """Return an event for the end of the call, if the server is a blocking one."""
        left = threading.Event()
        if self.program.style == "blocking" and not context.add_callback(left.set):
            left.set()
        return left

    async def hang(self, request, context):
        """Wait until the call is cut off, in the way that the kind of method has."""
        left = self.watch_end(context)
        self.hangs.set()
        try:
            with suppress(grpc.RpcError):
                if self.program.end == "cancel while reading" and self.program.reads_stream:
                    await self.read_all(request, context)
            if self.is_on_loop:
                await asyncio.sleep(PATIENCE_S)
        except asyncio.CancelledError:
            self.seen_by_method.append("cancelled")
            raise
        if self.program.style == "blocking":
            self.seen_by_method.append(("left", left.wait(PATIENCE_S), context.is_active()))
        elif not self.is_on_loop:
            self.caller_ended.wait(PATIENCE_S)

    # The interceptors

    def intercept(self, name, details):
        self.seen_by_interceptors.append((name, show(details.invocation_metadata), TRACE.get()))
        TRACE.set((*TRACE.get(), name))
        if name == "inner" and self.program.end == "interceptor raises":
            raise LookupError("interceptor")

    def wrap(self, name, handler):
        program = self.program
        if handler is None or name not in program.wrappers:
            return handler
        function = getattr(handler, program.kind)
        self.seen_by_interceptors.append((name, handler.request_streaming, handler.response_streaming))

        def enter(context):
            self.seen_by_interceptors.append((name, "enters", TRACE.get()))
            if program.wrapper_metadata and (name, program.style) != ("outer", "aio plain"):
                context.set_trailing_metadata(program.wrapper_metadata)

        def plain(request, context, *send):
            enter(context)
            return function(request, context, *send)

        def generator(request, context):
            yield from plain(request, context)

        async def coroutine(request, context):
            return await plain(request, context)

        async def async_generator(request, context):
            async for response in plain(request, context):
                yield response

        if self.is_on_loop:
            wrapper = async_generator if inspect.isasyncgenfunction(function) else coroutine
        else:
            wrapper = generator if program.style == "aio plain" and program.writes_stream else plain
        vars(wrapper).update(getattr(function, "__dict__", {}))
        make = getattr(grpc, f"{program.kind}_rpc_method_handler")
        return make(wrapper, handler.request_deserializer, handler.response_serializer)

    # The caller

    def call(self, channel, path, timeout_s):
        """Return what all have observed, or None if the deadline has come too early."""
        program, responses = self.program, []

        def requests():
            yield from program.requests
            if program.end == "cancel while reading":
                self.caller_ended.wait(PATIENCE_S)

        method = getattr(channel, program.kind)(path)
        start = method if program.writes_stream else method.future
        request = requests() if program.reads_stream else program.requests[0]
        call = start(request, timeout=timeout_s, metadata=program.metadata)
        (watchdog := threading.Timer(PATIENCE_S, call.cancel)).start()
        expected = sum(name == "respond" for name, _ in program.steps)
        with suppress(grpc.RpcError):
            for response in (
                itertools.islice(call, expected if program.end in CUT_OFF else None) if program.writes_stream else ()
            ):
                responses.append(response)
                self.received.release()
        if program.end.startswith("cancel"):
            assert program.end == "cancel at once" or self.hangs.wait(PATIENCE_S)
            call.cancel()
        seen = {"code": call.code(), "responses": responses}
        assert not watchdog.finished.is_set(), "the call has not ended"
        watchdog.cancel()
        is_complete = program.end != "deadline" or (self.hangs.is_set() and len(responses) == expected)
        self.caller_ended.set()
        self.received.release(expected + 1)
        if program.end not in CUT_OFF:
            seen |= {"details": call.details(), "initial": show(call.initial_metadata())}
            seen["trailing"] = show(call.trailing_metadata())
        if not program.writes_stream and call.code() is grpc.StatusCode.OK:
            responses.append(call.result())
        if not is_complete:
            return None
        if program.end == "cancel at once":
            return seen
        assert not self.begun.is_set() or self.ended.wait(PATIENCE_S), "the method has not ended"
        assert not self.expects_callback or self.called_back.wait(PATIENCE_S), "no callback"
        return seen | {"method": self.seen_by_method, "interceptors": self.seen_by_interceptors}


class Server(grpc.GenericRpcHandler):
    """A server of some kind with two interceptors, and a channel to it. Each run has a method of its own."""

    def __init__(self, start_server, pool, *, is_aio, is_ours, is_counted=False, has_queue=False):
        self.name = f"WorkerServer({is_counted=}, {has_queue=})"
        self.load, self.pool, self.runs, self.handlers = ServiceLoad(request_capacity=1), pool, {}, {}
        reporter.find_load({"W": self.load}, "", LoadReportRequest(service_name="W", has_queue=has_queue))
        interceptor, counter = (AioInterceptor, aio.CountRequests) if is_aio else (Interceptor, CountRequests)
        counters = [counter(self.load)] if is_counted else []
        interceptors = [interceptor("outer", self.runs), *counters, interceptor("inner", self.runs)]
        arguments = {"handlers": [self], "interceptors": interceptors}

        def make():
            if is_ours:
                return (aio.WorkerServer if is_aio else WorkerServer)(
                    port=0, loads={"W": self.load}, **arguments
                ).grpc_server
            return grpc.aio.server(**arguments) if is_aio else grpc.server(ThreadPoolExecutor(4), **arguments)

        self.channel = start_server(make)

    def service(self, handler_call_details):
        return self.handlers.get(handler_call_details.method)

    def add(self, program):
        # Otherwise a queue keeps the cancellation from a coroutine, which test_gate.py shows.
        request = LoadReportRequest(service_name="W", cancels_on_disconnect=program.end in CUT_OFF)
        reporter.find_load({"W": self.load}, "", request)
        path = f"/Test/{len(self.runs)}"
        run = self.runs[path] = Run(program, self.pool)
        if program.end != "unknown method":
            self.handlers[path] = run.build_handler()
        return path, run

    def observe(self, program):
        for timeout_s in [0.02 * 2**n for n in range(10)] if program.end == "deadline" else [program.timeout_s]:
            path, run = self.add(program)
            seen = run.call(self.channel, path, timeout_s)
            wait_until(self.is_idle, PATIENCE_S, "the call to leave the load and the gate")
            if seen is not None:
                return seen
        raise AssertionError("the method is never reached")

    def is_idle(self):
        return not (self.load.current_requests or get_gate(self.load)._running)


class Interceptor(grpc.ServerInterceptor):
    def __init__(self, name, runs):
        self.name, self.runs = name, runs

    def intercept_service(self, continuation, handler_call_details):
        run = self.runs[handler_call_details.method]
        run.intercept(self.name, handler_call_details)
        return run.wrap(self.name, continuation(handler_call_details))


class AioInterceptor(Interceptor, grpc.aio.ServerInterceptor):
    async def intercept_service(self, continuation, handler_call_details):
        run = self.runs[handler_call_details.method]
        run.intercept(self.name, handler_call_details)
        return run.wrap(self.name, await continuation(handler_call_details))


@pytest.fixture
def start(start_server, monkeypatch):
    """Return a function that starts gRPC's server, and our four variants of it."""
    monkeypatch.setattr(reporter, "build_orca_report", lambda _loads: b"report")
    # A logged exception would keep its method's generator open.
    logging.disable()

    def start_all(style):
        make = functools.partial(Server, start_server, pool, is_aio=style != "blocking")
        variants = itertools.product((False, True), repeat=2)
        return make(is_ours=False), [make(is_ours=True, is_counted=count, has_queue=queue) for count, queue in variants]

    with ThreadPoolExecutor(2, "own") as pool:
        yield start_all
    logging.disable(logging.NOTSET)


@pytest.mark.parametrize("style", STYLES)
def test__program__observes_the_same_as_on_the_server_of_grpc(start, style):
    theirs, ours = start(style)
    for seed in SEEDS:
        program = Program(seed, style)
        expected = theirs.observe(program)
        for server in ours:
            assert server.observe(program) == expected, f"seed {seed}, {server.name}: {vars(program)}"
