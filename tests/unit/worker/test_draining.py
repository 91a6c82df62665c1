"""SIGTERM: the server finishes running requests and refuses new ones."""

from __future__ import annotations

import os
import queue
import signal
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Any

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from support.workers import SampleWorker
from testbed import versioned_service
from testbed.waiting import wait_until

from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc
from quaestor_actors.worker.server import RESPONSE_FLUSH_DELAY_S

COLLECT = "/Test/Collect"
NOT_SERVING = health_pb2.HealthCheckResponse.ServingStatus.NOT_SERVING


class Request:
    """A call that runs until `finish`."""

    def __init__(self, channel: grpc.Channel) -> None:
        self._words: queue.Queue[bytes | None] = queue.Queue()
        self._words.put(b"begun")
        collect: grpc.StreamUnaryMultiCallable[bytes, bytes] = channel.stream_unary(COLLECT)
        self.answer = collect.future(iter(self._words.get, None), timeout=30)

    def finish(self) -> None:
        self._words.put(b"finished")
        self._words.put(None)


RunWorker = Callable[..., AbstractContextManager[SampleWorker]]


def running_requests(worker: SampleWorker) -> int:
    stub = load_reporting_pb2_grpc.LoadReportingGrpcStub(worker.channel)
    asked = load_reporting_pb2.LoadReportRequest(service_name="Worker")
    return int(stub.ReportLoad(asked, timeout=5).server_stats.current_requests)


def terminate_while_watched(worker: SampleWorker) -> None:
    """Send SIGTERM, and return when the health watch has reported it."""
    asked = health_pb2.HealthCheckRequest(service="Worker")
    states = health_pb2_grpc.HealthStub(worker.channel).Watch(asked, timeout=30)
    assert next(states).status != NOT_SERVING
    worker.process.send_signal(signal.SIGTERM)
    assert next(states).status == NOT_SERVING


def version_at(port: int) -> bytes | None:
    """Return the answer to a call on a new connection; None: it reached a server without this method, or that ends."""
    with grpc.insecure_channel(f"localhost:{port}", options=[("grpc.use_local_subchannel_pool", 1)]) as channel:
        which: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(versioned_service.PATH)
        try:
            return which(b"", timeout=10)
        except grpc.RpcError:
            return None


def codes_of_every_kind(channel: grpc.Channel) -> set[grpc.StatusCode | None]:
    """Return the errors of calls of all four kinds; None for calls that succeed."""
    codes: set[grpc.StatusCode | None] = set()
    for takes_one, make in [
        (True, channel.unary_unary),
        (True, channel.unary_stream),
        (False, channel.stream_unary),
        (False, channel.stream_stream),
    ]:
        call: Any = make(COLLECT)
        try:
            list(call(b"" if takes_one else iter([b""]), timeout=10))
            codes.add(None)
        except grpc.RpcError as error:
            codes.add(error.code())
    return codes


def test__sigterm__a_running_request_is_finished_and_a_new_one_refused(collecting_worker: RunWorker) -> None:
    with collecting_worker(grace_s=30) as worker:
        request = Request(worker.channel)
        wait_until(lambda: running_requests(worker) == 1, what="the request to run")
        terminate_while_watched(worker)

        def refusal() -> grpc.StatusCode | None:
            with grpc.insecure_channel(f"localhost:{worker.port}") as channel:
                late = Request(channel)
                late.finish()
                error = late.answer.exception(timeout=10)
            return error.code() if isinstance(error, grpc.RpcError) else None

        # The server may still accept a request just after it has reported NOT_SERVING.
        assert wait_until(refusal, what="a new request to be refused") is grpc.StatusCode.UNAVAILABLE
        assert codes_of_every_kind(worker.channel) == {grpc.StatusCode.UNAVAILABLE}
        assert worker.process.poll() is None
        request.finish()
        assert request.answer.result(timeout=10) == b"begun finished"
        assert worker.process.wait(10) == 0


def test__sigterm__new_connections_reach_the_successor_on_the_same_port(collecting_worker: RunWorker) -> None:
    of_cluster = {"QUAESTOR_MEMBER": "of a test"}
    with collecting_worker(grace_s=30, **of_cluster) as worker:
        request = Request(worker.channel)
        wait_until(lambda: running_requests(worker) == 1, what="the request to run")
        command = [sys.executable, versioned_service.__file__, "successor", str(worker.port)]
        with subprocess.Popen(command, env={**os.environ, **of_cluster}) as successor:
            try:
                # Until then, half of the connections reach the successor.
                wait_until(lambda: version_at(worker.port) == b"successor", what="the successor to serve")
                terminate_while_watched(worker)
                # The server may still accept a connection just after it has reported NOT_SERVING.
                wait_until(lambda: codes_of_every_kind(worker.channel) == {grpc.StatusCode.UNAVAILABLE})
                assert {version_at(worker.port) for _ in range(12)} == {b"successor"}
                request.finish()
                assert request.answer.result(timeout=10) == b"begun finished"
                assert worker.process.wait(10) == 0
            finally:
                successor.kill()


def test__no_member_of_a_cluster__a_taken_port_is_an_error(collecting_worker: RunWorker) -> None:
    with collecting_worker(grace_s=30) as worker:
        command = [sys.executable, versioned_service.__file__, "second", str(worker.port)]
        second = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert f"cannot listen on localhost:{worker.port}: the port is taken" in second.stderr


@pytest.mark.parametrize("keys", [{"grace_s": 0.2}, {"grace_s": None, "QUAESTOR_SHUTDOWN_SECONDS": "0.2"}])
def test__sigterm__a_request_that_outlasts_the_grace_period_is_cancelled(collecting_worker: RunWorker, keys) -> None:
    with collecting_worker(**keys) as worker:
        request = Request(worker.channel)
        wait_until(lambda: running_requests(worker) == 1, what="the request to run")
        terminate_while_watched(worker)
        with pytest.raises(grpc.RpcError):
            request.answer.result(timeout=8)
        assert worker.process.wait(10) == 0
        request.finish()


def test__sigterm__clients_that_go_on_calling__get_no_status_but_the_one_that_they_retry(
    collecting_worker: RunWorker,
) -> None:
    def call_until_refused_for_good(channel: grpc.Channel) -> set[grpc.StatusCode]:
        collect: grpc.StreamUnaryMultiCallable[bytes, bytes] = channel.stream_unary(COLLECT)
        codes = set()
        while worker.process.poll() is None:
            error = collect.future(iter([b""]), timeout=10).exception()
            if isinstance(error, grpc.RpcError):
                codes.add(error.code())
        return codes

    with collecting_worker(grace_s=30) as worker, ThreadPoolExecutor(8) as threads:
        callers = [threads.submit(call_until_refused_for_good, worker.channel) for _ in range(8)]
        terminate_while_watched(worker)
        assert set().union(*(caller.result(60) for caller in callers)) == {grpc.StatusCode.UNAVAILABLE}


def test__sigterm__a_response_that_is_being_sent_arrives(collecting_worker: RunWorker) -> None:
    unlimited = [("grpc.max_receive_message_length", -1)]
    with (
        collecting_worker(grace_s=30) as worker,
        grpc.insecure_channel(f"localhost:{worker.port}", options=unlimited) as channel,
    ):
        # A client that treats the answer as a stream reads the rest on demand.
        fill: grpc.UnaryStreamMultiCallable[bytes, bytes] = channel.unary_stream("/Test/Fill")
        answer = fill(b"", timeout=30)
        assert answer.initial_metadata() is not None
        terminate_while_watched(worker)
        with pytest.raises(subprocess.TimeoutExpired):
            worker.process.wait(2 * RESPONSE_FLUSH_DELAY_S)
        assert len(next(answer)) == 32_000_000
        assert worker.process.wait(10) == 0
