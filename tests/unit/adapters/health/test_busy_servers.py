"""Health watches tell busy servers from hung ones: real processes whose health checks wait behind requests."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import grpc
import pytest
from support.grpc_servers import Heard, registration, reserved_port
from support.pool_server import THREADS, WORK, begun_file, pool_server
from support.running_balancer import RunningBalancer
from testbed.waiting import wait_until

from quaestor_actors.adapters.connections import server_connection
from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import ServerTarget
from quaestor_actors.adapters.health import idleness
from quaestor_actors.adapters.health.grpc_health import HealthReport, HealthTarget, HealthTiming, HealthWatch
from quaestor_actors.adapters.health.idleness import IdlenessPoller, IdlenessTarget
from quaestor_actors.core.member.state import Health

EAGER = HealthTiming(response_timeout_s=0.4, heartbeat_interval_s=0.1, poll_interval_s=0.1)


class Watched:
    """A watched server, and requests that run until the test ends them."""

    def __init__(self, port: int, done: Path) -> None:
        self.heard = Heard()
        self._done = done
        self._address = f"localhost:{port}"
        self._loop = LoopThread(name="test", on_crash=self.heard.crash)
        self._loop.start()
        self._watch: HealthWatch[str] = HealthWatch(loop=self._loop, timing=EAGER, on_report=self.heard)
        self._channel = grpc.insecure_channel(self._address)

    def watch(self) -> None:
        target = HealthTarget(address=self._address, service_names=("Pool",))
        self._loop.post(lambda: self._watch.add("one", target))

    def begin(self, count: int) -> list[Future[bytes]]:
        work = self._channel.unary_unary(WORK)
        return [work.future(str(self._done).encode(), wait_for_ready=True) for _ in range(count)]

    def all_threads_work(self) -> bool:
        begun = begun_file(self._done)
        return begun.exists() and begun.stat().st_size == THREADS

    def finish(self) -> None:
        self._done.touch()

    def expect(self, health: Health) -> HealthReport[str]:
        def last() -> HealthReport[str] | None:
            reports = self.heard.items
            return reports[-1] if reports and reports[-1].health is health else None

        report = wait_until(last, what=f"{health}; heard {self.heard.items}")
        assert report is not None
        return report

    def close(self) -> None:
        self._channel.close()
        self._loop.call(self._watch.close()).result(10)
        self._loop.stop()
        assert self.heard.crashes == []


@pytest.fixture
def port() -> Iterator[int]:
    with reserved_port() as reserved:
        yield reserved


@contextmanager
def serving(port: int, folder: Path, *options: str) -> Iterator[tuple[Watched, int]]:
    with ExitStack() as stack:
        process = stack.enter_context(pool_server(port, *options))
        watched = stack.enter_context(closing(Watched(port, folder / "done")))
        watched.watch()
        watched.expect(Health.SERVING)
        watched.heard.clear()
        yield watched, process.pid


@pytest.mark.parametrize("options", [("--threads", "3"), ("--aio",)], ids=["threads", "blocked loop"])
def test__every_handler_is_busy__is_reported_until_one_is_free(
    port: int, tmp_path: Path, options: tuple[str, ...]
) -> None:
    with serving(port, tmp_path, *options) as (watched, _):
        requests = watched.begin(6)
        report = watched.expect(Health.BUSY)
        assert report.detail == "accepts connections, but answered no health check within 0.4 s"
        watched.finish()
        assert [request.result(10) for request in requests] == [b"done"] * 6
        watched.expect(Health.SERVING)
        assert [report.health for report in watched.heard.items] == [Health.BUSY, Health.SERVING]


@pytest.mark.long
def test__busy_server_is_suspended__hangs__and_is_busy_again_when_it_resumes(port: int, tmp_path: Path) -> None:
    with serving(port, tmp_path) as (watched, pid):
        requests = watched.begin(3)
        watched.expect(Health.BUSY)
        os.kill(pid, signal.SIGSTOP)
        assert watched.expect(Health.TIMEOUT).detail == "no answer within 0.4 s"
        os.kill(pid, signal.SIGCONT)
        watched.expect(Health.BUSY)
        watched.finish()
        assert [request.result(10) for request in requests] == [b"done"] * 3
        watched.expect(Health.SERVING)


def test__server_at_its_limit_of_requests__serves(port: int, tmp_path: Path) -> None:
    with pool_server(port, "--limit", "2"), closing(Watched(port, tmp_path / "done")) as watched:
        requests = watched.begin(3)
        refused = wait_until(lambda: [each for each in requests if each.done()], what="a request to be refused")
        assert [each.exception().code() for each in refused] == [grpc.StatusCode.RESOURCE_EXHAUSTED]
        watched.watch()
        assert watched.expect(Health.SERVING).detail.startswith("serving, but at its request limit: ")
        watched.finish()
        assert [each.result(10) for each in requests if each not in refused] == [b"done"] * 2
        wait_until(lambda: watched.heard.items[-1].detail == "serving", what="the server to answer its checks")


@pytest.mark.long
def test__every_location_of_a_service_is_busy__clients_still_get_them(port: int, tmp_path: Path) -> None:
    with (
        pool_server(port, "--load"),
        closing(Watched(port, tmp_path / "done")) as watched,
        closing(RunningBalancer(response_timeout_s=0.5)) as balancer,
    ):
        one = registration(port, service="Pool")
        balancer.register(one)
        balancer.expect_offered(one)
        requests = watched.begin(2)
        assert balancer.expect_withheld(one) == "busy: no load report within 0.5 s"
        assert balancer.all("Pool") == balancer.top("Pool") == [port]
        assert [each.load for each in balancer.balancer.build_status().locations] == [1.0]
        watched.finish()
        assert [request.result(10) for request in requests] == [b"done"] * 2
        balancer.expect_offered(one)


def test__server_is_too_busy_to_report_its_load__is_not_idle(
    port: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks = []

    async def server_answers(server: ServerTarget, *, timeout_s: float) -> bool:
        looks.append(server)
        return await server_connection.is_server_responsive(server, timeout_s=timeout_s)

    monkeypatch.setattr(idleness, "REPORT_LOAD_TIMEOUT_S", 0.3)
    monkeypatch.setattr(idleness, "is_server_responsive", server_answers)
    heard = Heard()
    loop = LoopThread(name="test", on_crash=heard.crash)
    loop.start()
    with pool_server(port, "--load"), closing(Watched(port, tmp_path / "done")) as watched:
        requests = watched.begin(2)
        watch = IdlenessPoller[str](loop=loop, on_idle=lambda _key, detail: heard(detail))
        wait_until(watched.all_threads_work, what="the requests to begin")
        target = IdlenessTarget(address=f"localhost:{port}", service_names=("Pool",))
        loop.post(lambda: watch.add("one", target))
        wait_until(lambda: len(looks) > 1, what="questions that are not answered")
        assert heard.items == []
        watched.finish()
        wait_until(lambda: heard.items, what="the server to be idle")
        assert heard.items == ["no request is running"]
        assert [request.result(10) for request in requests] == [b"done"] * 2
        loop.call(watch.close()).result(10)
    loop.stop()
    assert heard.crashes == []
