"""A worker whose server or main thread has failed ends, so that it is replaced."""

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
FAILING_PROGRAM = """
from quaestor_actors.worker import WorkerServer
server = WorkerServer(port=0, host_name="127.0.0.1", loads={})
server.start()
print(server.port, flush=True)
float(input())
"""


def is_serving(port: int) -> bool:
    with grpc.insecure_channel(f"localhost:{port}") as channel:
        try:
            answer = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=1)
        except grpc.RpcError:
            return False
    return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)


def test__path_that_is_not_utf_8__asyncio_worker_serves_on_or_ends_with_the_reason() -> None:
    """Such a path ends gRPC's asyncio server before 1.86."""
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


def test__main_thread_fails_while_the_health_is_watched__worker_ends_with_the_reason() -> None:
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", FAILING_PROGRAM], text=True, **pipes) as worker:
        try:
            with grpc.insecure_channel(f"127.0.0.1:{int(worker.stdout.readline())}") as channel:
                watch = health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest())
                assert next(watch).status == health_pb2.HealthCheckResponse.SERVING
                _, said = worker.communicate("many\n", timeout=20)
        finally:
            worker.kill()
    assert (worker.returncode, said.count("Traceback")) == (1, 1)
    assert "ValueError: could not convert string to float" in said
