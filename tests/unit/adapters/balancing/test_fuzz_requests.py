"""Hostile requests to the frontend and to workers: they get the right status, and other clients are not affected."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Any

import grpc
import psutil
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from hypothesis import given, settings
from hypothesis import strategies as st
from support.grpc_servers import registration
from support.hostile_http2 import conversation, heard_at, request_to
from support.mutated_frames import Openings
from support.profiles import deadline_s, examples
from support.running_balancer import RunningBalancer
from support.workers import SampleWorker, run_worker
from testbed.waiting import wait_until
from unit.adapters.balancing.hostile_requests import OF_FRONTEND, OF_WORKER, Method, break_off, send_one

SEEDS = st.integers(0, 2**32 - 1)
HOW = st.sampled_from(["message"] * 5 + ["broken off", "connection", "connection"])
Code = grpc.StatusCode

OF_ANY_SERVER = {
    Code.OK,
    Code.INVALID_ARGUMENT,
    Code.UNIMPLEMENTED,
    # A message or metadata above the limit.
    Code.RESOURCE_EXHAUSTED,
    # Health and load of an unknown service.
    Code.NOT_FOUND,
    Code.OUT_OF_RANGE,
}

NOT_DECODED = "Exception deserializing request!"
"""The text of gRPC's own INTERNAL status for undecodable requests. The code of a synchronous server cannot change
it."""


class Logged(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Record a line, except gRPC's own ones about header fields, which our code never sees."""
        line = record.getMessage()
        if not line.startswith("Invalid encoding on"):
            self.lines.append(line)


@pytest.fixture
def logged() -> Iterator[Logged]:
    handler = Logged()
    logging.getLogger().addHandler(handler)
    yield handler
    logging.getLogger().removeHandler(handler)


@pytest.fixture
def balancer() -> Iterator[RunningBalancer]:
    """Yield a balancer that offers one location."""
    with run_worker() as worker:
        balancer = RunningBalancer()
        one = registration(worker.port)
        balancer.register(one)
        balancer.expect_offered(one)
        yield balancer
        balancer.close()


@pytest.fixture
def worker() -> Iterator[SampleWorker]:
    with run_worker() as worker:
        yield worker


class Attack:
    """Sends hostile requests to one server, and checks after each that normal ones are answered."""

    def __init__(self, port: int, methods: Sequence[Method], is_well: Callable[[], Any], *, internal: set[str]) -> None:
        self._port = port
        self._methods = methods
        self._is_well = is_well
        self._internal = internal
        self._openings = Openings()
        self._channel = grpc.insecure_channel(f"127.0.0.1:{port}")

    def run(self, count: int) -> None:
        """Send this many requests, and end all of them."""

        @settings(max_examples=count)
        @given(HOW, SEEDS)
        def check(how: str, seed: int) -> None:
            self._attack(how, Random(seed))
            assert self._is_well()

        check()
        self.close()
        assert self._is_well()

    def _attack(self, how: str, chance: Random) -> None:
        match how:
            case "message":
                code, details = send_one(self._channel, self._methods, chance)
                assert code in OF_ANY_SERVER or (code is Code.INTERNAL and details in self._internal), (code, details)
            case "broken off":
                break_off(self._channel, self._methods, chance)
            case _:
                path = chance.choice(self._methods).path.encode()
                self._openings.send(self._port, [conversation(path, chance)], chance)

    def close(self) -> None:
        self._channel.close()
        self._openings.close()


@pytest.mark.hypothesis
@pytest.mark.timeout(deadline_s(300))
def test__any_request_to_the_frontend__gets_its_status_and_affects_no_other_client(
    balancer: RunningBalancer, logged: Logged
) -> None:
    expected = balancer.all()
    assert len(expected) == 1
    process = psutil.Process()

    def attack(count: int) -> None:
        Attack(balancer.port, OF_FRONTEND, lambda: balancer.all() == expected, internal=set()).run(count)

    # Memory that is allocated only once does not count as growth.
    attack(examples(50))
    descriptors, memory = process.num_fds(), process.memory_info().rss
    attack(examples(450))
    assert balancer.top() == expected
    assert logged.lines == []
    wait_until(lambda: process.num_fds() <= descriptors + 5, 20, "descriptors to be given back")
    assert process.memory_info().rss - memory < 60_000_000


@pytest.mark.hypothesis
@pytest.mark.timeout(deadline_s(300))
def test__any_request_to_a_worker__gets_its_status_and_affects_no_other_client(worker: SampleWorker) -> None:
    stub = health_pb2_grpc.HealthStub(worker.channel)

    def is_well() -> bool:
        answer = stub.Check(health_pb2.HealthCheckRequest(service="Worker"), timeout=10)
        return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)

    def attack(count: int) -> None:
        Attack(worker.port, OF_WORKER, is_well, internal={NOT_DECODED}).run(count)

    assert is_well()
    process = psutil.Process(worker.process.pid)
    attack(examples(20))
    descriptors, memory = process.num_fds(), process.memory_info().rss
    attack(examples(80))
    wait_until(lambda: process.num_fds() <= descriptors + 5, 20, "descriptors to be given back")
    assert process.memory_info().rss - memory < 60_000_000


@pytest.mark.long
def test__path_that_is_not_utf_8__does_not_affect_the_frontend(balancer: RunningBalancer) -> None:
    expected = balancer.all()
    for _ in range(3):
        heard_at(balancer.port, request_to(b"/\xff\xfe"))
        assert balancer.all() == expected


def test__path_that_is_not_utf_8__does_not_affect_a_synchronous_worker(worker: SampleWorker) -> None:
    heard_at(worker.port, request_to(b"/\xff\xfe"))
    stub = health_pb2_grpc.HealthStub(worker.channel)
    assert stub.Check(health_pb2.HealthCheckRequest(), timeout=10).status == health_pb2.HealthCheckResponse.SERVING


@pytest.mark.parametrize("method", OF_FRONTEND, ids=lambda method: method.path.rpartition("/")[2])
def test__undecodable_request__is_an_invalid_argument(
    balancer: RunningBalancer, logged: Logged, method: Method
) -> None:
    # The answer must not contain internals, and the log no traceback for each request.
    with grpc.insecure_channel(f"127.0.0.1:{balancer.port}") as channel:
        make: Any = getattr(channel, method.kind)
        call = make(method.path, request_serializer=None, response_deserializer=None)
        for garbage in (b"\xff\xff", b"\x0a\x02\xff\xfe"):
            request = iter([garbage]) if method.kind.startswith("stream") else garbage
            with pytest.raises(grpc.RpcError) as told:
                list(call(request, timeout=10))
            assert told.value.code() is Code.INVALID_ARGUMENT
            assert told.value.details() == "the request is not a message of this method"
    assert logged.lines == []
