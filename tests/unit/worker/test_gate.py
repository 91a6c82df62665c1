"""A server of a service with a queue runs no more calls than its capacity."""

import asyncio
import threading
from contextlib import ExitStack
from functools import partial
from queue import SimpleQueue

import grpc
import pytest
from testbed.waiting import wait_until

from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc
from quaestor_actors.worker import CountRequests, LoadReporter, ServiceLoad, WorkerServer, aio, reporter
from quaestor_actors.worker.aio import shielding
from quaestor_actors.worker.aio.counting import _Turn
from quaestor_actors.worker.load import get_gate

DEADLINE_S = 20.0


class Worker:
    """Each call runs until the test lets it end."""

    def __init__(self):
        self.load, self.begun, self.ends = ServiceLoad(request_capacity=1), [], threading.Semaphore(0)
        self.channel, self.is_closed = None, False

    def answer(self, request, _context):
        self.begun.append(request)
        assert self.ends.acquire(timeout=DEADLINE_S)
        return request

    def stream(self, request, context):
        self.answer(request, context)
        # An asyncio server's thread would wait for ever to send a cancelled response.
        yield from [request] * (request != b"cancelled" and not self.is_closed)

    def close(self):
        self.is_closed = True
        self.ends.release(10)

    async def answer_on_loop(self, request, _context):
        return await asyncio.to_thread(self.answer, request, None)

    async def stream_on_loop(self, request, _context):
        yield await self.answer_on_loop(request, None)
        while request == b"cancelled":
            yield request

    async def collect_on_loop(self, requests, _context):
        self.begun.append([each async for each in requests])
        return b""

    def build_service(self, kind):
        if kind.endswith(("stream", "generator")):
            handler = grpc.unary_stream_rpc_method_handler(self.stream if "stream" in kind else self.stream_on_loop)
        elif kind.endswith("upload"):
            handler = grpc.stream_unary_rpc_method_handler(self.collect_on_loop)
        else:
            handler = grpc.unary_unary_rpc_method_handler(self.answer_on_loop if "coroutine" in kind else self.answer)
        return grpc.method_handlers_generic_handler("Test", {"Work": handler})

    def start(self, request):
        return self.channel.unary_stream("/Test/Work")(request, timeout=DEADLINE_S)

    def send(self, request):
        """Return a call when the server counts it."""
        before = self.load.report().started_requests
        call = self.start(request)
        wait_until(lambda: self.load.report().started_requests > before, what="the call to arrive")
        return call

    def tell(self, **fields):
        request = load_reporting_pb2.LoadReportRequest(service_name="Worker", **fields)
        load_reporting_pb2_grpc.LoadReportingGrpcStub(self.channel).ReportLoad(request, timeout=DEADLINE_S)

    def expect(self, *begun, waiting):
        gate = get_gate(self.load)
        wait_until(lambda: (self.begun, len(gate._waiting)) == (list(begun), waiting), what=f"{begun}, and {waiting}")


@pytest.fixture
def serve(sync_channel, aio_channel):
    with ExitStack() as stack:

        def start(kind):
            worker, is_aio = Worker(), kind.startswith("aio")

            def add(server):
                servicer = (aio.LoadReporter if is_aio else LoadReporter)({"Worker": worker.load})
                load_reporting_pb2_grpc.add_LoadReportingGrpcServicer_to_server(servicer, server)
                server.add_generic_rpc_handlers([worker.build_service(kind)])

            counter = (aio.CountRequests if is_aio else CountRequests)(worker.load)
            run = aio_channel if is_aio else partial(sync_channel, threads=8)
            worker.channel = stack.enter_context(run(add, interceptors=[counter]))
            stack.callback(worker.close)
            return worker

        yield start


@pytest.mark.parametrize(
    "kind", ["sync", "sync stream", "aio function", "aio stream", "aio coroutine", "aio generator"]
)
def test__calls_above_the_capacity__wait_in_order__also_behind_a_cancelled_one(serve, kind):
    worker = serve(kind)
    worker.tell(has_queue=True)
    cancelled = worker.send(b"cancelled")
    worker.expect(b"cancelled", waiting=0)
    gone = worker.send(b"gone")
    worker.expect(b"cancelled", waiting=1)
    gone.cancel()
    worker.expect(b"cancelled", waiting=0)
    first = worker.send(b"first")
    worker.expect(b"cancelled", waiting=1)
    second = worker.send(b"second")
    worker.expect(b"cancelled", waiting=2)
    cancelled.cancel()
    if kind.startswith("aio"):
        # The call ends while its thread works on. A load request is a later event of the same loop.
        wait_until(lambda: worker.load.current_requests == 2, what="the server to notice")
        worker.tell()
        assert (worker.begun, len(get_gate(worker.load)._waiting)) == ([b"cancelled"], 2)
        assert worker.load.report().server_stats.current_requests == 3
    worker.ends.release()
    worker.expect(b"cancelled", b"first", waiting=1)
    worker.ends.release(2)
    assert [*first, *second] == [b"first", b"second"]


@pytest.mark.parametrize("kind", ["sync", "aio coroutine"])
def test__capacity__holds_only_with_a_queue(serve, kind):
    worker = serve(kind)
    worker.tell(has_queue=True)
    worker.tell()
    _calls = [worker.send(b"a"), worker.send(b"a")]
    worker.expect(b"a", waiting=1)
    worker.tell(has_queue=False)
    _calls += [worker.send(b"free")]
    worker.expect(b"a", b"free", waiting=1)
    worker.load.request_capacity = 2
    worker.expect(b"a", b"free", b"a", waiting=0)


def test__coroutine__ends_with_its_call__if_the_service_has_cancel_on_disconnect(serve):
    worker = serve("aio coroutine")
    worker.tell(has_queue=True, cancels_on_disconnect=True)
    cancelled, _next = worker.send(b"cancelled"), worker.send(b"next")
    worker.expect(b"cancelled", waiting=1)
    cancelled.cancel()
    worker.expect(b"cancelled", b"next", waiting=0)


def test__silent_stream_that_is_cancelled_at_last__makes_the_queue_distrust_the_reports(serve, monkeypatch):
    monkeypatch.setattr(shielding, "ABANDONED_STREAM_S", 0.1)
    worker = serve("aio generator")
    worker.tell(has_queue=True)
    silent = worker.send(b"silent")
    worker.expect(b"silent", waiting=0)
    assert not worker.load.report().misses_calls
    silent.cancel()
    wait_until(lambda: worker.load.report().misses_calls, what="the end of the stream")


def test__coroutine_that_outlasts_its_call__takes_no_part_of_the_requests_for_all(serve):
    worker, requests = serve("aio upload"), SimpleQueue()
    worker.tell(has_queue=True)
    upload = worker.channel.stream_unary("/Test/Work")
    requests.put(b"part")
    cancelled = upload.future(iter(requests.get, None))
    wait_until(lambda: worker.load.current_requests, what="the call")
    cancelled.cancel()
    requests.put(None)
    upload(iter([b"all"]), timeout=DEADLINE_S)
    assert worker.begun == [[b"all"]]


@pytest.mark.parametrize("kind", ["sync", "aio coroutine"])
@pytest.mark.parametrize(
    ("other", "has_queue", "is_held"),
    [("same load", True, True), ("same load", None, False), ("own load", True, False)],
)
def test__server_without_count_requests__holds_back_the_calls_whose_load_it_knows(
    start_server, kind, other, has_queue, is_held
):
    worker = Worker()
    loads = {"Worker": worker.load, "Other": worker.load if other == "same load" else ServiceLoad()}
    make = WorkerServer if kind == "sync" else aio.WorkerServer
    worker.channel = start_server(lambda: make(port=0, loads=loads, handlers=[worker.build_service(kind)]).grpc_server)
    reporter.find_load(loads, "", load_reporting_pb2.LoadReportRequest(service_name="Worker", has_queue=has_queue))
    reported = [0]
    worker.load.on_change(lambda: reported.append(worker.load.report().server_stats.current_requests))
    assert worker.load.report().misses_calls == (other == "own load")
    calls = [worker.start(b"a") for _ in range(2)]
    worker.expect(*[b"a"] * (2 - is_held), waiting=is_held)
    wait_until(lambda: max(reported) == 2 * is_held, what="a report of the calls")
    worker.ends.release(2)
    assert [list(each) for each in calls] == [[b"a"]] * 2
    wait_until(lambda: reported.count(0) > is_held, what="a report of their end")


def test__reports_for_a_queue__skip_other_totals_for_a_second__unless_a_poll_came_between(monkeypatch):
    load, now = ServiceLoad(), 0.0
    monkeypatch.setattr(reporter, "monotonic", lambda: now)
    request = load_reporting_pb2.LoadReportRequest(service_name="Worker", has_queue=True)
    pacer, sent = reporter.Pacer(load, min_interval_ms=200, keep_alive_s=30, wake=bool), []
    for step in range(10):
        now = step * 0.21
        if step in {0, 7}:
            reporter.find_load({"Worker": load}, "", request)
        load.start_request()
        if step < 9:
            load.end_request()
        sent += [step] * (pacer.poll() is not None)
    assert sent == [0, 5, 7, 9]


def test__stream_on_a_thread__ends_its_turn_with_its_call__although_nobody_closes_it():
    gate = get_gate(ServiceLoad())
    turn = _Turn(gate, bool)
    assert gate.enter(turn.wake)
    responses = turn.stream(iter, [b"", b"unread"])
    assert next(responses) == b""
    turn.release()
    assert (gate.enter(int), list(responses)) == (True, [])
