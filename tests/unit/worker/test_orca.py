"""ORCA reports on both kinds of servers, as gRPC's own clients read them."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, NamedTuple

import grpc
import pytest
from testbed.waiting import wait_until

from quaestor_actors.rpc import orca_pb2
from quaestor_actors.worker import CountRequests, ServiceLoad, aio, meters, reporter
from quaestor_actors.worker import load as load_module
from quaestor_actors.worker.aio.server import stream_orca_reports
from quaestor_actors.worker.meters import ThroughputMeter
from quaestor_actors.worker.reporter import OrcaStreamHandler, build_orca_report, build_orca_service

KINDS = ["unary_unary", "unary_stream", "stream_unary", "stream_stream"]
Channels = Callable[..., AbstractContextManager[grpc.Channel]]


class Clock:
    """The clock of the loads of a test."""

    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(load_module, "monotonic", clock)
    return clock


def work(load: ServiceLoad, clock: Clock, *, requests: int, each_s: float) -> None:
    """Work on one request after the other."""
    for _ in range(requests):
        with load.request():
            clock.now += each_s


def report_of(*loads: ServiceLoad) -> orca_pb2.OrcaLoadReport:
    return orca_pb2.OrcaLoadReport.FromString(build_orca_report(loads))


def reporting_load(*, capacity: int = 4) -> ServiceLoad:
    load = ServiceLoad(request_capacity=capacity)
    CountRequests(load)
    return load


def test__report__has_the_rate_of_requests_and_the_share_of_the_capacity_in_use(clock: Clock) -> None:
    load = reporting_load()
    work(load, clock, requests=20, each_s=0.1)
    report = report_of(load)
    assert (report.rps_fractional, report.application_utilization) == pytest.approx((10, 0.25))


def test__weight_of_a_server__is_its_speed_however_busy_it_is(clock: Clock) -> None:
    def weight(*, each_s: float, pause_s: float) -> float:
        load = reporting_load()
        for _ in range(60):
            work(load, clock, requests=1, each_s=each_s)
            clock.now += pause_s
        report = report_of(load)
        return report.rps_fractional / report.application_utilization

    assert weight(each_s=0.05, pause_s=0) == pytest.approx(weight(each_s=0.05, pause_s=0.1))
    assert weight(each_s=0.05, pause_s=0.1) == pytest.approx(2 * weight(each_s=0.1, pause_s=0))


def test__queue__adds_little_to_the_utilization(clock: Clock) -> None:
    load = reporting_load(capacity=1)
    with load.request(), load.request():
        work(load, clock, requests=20, each_s=0.1)
        assert report_of(load).application_utilization == pytest.approx(1.2)


def test__own_load_figure__takes_the_place_of_the_utilization(clock: Clock) -> None:
    load = reporting_load()
    load.known_load_rate = 0.75
    work(load, clock, requests=20, each_s=0.1)
    report = report_of(load)
    assert (report.rps_fractional, report.application_utilization) == pytest.approx((10, 0.75))


def test__idle_new_and_rarely_used_server__report_nothing(clock: Clock) -> None:
    load = reporting_load()
    assert build_orca_report([load]) == b""
    work(load, clock, requests=500, each_s=0.001)
    assert build_orca_report([load]) == b"", "half a second says nothing about a server that has just started"
    clock.now += 60
    assert build_orca_report([load]) == b""
    work(load, clock, requests=20, each_s=8)  # seven within a minute
    assert build_orca_report([load]) == b""


def test__server_that_takes_no_requests_or_does_not_count_them__reports_nothing(clock: Clock) -> None:
    closed, uncounted = reporting_load(), ServiceLoad()
    for load in (closed, uncounted):
        work(load, clock, requests=20, each_s=0.1)
    closed.request_capacity = 0
    assert build_orca_report([closed]) == build_orca_report([uncounted]) == b""
    assert [load.report().reports_orca for load in (closed, uncounted)] == [True, False]


def test__change_of_speed__is_in_the_report_after_three_seconds(clock: Clock) -> None:
    load = reporting_load(capacity=1)
    work(load, clock, requests=20000, each_s=0.001)
    work(load, clock, requests=800, each_s=0.004)
    assert report_of(load).rps_fractional == pytest.approx(250, rel=0.01)


def test__pause__leaves_the_report_as_it_was(clock: Clock) -> None:
    load = reporting_load()
    work(load, clock, requests=600, each_s=0.1)
    clock.now += 3600
    work(load, clock, requests=12, each_s=0.2)
    report = report_of(load)
    assert (report.rps_fractional, report.application_utilization) == pytest.approx((10, 0.25), rel=0.05)


def test__services_of_one_server__are_reported_together(clock: Clock) -> None:
    first, second, idle = (reporting_load(capacity=capacity) for capacity in (2, 1, 1))
    for _ in range(20):
        with first.request(), second.request():
            clock.now += 0.1
    report = report_of(first, second, idle)
    assert (report.rps_fractional, report.application_utilization) == pytest.approx((20, 0.5))


def test__meter__forgets_old_marks() -> None:
    meter = ThroughputMeter()
    for tick in range(1000):
        meter.advance_to(tick / 10, running=1, capacity=1)
    assert len(meter._samples) <= meters.MAX_WINDOW_S / meters.SAMPLE_INTERVAL_S + 2


OWN = (("own", "yes"),)


class _Status(NamedTuple):
    code: grpc.StatusCode
    details: str
    trailing_metadata: Any


class RichStatus(_Status, grpc.Status):
    """A status with metadata, as `grpc_status` makes it."""


def sync_methods() -> dict[str, Callable[..., Any]]:
    def answer(request: bytes, context: Any) -> bytes:
        if request == b"rich":
            context.abort_with_status(RichStatus(grpc.StatusCode.INTERNAL, "rich", OWN))
        context.set_trailing_metadata(OWN)
        if request == b"raise":
            raise KeyError(request)
        if request == b"abort":
            context.abort(grpc.StatusCode.INTERNAL, "aborted")
        if request == b"set":
            context.set_code(grpc.StatusCode.INTERNAL)
        return request

    def stream(request: bytes, context: Any) -> Iterator[bytes]:
        yield answer(request, context)

    def exchange(requests: Iterator[bytes], context: Any) -> Iterator[bytes]:
        yield answer(next(requests), context)

    return {
        "unary_unary": answer,
        "unary_stream": stream,
        "stream_unary": lambda requests, context: answer(next(requests), context),
        "stream_stream": exchange,
    }


def aio_methods() -> dict[str, Callable[..., Any]]:
    async def answer(request: bytes, context: Any) -> bytes:
        if request == b"rich":
            await context.abort_with_status(RichStatus(grpc.StatusCode.INTERNAL, "rich", OWN))
        context.set_trailing_metadata(OWN)
        if request == b"raise":
            raise KeyError(request)
        if request == b"abort":
            await context.abort(grpc.StatusCode.INTERNAL, "aborted")
        if request == b"set":
            context.set_code(grpc.StatusCode.INTERNAL)
        return request

    async def stream(request: bytes, context: Any) -> AsyncIterator[bytes]:
        yield await answer(request, context)

    async def collect(requests: AsyncIterator[bytes], context: Any) -> bytes:
        return await answer(await anext(requests), context)

    async def exchange(_requests: object, context: Any) -> None:
        await context.write(await answer(await context.read(), context))

    return {"unary_unary": answer, "unary_stream": stream, "stream_unary": collect, "stream_stream": exchange}


def serve(request: pytest.FixtureRequest, server_kind: str, load: ServiceLoad) -> AbstractContextManager[grpc.Channel]:
    methods = aio_methods() if server_kind == "aio" else sync_methods()
    handlers = {kind: getattr(grpc, f"{kind}_rpc_method_handler")(method) for kind, method in methods.items()}
    is_sync = server_kind == "sync"
    channels: Channels = request.getfixturevalue("sync_channel" if is_sync else "aio_channel")
    return channels(
        lambda server: server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Own", handlers),)),
        interceptors=[CountRequests(load) if is_sync else aio.CountRequests(load)],
    )


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("server_kind", ["sync", "aio", "aio_threads"])
def test__response_of_each_call__also_of_a_failed_one__has_the_report_and_the_metadata_of_the_service(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, clock: Clock, server_kind: str, kind: str
) -> None:
    # gRPC's clients read the report themselves, and do not pass it on under its own name.
    monkeypatch.setattr(reporter, "ORCA_TRAILER_KEY", "shown-bin")
    load = reporting_load()
    work(load, clock, requests=20, each_s=0.1)
    outcomes = {b"fine": grpc.StatusCode.OK, b"raise": grpc.StatusCode.UNKNOWN, b"abort": grpc.StatusCode.INTERNAL}
    outcomes |= {b"set": grpc.StatusCode.INTERNAL}
    # gRPC's context for methods on threads of an asyncio server has no such method.
    if server_kind != "aio_threads":
        outcomes |= {b"rich": grpc.StatusCode.INTERNAL}
    with serve(request, server_kind, load) as channel:
        for text, code in outcomes.items():
            asked = iter([text]) if kind.startswith("stream_") else text
            method: Any = getattr(channel, kind)(f"/test.Own/{kind}")
            call = method(asked, timeout=30) if kind.endswith("_stream") else method.future(asked, timeout=30)
            with suppress(grpc.RpcError):
                list(call) if kind.endswith("_stream") else call.result()
            assert call.code() is code
            metadata = dict(call.trailing_metadata())
            assert metadata["own"] == "yes"
            report = orca_pb2.OrcaLoadReport.FromString(metadata["shown-bin"])
            assert report.application_utilization == pytest.approx(0.25)
        wait_until(lambda: load.current_requests == 0, what="the end of the calls")
        measured = load.measure_throughput()
        assert measured is not None
        assert measured.failed_per_s * 2 == pytest.approx(len(outcomes) - 1)


def test__failure_because_of_the_client__is_no_failure_of_the_server(clock: Clock, sync_channel: Channels) -> None:
    def refuse(_request: bytes, context: grpc.ServicerContext) -> bytes:
        context.abort(grpc.StatusCode.NOT_FOUND, "no such thing")

    load = reporting_load()
    work(load, clock, requests=20, each_s=0.1)
    handler: Any = grpc.unary_unary_rpc_method_handler(refuse)
    service = grpc.method_handlers_generic_handler("test.Own", {"Find": handler})
    with sync_channel(
        lambda server: server.add_generic_rpc_handlers((service,)), interceptors=[CountRequests(load)]
    ) as channel:
        method: Any = channel.unary_unary("/test.Own/Find")
        assert method.future(b"", timeout=30).code() is grpc.StatusCode.NOT_FOUND
    assert report_of(load).eps == 0


@pytest.mark.parametrize("server_kind", ["sync", "aio"])
def test__watchers__get_reports_and_take_no_thread(
    request: pytest.FixtureRequest, clock: Clock, server_kind: str
) -> None:
    load = reporting_load()
    work(load, clock, requests=20, each_s=0.1)
    # The synchronous server has one thread.
    behaviour: Any = OrcaStreamHandler([load]) if server_kind == "sync" else partial(stream_orca_reports, [load])
    channels: Channels = request.getfixturevalue(f"{server_kind}_channel")
    with channels(lambda server: server.add_generic_rpc_handlers((build_orca_service(behaviour),))) as channel:
        method: Any = channel.unary_stream("/xds.service.orca.v3.OpenRcaService/StreamCoreMetrics")
        asked = orca_pb2.OrcaLoadReportRequest()
        asked.report_interval.FromMilliseconds(1)
        watchers = [method(asked.SerializeToString(), timeout=60) for _ in range(100)]
        for _ in range(2):
            assert {next(watcher) for watcher in watchers} == {build_orca_report([load])}
        for watcher in watchers:
            watcher.cancel()
        if isinstance(behaviour, OrcaStreamHandler):
            wait_until(lambda: not behaviour._watchers, what="the watchers to be forgotten")


@contextmanager
def server(service: grpc.GenericRpcHandler, interceptor: grpc.ServerInterceptor) -> Iterator[str]:
    """Run a synchronous server, and yield its address."""
    with ThreadPoolExecutor(1) as threads:
        running = grpc.server(threads, handlers=[service], interceptors=[interceptor])
        port = running.add_insecure_port("127.0.0.1:0")
        running.start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            running.stop(None).wait()


def test__client_of_grpc__sends_requests_according_to_the_reports(clock: Clock) -> None:
    busy = {"fast": 0.25, "slow": 0.75}
    policy = {"weighted_round_robin": {"blackoutPeriod": "0s", "weightUpdatePeriod": "0.1s"}}
    with ExitStack() as servers:
        addresses = []
        for name, utilization in busy.items():
            load = reporting_load()
            load.known_load_rate = utilization
            work(load, clock, requests=20, each_s=0.1)
            handler: Any = grpc.unary_unary_rpc_method_handler(lambda _request, _context, name=name: name.encode())
            service = grpc.method_handlers_generic_handler("test.Own", {"Name": handler})
            addresses.append(servers.enter_context(server(service, CountRequests(load))))
        options = [("grpc.service_config", json.dumps({"loadBalancingConfig": [policy]}))]
        channel = servers.enter_context(grpc.insecure_channel(f"ipv4:{','.join(addresses)}", options=options))
        method: Any = channel.unary_unary("/test.Own/Name")

        def share_of_the_fast_one() -> float:
            return [method(b"", timeout=30) for _ in range(40)].count(b"fast") / 40

        wait_until(lambda: share_of_the_fast_one() == pytest.approx(0.75, abs=0.05), what="shares of 3 to 1")
