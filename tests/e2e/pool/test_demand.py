"""A real pool that sleeps, wakes, hangs and retires. client/test_supervised_pool_model.py has the variants."""

import json
import sys
import time
from contextlib import ExitStack

import grpc
import psutil
import pytest
from testbed.cluster import Cluster
from testbed.etcd import run_etcd
from testbed.host_cluster import make_hosts, start_hosts
from testbed.ports import free_port
from testbed.processes import is_alive
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.client import Balancers, OverrunError, balanced_channel

pytestmark = pytest.mark.long

WORKER = """
import ctypes, os, subprocess, sys, time, grpc
from concurrent.futures import ThreadPoolExecutor
host, port, kind = sys.argv[1:4]
def transcribe(request, _context):
    with open("calls", "a") as calls:
        print(request.decode(), file=calls)
    if request == b"hold the GIL":
        ctypes.PyDLL(None).sleep(1000)
    if request == b"run programs":
        subprocess.Popen(["sleep", "1000"], start_new_session=True)
        subprocess.run(["sleep", "1000"])
    end = time.monotonic() + 600
    while request.startswith(b"until ") and not os.path.exists(request[6:]) and time.monotonic() < end:
        time.sleep(0.01)
    return b"%d" % os.getpid()
handlers = [grpc.method_handlers_generic_handler("W", {"Do": grpc.unary_unary_rpc_method_handler(transcribe)})]
if kind == "broken":
    import no_such_model
elif kind == "stock":
    from grpc_health.v1 import health, health_pb2_grpc
    server, checks = grpc.server(ThreadPoolExecutor(8), handlers=handlers), health.HealthServicer()
    checks.set("W", 1)
    health_pb2_grpc.add_HealthServicer_to_server(checks, server)
    server.add_insecure_port(f"{host}:{port}")
    server.start()
    server.wait_for_termination()
else:
    from quaestor_actors.worker import CountRequests, ServiceLoad, WorkerServer
    load = ServiceLoad(request_capacity=1)
    server = WorkerServer(port=int(port), loads={"W": load}, interceptors=[CountRequests(load)], handlers=handlers)
    server.start()
    server.wait()
"""


def configure(cluster, kind, **keys):
    worker = {
        "executablePath": sys.executable,
        "commandLineArguments": f"worker.py {{HostName}} {{Port}} {kind}",
        "workingDirectory": ".",
        "processCount": 2,
        "serviceNames": ["W"],
        "startupWaitSeconds": 60,
        "settleSeconds": 0.5,
        **keys,
    }
    front = {"executablePath": "sleep", "commandLineArguments": "1000", "probe": "none", "dependsOn": ["W"]}
    configuration = {
        "clusterConfig": {"name": "pool", "applyChanges": "manual"},
        "agents": {"W": worker, "Front": front, "LoadBalancer": {}},
        "loadBalancerConfig": {"port": cluster.balancer_port, "services": {"W": {"queue": True, "requestCapacity": 1}}},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path, worker_ports=(), balancer_port=free_port(), name="pool")
    (tmp_path / "worker.py").write_text(WORKER)
    (tmp_path / "calls").touch()
    try:
        yield cluster
    finally:
        cluster.clean_up()


@pytest.fixture
def method(cluster):
    with Balancers([f"localhost:{cluster.balancer_port}"]) as balancers, balanced_channel("W", balancers) as channel:
        yield channel.unary_unary("/W/Do")


def launch(cluster):
    cluster.launch(wait_for=None)
    wait_until(cluster.status_or_none, what="the cluster")
    assert cluster.run("wait").returncode == 0


def list_pids(cluster):
    return [each["pid"] for each in cluster.status()["members"] if each["member"].startswith("W/") and each["pid"]]


def list_calls(cluster):
    return (cluster.directory / "calls").read_text().splitlines()


def test__pool_at_rest__is_healthy__and_wakes_for_calls_and_trials(cluster, method):
    on_demand = {"minProcessCount": 0, "idleSeconds": 1}
    configure(cluster, "sdk", **on_demand)
    launch(cluster)
    assert (list_pids(cluster), cluster.member("Front/1")["state"]) == ([], "serving")
    assert cluster.run("doctor").returncode == 0

    call = method.future(b"until done", timeout=PATIENCE_S)
    wait_until(lambda: list_calls(cluster), what="the call")
    (pid,) = list_pids(cluster)
    (cluster.directory / "done").touch()
    assert int(call.result()) == pid
    wait_until(lambda: not list_pids(cluster), what="the rest")
    assert len(json.loads(cluster.run("history", "-o", "json").stdout)["entries"]) == 1

    assert cluster.run("drain", "W").returncode == 0
    assert (cluster.member("W/1")["is_resting"], cluster.member("W/1")["reason"]) == (False, "drained by hand")
    assert cluster.run("start", "W").returncode == 0
    wait_until(lambda: not list_pids(cluster), what="the rest")

    configure(cluster, "broken", **on_demand)
    failed = cluster.run("apply", "--yes")
    assert (failed.returncode, "no_such_model" in failed.stdout + failed.stderr) == (1, True)
    configure(cluster, "stock", minProcessCount=0)
    assert cluster.run("apply", "--yes").returncode == 0
    pid = int(method(b"", timeout=PATIENCE_S))

    cluster.stop()
    launch(cluster)
    assert list_pids(cluster) == [pid]


def test__call_that_holds_the_gil__costs_one_process__and_its_place_is_logged(cluster, method):
    configure(cluster, "sdk", maxCallSeconds=1)
    launch(cluster)
    before = list_pids(cluster)
    with pytest.raises(OverrunError, match=r"a call of /W/Do has run for longer than maxCallSeconds \(1 s\)") as caught:
        method(b"hold the GIL", timeout=PATIENCE_S)
    assert (caught.value.code(), list_calls(cluster)) == (grpc.StatusCode.DEADLINE_EXCEEDED, ["hold the GIL"])
    wait_until(lambda: len(set(list_pids(cluster)) - set(before)) == 1, what="a new process")
    assert len(set(list_pids(cluster)) & set(before)) == 1
    assert "in transcribe" in cluster.run("logs", "W").stdout
    assert "a call of /W/Do has run" in cluster.run("events", "W").stdout


def test__stuck_call_with_programs_of_its_own__fails__and_they_end_in_any_session(cluster, method):
    configure(cluster, "sdk", maxCallSeconds=2, processCount=1, maxSurge=0)
    launch(cluster)
    worker = psutil.Process(*list_pids(cluster))
    call = method.future(b"run programs", timeout=PATIENCE_S)
    programs = wait_until(lambda: len(found := worker.children()) == 2 and found, what="both programs")
    assert isinstance(call.exception(), OverrunError)
    wait_until(lambda: not any(map(is_alive, programs)), what="the end of the programs")


def test__server_without_a_handler_for_sigterm__is_scaled_down_when_its_call_has_ended(cluster, method):
    configure(cluster, "stock", drainSeconds=600)
    launch(cluster)
    before = list_pids(cluster)
    calls = [method.future(b"until done", timeout=PATIENCE_S) for _ in before]
    wait_until(lambda: len(list_calls(cluster)) == 2, what="both calls")
    assert cluster.run("scale", "W", "1", "--no-wait").returncode == 0
    cluster.wait_for_member("W/2", "draining")
    (cluster.directory / "done").touch()
    assert {int(each.result()) for each in calls} == set(before)
    wait_until(lambda: list_pids(cluster) == before[:1], what="the end of W/2")
    assert len(list_calls(cluster)) == 2


def test__two_hosts__a_drain_waits_for_the_slots__and_no_member_rests_without_etcd(tmp_path):
    (tmp_path / "worker.py").write_text(WORKER)
    worker = {
        "agentType": "W",
        "executablePath": sys.executable,
        "commandLineArguments": "worker.py {HostName} {Port} stock",
        "workingDirectory": str(tmp_path),
        "serviceNames": ["W"],
        "startupWaitSeconds": 60,
        "minProcessCount": 0,
        "idleSeconds": 1,
        "drainSeconds": 0.1,
    }
    balancer = {"port": free_port(), "services": {"W": {"queue": True, "requestCapacity": 1}}}
    with run_etcd(tmp_path) as etcd, ExitStack() as stack:
        ports = [etcd.spec().endpoints[0][1]]
        store = {"agentType": "KeyValueStore", "hostName": "127.0.0.1", "ports": ports, "processCount": 0}
        agents = "".join(f"- {json.dumps(each)}\n" for each in (store, worker, {"agentType": "LoadBalancer"}))
        first, _ = hosts = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=agents)
        for host in hosts:
            stack.callback(host.clean_up)
            file = host.directory / "quaestor.loadbalancer.config.yml"
            file.write_text(json.dumps({"loadBalancerConfig": balancer}))
        start_hosts(hosts)
        balancers = stack.enter_context(Balancers([f"127.0.0.1:{balancer['port']}"]))
        method = stack.enter_context(balanced_channel("W", balancers)).unary_unary("/W/Do")
        calls = [method.future(b"until done", timeout=4 * PATIENCE_S) for _ in hosts]
        (tmp_path / "calls").touch()
        wait_until(lambda: (tmp_path / "calls").read_text().count("\n") == 2, what="a call on each host")

        def drain(seconds):
            done = first.run("hosts", "drain", "a2", "--timeout", str(seconds))
            assert done.returncode == 124, done.stdout + done.stderr
            return done.stdout + done.stderr

        assert any("W/1 has 1 running call" in drain(seconds) for seconds in (4, 10, 30))
        forced = first.run("hosts", "drain", "a2", "--force")
        assert "a2 is drained, but --force has stopped waiting while W/1 has 1 running call" in forced.stdout

        etcd.kill()
        wait_until(lambda: first.status()["registry"]["state"] == "degraded", what="the loss of etcd")
        (tmp_path / "done").touch()
        pids = {int(each.result()) for each in calls}
        time.sleep(3)  # Three times `idleSeconds`, in which nothing may happen.
        assert int(method(b"", timeout=PATIENCE_S)) in pids
