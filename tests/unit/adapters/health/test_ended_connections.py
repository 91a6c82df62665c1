"""Healthy servers and proxies end connections and watches now and then. Their health must not change by that."""

from __future__ import annotations

import gc
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health, health_pb2, health_pb2_grpc
from support.grpc_servers import SERVING, Heard, TinyServer, load_response, registration
from support.running_balancer import RunningBalancer
from testbed.proxy import run_proxy
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming, HealthWatch
from quaestor_actors.core.balancing.live_view import LocationWithheld
from quaestor_actors.core.member.state import Health

TIMING = HealthTiming(response_timeout_s=10.0, heartbeat_interval_s=600.0, poll_interval_s=0.02)

AGEING = (("grpc.max_connection_age_ms", 100), ("grpc.max_connection_age_grace_ms", 50))
"""The settings that gRPC's guide to load balancing recommends, with shorter times."""


class Ending(health.HealthServicer):
    """Ends each watch after its first message."""

    def __init__(self, status: grpc.StatusCode) -> None:
        super().__init__(experimental_non_blocking=False)
        self.watches = 0
        self._status = status
        self.set("Worker", SERVING)

    def Watch(self, request: Any, context: Any) -> Iterator[Any]:
        self.watches += 1
        yield self.Check(request, context)
        if self._status is not grpc.StatusCode.OK:
            context.abort(self._status, "the stream has ended")


class Counting(health.HealthServicer):
    def __init__(self) -> None:
        super().__init__(experimental_non_blocking=False)
        self.peers: set[str] = set()
        self.set("Worker", SERVING)

    def Watch(self, request: Any, context: Any, send_response_callback: Any = None) -> Any:
        self.peers.add(context.peer())
        return super().Watch(request, context, send_response_callback)


@contextmanager
def serving(servicer: health.HealthServicer, *options: tuple[str, int]) -> Iterator[int]:
    server = grpc.server(ThreadPoolExecutor(16), options=options)
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield port
    finally:
        server.stop(None).wait()


@contextmanager
def watching(port: int, timing: HealthTiming = TIMING) -> Iterator[Heard]:
    heard = Heard()
    loop = LoopThread(name="test", on_crash=heard.crash)
    loop.start()
    watch: HealthWatch[str] = HealthWatch(loop=loop, timing=timing, on_report=heard)
    target = HealthTarget(address=f"127.0.0.1:{port}", service_names=("Worker",))
    loop.post(lambda: watch.add("one", target))
    try:
        yield heard
    finally:
        loop.call(watch.close()).result(10)
        loop.stop()
    assert heard.crashes == []


@pytest.mark.parametrize("status", list(grpc.StatusCode), ids=lambda status: status.name)
def test__watch_ends_with_any_status__starts_again(status: grpc.StatusCode) -> None:
    servicer = Ending(status)
    with serving(servicer) as port, watching(port) as heard:
        wait_until(lambda: servicer.watches > 3, 10, "the watch to begin anew")
        assert [report.health for report in heard.items] == [Health.SERVING]
        servicer.set("Worker", health_pb2.HealthCheckResponse.NOT_SERVING)
        wait_until(lambda: heard.items[-1].health is Health.NOT_SERVING, 10, "the change")


def test__server_ends_old_connections__the_watch_continues_over_new_ones() -> None:
    servicer = Counting()
    with serving(servicer, *AGEING) as port, watching(port) as heard:
        wait_until(lambda: len(servicer.peers) > 3, 10, "the fourth connection")
        assert [report.health for report in heard.items] == [Health.SERVING]


def test__server_ends_old_connections__stays_in_the_answers() -> None:
    answers = []

    def report_load() -> Any:
        answers.append(1)
        return load_response()

    with (
        TinyServer(report_load=report_load, options=AGEING) as server,
        closing(RunningBalancer()) as balancer,
    ):
        one = registration(server.port)
        balancer.register(one)
        balancer.expect_offered(one)
        wait_until(lambda: balancer.top() == [server.port] and len(answers) > 15, 20, "many answers")
        assert [each for each in balancer.heard.items if isinstance(each, LocationWithheld)] == []


def test__connection_ends_with_the_process__is_lost() -> None:
    with TinyServer() as server, watching(server.port) as heard:
        wait_until(lambda: heard.items, 10, "the first word")
        server.stop()

        def last() -> HealthReport[str] | None:
            return heard.items[-1] if heard.items[-1].health is Health.UNREACHABLE else None

        report = wait_until(last, 10, "the loss")
        assert report is not None
        # A listener that closes resets the connections in its backlog. Older versions of gRPC add the error's number.
        assert "Connection refused" in report.detail or "Connection reset" in report.detail


def test__server_ends_every_connection__no_call_outlives_its_connection() -> None:
    """A call keeps its connection open, and a process that only watches seldom collects garbage."""
    gc.collect()
    gc.disable()
    try:
        with socket.create_server(("127.0.0.1", 0)) as server, watching(server.getsockname()[1]):
            server.settimeout(10)
            for _ in range(20):
                server.accept()[0].close()
            calls = [each for each in gc.get_objects() if isinstance(each, grpc.aio.UnaryUnaryCall)]
            assert len(calls) < 5
    finally:
        gc.enable()


def test__server_allows_one_stream__is_polled_instead_of_watched() -> None:
    timing = HealthTiming(response_timeout_s=0.4, heartbeat_interval_s=0.1, poll_interval_s=0.05)
    servicer = Counting()
    with serving(servicer, ("grpc.max_concurrent_streams", 1)) as port, watching(port, timing) as heard:
        wait_until(lambda: [each.health for each in heard.items].count(Health.UNREACHABLE) == 2, 20, "two connections")
        wait_until(lambda: heard.items[-1].health is Health.SERVING, 10, "the third one")
        seen = len(heard.items)
        servicer.set("Worker", health_pb2.HealthCheckResponse.NOT_SERVING)
        wait_until(lambda: heard.items[-1].health is Health.NOT_SERVING, 10, "the change")
        assert len(heard.items) == seen + 1


def test__old_connection_is_silent_but_new_ones_are_answered__reconnects() -> None:
    timing = HealthTiming(response_timeout_s=0.4, heartbeat_interval_s=0.1, poll_interval_s=0.05)
    with (
        TinyServer() as server,
        run_proxy(("127.0.0.1", server.port)) as proxy,
        watching(proxy.endpoint[1], timing) as heard,
    ):
        wait_until(lambda: heard.items, 10, "the first word")
        proxy.abandon()
        wait_until(lambda: heard.items[-1].health is Health.BUSY, 10, "the silence")
        wait_until(lambda: heard.items[-1].health is Health.SERVING, 10, "the new connection")


def test__server_that_refuses_connections__gets_no_watch_because_grpc_would_leak_it(monkeypatch) -> None:
    stubs, watches = [], []

    class NotingStub(health_pb2_grpc.HealthStub):
        def __init__(self, channel) -> None:
            super().__init__(channel)
            self.Watch = watches.append
            stubs.append(self)

    monkeypatch.setattr(health_pb2_grpc, "HealthStub", NotingStub)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with watching(closed.getsockname()[1]):
            wait_until(lambda: len(stubs) > 3 or watches, what="several reconnects")
    assert watches == []
