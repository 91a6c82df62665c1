"""A request path that is not UTF-8 ends gRPC's asyncio server before 1.86. The worker then ends, and is replaced."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from support.hostile_http2 import heard_at, request_to
from testbed.ports import free_port
from testbed.waiting import wait_until

PROGRAM = Path(__file__).with_name("collecting_worker.py")


def is_serving(port: int) -> bool:
    with grpc.insecure_channel(f"localhost:{port}") as channel:
        try:
            answer = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=1)
        except grpc.RpcError:
            return False
    return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)


def test__path_that_is_not_utf_8__asyncio_worker_serves_on_or_ends_with_the_reason() -> None:
    port = free_port()
    command = [sys.executable, str(PROGRAM), str(port), "1", "aio"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as worker:
        try:
            assert worker.stdout is not None
            assert worker.stdout.readline()
            heard_at(port, request_to(b"/\xff\xfe"))
            wait_until(lambda: worker.poll() is not None or is_serving(port), what="an answer or the end")
            if worker.poll() is None:
                return
            _, said = worker.communicate()
        finally:
            worker.kill()
    assert worker.returncode == 1
    assert "RuntimeError: a request whose path is not UTF-8 has ended the gRPC server" in said
