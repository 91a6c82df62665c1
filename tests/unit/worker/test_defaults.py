"""Both kinds of `WorkerServer`, in a program that sets nothing up but mutual TLS."""

import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from support.certificates import Authority
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.errors import OperationError
from quaestor_actors.worker import WorkerServer

CAPACITY = 40
WORKER = f"""
import asyncio, pathlib, sys, threading, grpc
from quaestor_actors.worker import ServiceLoad, WorkerServer, aio
kind, port, *files = sys.argv[1:]
root, certificate, key = (pathlib.Path(each).read_bytes() for each in files)
everybody = threading.Barrier({CAPACITY})
def meet(request, context):
    return b"%d" % everybody.wait({PATIENCE_S})
def fail(request, context):
    raise LookupError("no such model")
methods = {{each.__name__: grpc.unary_unary_rpc_method_handler(each) for each in (meet, fail)}}
arguments = dict(
    port=int(port),
    loads={{"W": ServiceLoad(request_capacity={CAPACITY})}},
    handlers=[grpc.method_handlers_generic_handler("W", methods)],
    credentials=grpc.ssl_server_credentials([(key, certificate)], root, require_client_auth=True),
)
async def serve():
    await (server := aio.WorkerServer(**arguments)).start()
    print(flush=True)
    await server.wait()
if kind == "aio":
    asyncio.run(serve())
else:
    (server := WorkerServer(**arguments)).start()
    print(flush=True)
    server.wait()
"""


@pytest.fixture(scope="module", params=["sync", "aio"])
def worker(request, tmp_path_factory):
    folder, port = tmp_path_factory.mktemp("tls"), free_port()
    authority = Authority(folder)
    files = authority.root_file, *authority.issue("localhost")
    root, certificate, key = (Path(each).read_bytes() for each in files)
    command, address = [sys.executable, "-c", WORKER, request.param, str(port), *files], f"localhost:{port}"
    with (folder / "log").open("w") as log, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log) as process:
        try:
            assert process.stdout.readline()
            with grpc.secure_channel(address, grpc.ssl_channel_credentials(root, key, certificate)) as channel:
                yield SimpleNamespace(channel=channel, address=address, root=root, log=folder / "log")
        finally:
            process.kill()


def check(channel):
    return health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=PATIENCE_S).status


def test__only_a_client_with_a_certificate__is_served(worker):
    assert check(worker.channel) == health_pb2.HealthCheckResponse.SERVING
    anonymous = grpc.secure_channel(worker.address, grpc.ssl_channel_credentials(worker.root))
    for channel in (anonymous, grpc.insecure_channel(worker.address)):
        with channel, pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
            check(channel)


def test__threads__cover_the_capacity(worker):
    calls = [worker.channel.unary_unary("/W/meet").future(b"", timeout=PATIENCE_S) for _ in range(CAPACITY)]
    assert {int(each.result()) for each in calls} == set(range(CAPACITY))


def test__exception__reaches_standard_error_with_its_place(worker):
    with pytest.raises(grpc.RpcError):
        worker.channel.unary_unary("/W/fail")(b"", timeout=PATIENCE_S)
    wait_until(lambda: "LookupError: no such model" in worker.log.read_text(), what="the exception")
    assert "in fail" in worker.log.read_text()


def test__key_and_certificate_in_the_wrong_order__get_a_remedy(tmp_path):
    pair = tuple(Path(each).read_bytes() for each in Authority(tmp_path).issue("localhost"))
    server = WorkerServer(port=free_port(), loads={}, credentials=grpc.ssl_server_credentials([pair]))
    with pytest.raises(OperationError, match="with TLS: gRPC refuses it; check that the key and the certificate"):
        server.start()
