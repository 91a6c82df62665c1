"""Servers that refuse watches or checks, with any gRPC status."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import grpc
import pytest
from grpc import StatusCode as Code
from grpc_health.v1 import health, health_pb2_grpc
from support.grpc_servers import SERVING, Heard
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming, HealthWatch
from quaestor_actors.core.member.state import Health

TIMING = HealthTiming(response_timeout_s=10.0, heartbeat_interval_s=600.0, poll_interval_s=0.05)


class Refusing(health.HealthServicer):
    """Refuses watches, and as many checks as the test wants."""

    def __init__(self, status: Code, *, refused_checks: int = 0) -> None:
        super().__init__(experimental_non_blocking=False)
        self.refused = 0
        self._refused_checks = refused_checks
        self._status = status
        self.set("Worker", SERVING)

    def Watch(self, _request: Any, context: Any) -> Any:
        self.refused += 1
        context.abort(self._status, "not now")

    def Check(self, request: Any, context: Any) -> Any:
        if self._refused_checks:
            self._refused_checks -= 1
            context.abort(self._status, "not now")
        return super().Check(request, context)


@contextmanager
def serving(servicer: health.HealthServicer) -> Iterator[int]:
    server = grpc.server(ThreadPoolExecutor(4))
    health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield port
    server.stop(None).wait()


@contextmanager
def watching(servicer: health.HealthServicer) -> Iterator[Heard]:
    heard = Heard()
    loop = LoopThread(name="test", on_crash=heard.crash)
    loop.start()
    with serving(servicer) as port:
        watch: HealthWatch[str] = HealthWatch(loop=loop, timing=TIMING, on_report=heard)
        target = HealthTarget(address=f"127.0.0.1:{port}", service_names=("Worker",))
        loop.post(lambda: watch.add("one", target))

        def last() -> HealthReport[str] | None:
            return heard.items[-1] if heard.items else None

        wait_until(last, 10, "a verdict")
        yield heard
        loop.call(watch.close()).result(10)
    loop.stop()
    assert heard.crashes == []


ERRORS = [status for status in Code if status is not Code.OK]


@pytest.mark.parametrize("status", ERRORS, ids=lambda status: status.name)
def test__watch_is_refused__checks_count(status: Code) -> None:
    servicer = Refusing(status)
    with watching(servicer) as heard:
        assert [report.health for report in heard.items] == [Health.SERVING]
        servicer.set("Worker", 2)
        wait_until(lambda: heard.items[-1].health is Health.NOT_SERVING, 10, "the change")
        assert servicer.refused <= 2


@pytest.mark.parametrize("status", [Code.UNAVAILABLE, Code.CANCELLED, Code.INTERNAL, Code.UNKNOWN, Code.ABORTED])
def test__check_breaks_once__the_next_one_counts(status: Code) -> None:
    with watching(Refusing(status, refused_checks=1)) as heard:
        assert [report.detail for report in heard.items] == ["serving"]


SAID = {
    Code.NOT_FOUND: (Health.NOT_SERVING, 'service "Worker" is unknown to the server'),
    Code.RESOURCE_EXHAUSTED: (Health.SERVING, "serving, but at its request limit: not now"),
    Code.DEADLINE_EXCEEDED: (Health.BUSY, "the server, or a proxy before the service, has timed out: not now"),
    Code.UNAVAILABLE: (Health.UNREACHABLE, "the server answers UNAVAILABLE: not now"),
    Code.UNIMPLEMENTED: (Health.NOT_SERVING, "the server does not implement grpc.health.v1.Health"),
    Code.UNAUTHENTICATED: (
        Health.NOT_SERVING,
        "the server requires authentication for grpc.health.v1.Health: UNAUTHENTICATED: not now",
    ),
    Code.PERMISSION_DENIED: (
        Health.NOT_SERVING,
        "the server requires authentication for grpc.health.v1.Health: PERMISSION_DENIED: not now",
    ),
}


@pytest.mark.parametrize("status", ERRORS, ids=lambda status: status.name)
def test__checks_are_refused__health_and_reason_depend_on_the_status(status: Code) -> None:
    with watching(Refusing(status, refused_checks=1000)) as heard:
        otherwise = (Health.NOT_SERVING, f"the health check failed: {status.name}: not now")
        assert [(report.health, report.detail) for report in heard.items] == [SAID.get(status, otherwise)]
