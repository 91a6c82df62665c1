"""Both kinds of `WorkerServer` take gRPC's own settings, and leave the signals of their children alone."""

from __future__ import annotations

import inspect
import os
import queue
import select
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from support.workers import SampleWorker
from testbed.ports import free_port

from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc
from quaestor_actors.worker import WorkerServer, aio

PROGRAM = Path(__file__).with_name("ordinary_worker.py")
DEADLINE_S = 20
SERVING = health_pb2.HealthCheckResponse.SERVING


@pytest.fixture(scope="module", params=["sync", "aio"])
def worker(request: pytest.FixtureRequest) -> Iterator[SampleWorker]:
    """Yield a worker that all tests share. Afterwards, it must still end at SIGTERM."""
    port = free_port()
    command = [sys.executable, str(PROGRAM), str(port), request.param]
    # Otherwise gRPC runs in each forked child, too, and crashes some.
    environment = {**os.environ, "GRPC_ENABLE_FORK_SUPPORT": "0"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "serves\n"
            with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
                yield SampleWorker(process, port, channel)
            process.terminate()
            assert process.wait(DEADLINE_S) == 0
        finally:
            process.kill()


def call(channel: grpc.Channel, method: str, request: bytes = b"") -> bytes:
    send: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/Test/{method}")
    return send(request, timeout=DEADLINE_S)


@pytest.mark.parametrize(("ours", "theirs"), [(WorkerServer, grpc.server), (aio.WorkerServer, grpc.aio.server)])
def test__every_argument_of_grpc__is_one_of_the_server(ours: Any, theirs: Any) -> None:
    assert inspect.signature(theirs).parameters.keys() <= inspect.signature(ours).parameters.keys()


def test__options_handlers_and_threads__a_large_request_runs_on_the_given_ones(worker: SampleWorker) -> None:
    assert call(worker.channel, "Thread", bytes(5_000_000)).startswith(b"given")


def test__option_to_share_the_port__overrides_the_default(worker: SampleWorker) -> None:
    with socket.socket() as second:
        second.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        second.bind(("127.0.0.1", worker.port))


def test__compression__a_response_is_smaller_on_the_wire(worker: SampleWorker) -> None:
    def relay() -> int:
        received = 0
        with listener.accept()[0] as client, socket.create_connection(("127.0.0.1", worker.port)) as server:
            while ready := select.select([client, server], [], [], DEADLINE_S)[0]:
                data = b""
                with suppress(ConnectionError):
                    data = ready[0].recv(65_536)
                    (server if ready[0] is client else client).sendall(data)
                if not data:
                    break
                received += len(data)
        return received

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as thread:
        listener.settimeout(DEADLINE_S)
        relayed = thread.submit(relay)
        with grpc.insecure_channel(f"127.0.0.1:{listener.getsockname()[1]}") as channel:
            size = len(call(channel, "Zeros"))
        assert relayed.result() < size / 10


def test__limit__refuses_only_requests_counts_them_as_failed_and_ends_with_a_request(worker: SampleWorker) -> None:
    health, loads = (
        health_pb2_grpc.HealthStub(worker.channel),
        load_reporting_pb2_grpc.LoadReportingGrpcStub(worker.channel),
    )
    of_health, of_load = health_pb2.HealthCheckRequest(), load_reporting_pb2.LoadReportRequest(service_name="Worker")
    watches = [health.Watch(of_health, timeout=DEADLINE_S), loads.WatchLoad(of_load, timeout=DEADLINE_S)]
    assert all(next(watch) for watch in watches)
    hold: grpc.StreamStreamMultiCallable[bytes, bytes] = worker.channel.stream_stream("/Test/Hold")
    words: queue.Queue[bytes | None] = queue.Queue()
    first_words: queue.Queue[bytes | None] = queue.Queue()
    first, second = (hold(iter(each.get, None), timeout=DEADLINE_S) for each in (first_words, words))
    assert next(first) == next(second) == b"running"

    with pytest.raises(grpc.RpcError) as refused:
        call(worker.channel, "Thread")
    assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    assert health.Check(of_health, timeout=DEADLINE_S).status == SERVING
    assert next(health.Watch(of_health, timeout=DEADLINE_S)).status == SERVING
    assert loads.ReportLoad(of_load, timeout=DEADLINE_S).server_stats.request_capacity == 2

    first_words.put(None)
    assert list(first) == []
    # One after the other, each finds the place of the last one free.
    for _ in range(50):
        call(worker.channel, "Thread")
    words.put(None)
    assert list(second) == []
    assert worker.process.stdout is not None
    assert select.select([worker.process.stdout], [], [], DEADLINE_S)[0]
    assert worker.process.stdout.readline() == "failed\n"


@pytest.mark.parametrize("kind", ["fork", "spawn", "Pool", "subprocess", "os.fork"])
def test__terminated_child__ends_and_the_server_serves_on(worker: SampleWorker, kind: str) -> None:
    assert int(call(worker.channel, "Child", kind.encode())) == -signal.SIGTERM
    health = health_pb2_grpc.HealthStub(worker.channel)
    assert health.Check(health_pb2.HealthCheckRequest(), timeout=DEADLINE_S).status == SERVING
