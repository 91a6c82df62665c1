"""The health watch with real servers: pushed changes, and dead, hung, silent and late servers."""

from __future__ import annotations

import asyncio
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from support.grpc_servers import NOT_SERVING, SERVING, Heard, SampleWorker, TinyServer, reserved_port
from testbed.waiting import wait_until
from unit.adapters.health_watching import Watching

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.connections.server_connection import ConnectLimiter
from quaestor_actors.adapters.health.grpc_health import (
    HealthLink,
    HealthReport,
    HealthTiming,
)
from quaestor_actors.core.member.state import Health

# Longer than a test, so that a change cannot come from a regular check.
NEVER_S = 600.0
PATIENT = HealthTiming(response_timeout_s=10.0, heartbeat_interval_s=NEVER_S, poll_interval_s=NEVER_S)


WatchingFactory = Callable[..., Watching]


@pytest.fixture
def start_watching() -> Iterator[WatchingFactory]:
    with ExitStack() as stack:

        def start(timing: HealthTiming = PATIENT, **arguments: Any) -> Watching:
            watching = Watching(timing, **arguments)
            stack.callback(watching.close)
            return watching

        yield start


@pytest.fixture
def port() -> Iterator[int]:
    with reserved_port() as reserved:
        yield reserved


@pytest.fixture
def worker(port: int) -> Iterator[SampleWorker]:
    sample = SampleWorker(port)
    yield sample
    sample.kill()


def test__serving_server__is_reported_once(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer() as server:
        watching.add("one", server.port, "Worker")
        report = watching.expect(Health.SERVING)
        assert report.detail == "serving"
        assert [service.service_name for service in report.services] == ["Worker"]
        assert len(watching.heard.items) == 1


def test__no_service_named__the_whole_server_counts(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer() as server:
        watching.add("one", server.port)
        watching.expect(Health.SERVING)


def test__status_changes__are_pushed(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer() as server:
        watching.add("one", server.port, "Worker")
        watching.expect(Health.SERVING)
        server.set("Worker", NOT_SERVING)
        assert watching.expect(Health.NOT_SERVING).detail == 'service "Worker" says NOT_SERVING'
        server.set("Worker", SERVING)
        watching.expect(Health.SERVING)


def test__unknown_service__is_not_serving_with_that_detail(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer() as server:
        watching.add("one", server.port, "Nobody")
        assert watching.expect(Health.NOT_SERVING).detail == 'service "Nobody" is unknown to the server'


def test__two_services__all_must_serve(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer() as server:
        server.set("Other", NOT_SERVING)
        watching.add("one", server.port, "Worker", "Other")
        report = watching.expect(Health.NOT_SERVING)
        assert [service.health for service in report.services] == [Health.SERVING, Health.NOT_SERVING]
        assert report.detail == 'service "Other" says NOT_SERVING'
        server.set("Other", SERVING)
        watching.expect(Health.SERVING)


def test__server_without_watch__is_polled_by_check(start_watching: WatchingFactory) -> None:
    timing = HealthTiming(response_timeout_s=10, heartbeat_interval_s=NEVER_S, poll_interval_s=0.05)
    watching = start_watching(timing)
    with TinyServer(has_watch=False) as server:
        watching.add("one", server.port, "Worker")
        watching.add("other", server.port, "Nobody")
        watching.expect(Health.SERVING)
        assert watching.expect(Health.NOT_SERVING, "other").detail == 'service "Nobody" is unknown to the server'
        server.set("Worker", NOT_SERVING)
        watching.expect(Health.NOT_SERVING)


def test__server_without_watch__its_end_is_noticed_without_a_check(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer(has_watch=False) as server:
        watching.add("one", server.port, "Worker")
        watching.expect(Health.SERVING)
        server.stop()
        watching.expect(Health.UNREACHABLE)


def test__server_without_health__is_not_serving_with_that_detail(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer(has_health=False) as server:
        watching.add("one", server.port, "Worker")
        detail = "the server does not implement grpc.health.v1.Health"
        assert watching.expect(Health.NOT_SERVING).detail == detail


def test__process_killed_and_replaced__both_are_reported(start_watching: WatchingFactory, worker: SampleWorker) -> None:
    watching = start_watching()
    watching.add("one", worker.port, "Worker")
    watching.expect(Health.SERVING)
    worker.kill()
    report = watching.expect(Health.UNREACHABLE)
    assert f"localhost:{worker.port}" in report.detail
    worker.restart()
    watching.expect(Health.SERVING)


def test__process_hangs__is_a_timeout_until_it_resumes(start_watching: WatchingFactory, worker: SampleWorker) -> None:
    timing = HealthTiming(response_timeout_s=1.0, heartbeat_interval_s=0.1)
    watching = start_watching(timing)
    watching.add("one", worker.port, "Worker")
    watching.expect(Health.SERVING)
    worker.send(signal.SIGSTOP)
    assert watching.expect(Health.TIMEOUT).detail == "no answer within 1 s"
    worker.send(signal.SIGCONT)
    watching.expect(Health.SERVING)


def test__port_not_open_yet__is_unreachable_then_serving(start_watching: WatchingFactory, port: int) -> None:
    watching = start_watching()
    watching.add("one", port, "Worker")
    assert "Connection refused" in watching.expect(Health.UNREACHABLE).detail
    with TinyServer(port):
        watching.expect(Health.SERVING)


def test__open_port_that_never_answers__is_a_timeout(start_watching: WatchingFactory) -> None:
    timing = HealthTiming(response_timeout_s=0.3, heartbeat_interval_s=NEVER_S)
    watching = start_watching(timing)
    with socket.socket() as mute:
        mute.bind(("127.0.0.1", 0))
        mute.listen()
        watching.add("one", mute.getsockname()[1], "Worker")
        watching.expect(Health.TIMEOUT)


def test__opens_its_port_late_and_never_answers__is_told_apart(start_watching: WatchingFactory, port: int) -> None:
    watching = start_watching(HealthTiming(response_timeout_s=0.3, heartbeat_interval_s=NEVER_S))
    watching.add("one", port, "Worker")
    assert watching.expect(Health.UNREACHABLE).detail.startswith("Connection refused")
    with socket.socket() as mute:
        mute.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        mute.bind(("127.0.0.1", port))
        mute.listen()
        wait_until(lambda: watching.heard.items[-1].detail == "no answer within 0.3 s", 10, "the newer reason")


def test__removed_target__is_reported_no_more(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer() as server:
        watching.add("one", server.port, "Worker")
        watching.add("other", server.port, "Worker")
        watching.expect(Health.SERVING)
        watching.expect(Health.SERVING, "other")
        watching.remove("one")
        watching.heard.clear()
        server.set("Worker", NOT_SERVING)
        watching.expect(Health.NOT_SERVING, "other")
        assert {report.key for report in watching.heard.items} == {"other"}


def test__removed_while_its_loss_is_reported__its_task_ends(start_watching: WatchingFactory) -> None:
    def on_report(report: HealthReport[str]) -> None:
        watching.heard(report)
        if report.health is Health.UNREACHABLE:
            watching.watch.remove(report.key)

    watching = start_watching(on_report=on_report)
    with TinyServer() as server:
        watching.add("one", server.port, "Worker")
        watching.expect(Health.SERVING)
        task = watching.watch._watched["one"].shared.task
        server.stop()
        watching.expect(Health.UNREACHABLE)
        wait_until(task.done, 10, "the link to end")


def test__same_key_again__replaces_the_target(start_watching: WatchingFactory) -> None:
    watching = start_watching()
    with TinyServer() as first, TinyServer() as second:
        second.set("Worker", NOT_SERVING)
        watching.add("one", first.port, "Worker")
        watching.expect(Health.SERVING)
        watching.add("one", second.port, "Worker")
        watching.expect(Health.NOT_SERVING)


def test__error_in_the_callback__is_a_crash(port: int) -> None:
    def on_report(_report: HealthReport[str]) -> None:
        raise ZeroDivisionError

    watching = Watching(PATIENT, on_report)
    watching.add("one", port, "Worker")
    wait_until(lambda: watching.heard.crashes, 10, "the crash")
    crash = watching.heard.crashes.pop()
    assert isinstance(crash, BaseExceptionGroup)
    assert crash.subgroup(ZeroDivisionError) is not None
    # Its traceback keeps the channel alive, which must be deleted before the loop ends; see `LoopThread`.
    del crash
    watching.close()


async def no_obstacle() -> None:
    return None


def test__dropped_when_its_timeout_ends__starts_nothing_more() -> None:
    async def story(turns: int) -> None:
        with socket.create_server(("127.0.0.1", 0)) as mute:
            link = HealthLink(
                server=(f"127.0.0.1:{mute.getsockname()[1]}", None),
                timing=PATIENT,
                connect_limit=ConnectLimiter(10, stall_timeout_s=1),
                choose_delay=lambda _away_s, _failure: 0.1,
                explain_unreachable=no_obstacle,
                on_change=lambda _names: None,
                on_check=lambda _duration_s: None,
            )
            link.watch("Worker")
            running = asyncio.create_task(link.run())
            for _ in range(5):
                await asyncio.sleep(0)
            assert link.channel is not None
            stub = link._stub
            link.drop()
            running.cancel()
            for _ in range(turns):
                await asyncio.sleep(0)
            link._start_polling(stub, "Worker")
            await asyncio.wait([running], timeout=10)
            assert running.done()

    heard = Heard()
    loop = LoopThread(name="test", on_crash=heard.crash)
    loop.start()
    for turns in range(5):
        loop.call(story(turns)).result(20)
    loop.stop()
    assert heard.crashes == []
