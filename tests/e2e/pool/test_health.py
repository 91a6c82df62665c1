"""A real pool that is stuck, and releases that are slower, as the commands report them."""

import json
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.client import Balancers, balanced_channel

pytestmark = pytest.mark.long

WORKER = """
import sys, time, grpc
from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer
def work(seconds, _context):
    time.sleep(float(seconds) * float(sys.argv[2]))
    return b""
load = ServiceLoad(request_capacity=1)
server = WorkerServer(port=int(sys.argv[1]), loads={"W": load}, interceptors=[CountRequests(load)])
methods = {"Do": grpc.unary_unary_rpc_method_handler(work)}
server.grpc_server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("W", methods)])
server.start()
server.wait()
"""


def configure(cluster, *, factor):
    agent = {
        "executablePath": sys.executable,
        "commandLineArguments": f"worker.py {{Port}} {factor}",
        "workingDirectory": ".",
        "processCount": 2,
        "serviceNames": ["W"],
        "startupWaitSeconds": 60,
        "settleSeconds": 3,
        "drainSeconds": 1,
        "maxShutdownTimeSeconds": 1,
        "clusterShutdownAction": "Kill",
    }
    alerts = {"program": f"sh -c 'cat >> {cluster.directory}/alerts'", "unhealthySeconds": 1}
    configuration = {
        "clusterConfig": {"name": "pool", "applyChanges": "manual", "notify": {"file": alerts}},
        "agents": {"W": agent, "LoadBalancer": {}},
        "loadBalancerConfig": {"port": cluster.balancer_port, "services": {"W": {"queue": True}}},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path, worker_ports=(), balancer_port=free_port(), name="pool")
    (tmp_path / "worker.py").write_text(WORKER)
    configure(cluster, factor=1)
    try:
        cluster.launch()
        cluster.wait_for_output("all 2 members serve")
        yield cluster
    finally:
        cluster.clean_up()


@pytest.fixture
def method(cluster):
    with Balancers([f"localhost:{cluster.balancer_port}"]) as balancers, balanced_channel("W", balancers) as channel:
        yield channel.unary_unary("/W/Do")


def test__stuck_workers__are_a_problem_for_status_doctor_and_alerts__and_the_remedy_ends_it(cluster, method):
    method(b"0", timeout=PATIENCE_S)
    stuck = [method.future(b"1000") for _ in range(2)]
    holders = r"(?s)slots +W/\d: /W/Do for [\d.]+ s, from \S+ \(pid \d+\) at .*W/\d: /W/Do"
    wait_until(lambda: re.search(holders, cluster.run("explain", "W").stdout), what="both holders")
    alerts = cluster.directory / "alerts"

    def is_reported():
        method.future(b"0", timeout=0.5).exception()
        return alerts.exists() and "service W is unhealthy" in alerts.read_text()

    wait_until(is_reported, 2 * PATIENCE_S, "an alert")
    assert cluster.run("status").stdout.startswith("service W: answers no calls; ")
    doctor = cluster.run("doctor")
    assert (doctor.returncode, "`quaestor restart W`" in doctor.stdout) == (3, True)
    for call in stuck:
        call.cancel()
    assert cluster.run("restart", "W").returncode == 0
    method(b"0", timeout=PATIENCE_S)
    wait_until(lambda: cluster.status()["services"][0]["problem"] is None, what="the end of the problem")


def test__release__fails_if_it_cannot_carry_the_calls__and_passes_with_both_times_if_it_can(cluster, method):
    def apply(factor):
        configure(cluster, factor=factor)
        with ThreadPoolExecutor(1) as thread:
            applied, calls = thread.submit(cluster.run, "apply", "--yes"), []
            while not applied.done():
                calls.append(method.future(b"0.05", timeout=PATIENCE_S))
                time.sleep(0.125)
        return applied.result()

    for _ in range(10):
        method(b"0.05", timeout=PATIENCE_S)
    failed = apply(20)
    assert (failed.returncode, "is too slow for W: a call takes 1." in failed.stderr) == (1, True), failed.stderr
    passed = apply(2)
    assert passed.returncode == 0, passed.stderr
    assert re.search(r"W: a call takes 0\.\d+ s with the new version, and 0\.\d+ s with the old one", passed.stderr)
