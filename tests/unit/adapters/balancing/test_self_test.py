"""A balancer with a version of gRPC whose private parts differ."""

import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import inspect, logging, sys
import grpc._server
old, new = sys.argv[1:]
exec(inspect.getsource(grpc._server).replace(old, new), vars(grpc._server))

from support.grpc_servers import TinyServer, registration
from support.running_balancer import RunningBalancer
from quaestor_actors.client import Balancers
from quaestor_actors.core.spec import ServiceSpec

logging.basicConfig(stream=sys.stdout)
running = RunningBalancer(services=(ServiceSpec(name="Worker", has_queue=True),))
with TinyServer() as server, Balancers([f"127.0.0.1:{running.port}"], timeout_s=20) as balancers:
    running.register(registration(server.port))
    with balancers.slot("Worker", timeout=20):
        print("slots in use:", running.balancer.report_services()[0]["slots"][0])
running.close()
"""


@pytest.mark.parametrize(
    ("old", "new"),
    [("_rpc_event", "_rpc_event"), ("_rpc_event", "_event"), (".due", ".awaited")],
    ids=["as expected", "the stream fails", "gRPC's thread dies"],
)
def test__queue__works__and_the_log_says_if_the_private_parts_do_not(old, new):
    tests = Path(__file__).parents[3]
    environment = {"PYTHONPATH": f"{tests}:{tests.parent / 'benchmarks'}"}
    command = [sys.executable, "-c", PROGRAM, old, new]
    printed = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True, timeout=90).stdout
    assert ("slots in use: 1" in printed, "uses gRPC's public way" in printed) == (True, old != new)
