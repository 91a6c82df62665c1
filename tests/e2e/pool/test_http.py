"""A real pool of HTTP servers with one thread, behind its gateway. unit/gateway has the variants."""

import http.client
import json
import os
import re
import shlex
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import psutil
import pytest
import yaml
from testbed.cluster import QUAESTOR, ROOT, Cluster
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.client import Balancers, OverrunError

SERVER = """
import os, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer
port, release = sys.argv[1:]
class Handler(BaseHTTPRequestHandler):
    def do_GET(self, status=200):
        self.send_response(503 if os.path.exists(f"unready {os.getpid()}") else status)
        self.end_headers()
        self.wfile.write(f"{release} {os.getpid()}".encode())
    def do_POST(self):
        if b"poison" in self.rfile.read(int(self.headers["Content-Length"] or 0)):
            os.kill(os.getpid(), 9)
        time.sleep(float(self.path[1:]))
        self.do_GET(500 if release == "bad" else 200)
HTTPServer(("localhost", int(port)), Handler).serve_forever()
"""
APP = """
import asyncio, os
async def app(scope, _receive, send):
    if scope["type"] == "http":
        await asyncio.sleep(float(scope["path"][1:]))
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": os.environ["RELEASE"].encode()})
"""


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path, worker_ports=(), balancer_port=free_port(), name="pool")
    cluster.gateway_port = free_port()
    (tmp_path / "server.py").write_text(SERVER)
    try:
        yield cluster
    finally:
        cluster.clean_up()


def configure(cluster, release, *, limit=100, **keys):
    """Another `limit` replaces the balancer and the gateway."""
    worker = {
        "executablePath": sys.executable,
        "commandLineArguments": f"server.py {{Port}} {release}",
        "workingDirectory": ".",
        "processCount": 2,
        "serviceNames": ["W"],
        "probe": "http",
        "startupWaitSeconds": 60,
        "settleSeconds": 1,
        **keys,
    }
    gateway = {"port": cluster.gateway_port, "maxWaitSeconds": limit}
    service = {"queue": True, "maxWaitingCalls": limit, "gateway": gateway}
    configuration = {
        "clusterConfig": {"name": "pool", "applyChanges": "manual"},
        "agents": {"W": worker, "LoadBalancer": {}},
        "loadBalancerConfig": {"port": cluster.balancer_port, "services": {"W": service}},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


def launch(cluster):
    cluster.launch(wait_for=None)
    wait_until(cluster.status_or_none, what="the cluster")
    assert cluster.run("wait").returncode == 0


def post(address, seconds=0.0):
    with closing(http.client.HTTPConnection(address, timeout=2 * PATIENCE_S)) as connection:
        connection.request("POST", f"/{seconds}")
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def call(cluster, seconds=0.0):
    return post(f"127.0.0.1:{cluster.gateway_port}", seconds)


@contextmanager
def keep_calling(cluster, *, count=3):
    """Yield the status and the release of each answer. No request is repeated."""

    def run():
        while not is_over.is_set():
            status, text = call(cluster, 0.02)
            answers.append((status, text.split()[0]))

    def await_more():
        so_far = len(answers)
        wait_until(lambda: len(answers) > so_far + 10 or any(each.done() for each in callers), what="more answers")

    answers, is_over = [], threading.Event()
    with ThreadPoolExecutor(count) as threads:
        callers = [threads.submit(run) for _ in range(count)]
        try:
            await_more()
            yield answers
            await_more()
        finally:
            is_over.set()
    for each in callers:
        each.result()


def list_pids(cluster):
    return {each["pid"] for each in cluster.status()["members"] if each["member"].startswith("W/") and each["pid"]}


def test__first_example_of_the_readme__loses_no_request_to_a_deploy(cluster):
    (command,) = re.findall(r"^quaestor (init --pool http .*)", (ROOT / "README.md").read_text(), re.MULTILINE)
    app, file = cluster.directory / "app.py", cluster.directory / "quaestor.cluster.config.yml"
    app.write_text(APP)
    cluster.environment_extra["PATH"] = f"{QUAESTOR.parent}{os.pathsep}{os.environ['PATH']}"
    subprocess.run([QUAESTOR, *shlex.split(command)], cwd=cluster.directory, env=cluster.environment, check=True)
    configuration = yaml.safe_load(file.read_text())
    cluster.name, balancer = configuration["clusterConfig"]["name"], configuration["loadBalancerConfig"]
    balancer["port"], balancer["services"]["App"]["gateway"]["port"] = cluster.balancer_port, cluster.gateway_port

    def release(name):
        configuration["agents"][0].update(settleSeconds=1, environmentVariables={"RELEASE": name})
        file.write_text(json.dumps(configuration))

    release("first")
    launch(cluster)
    with keep_calling(cluster, count=5) as answers:
        release("second")
        applied = cluster.run("apply", "--yes")
    assert applied.returncode == 0, applied.stdout + applied.stderr
    assert set(answers) == {(200, "first"), (200, "second")}
    assert {call(cluster)[1] for _ in range(6)} == {"second"}


@pytest.mark.long
def test__deploy__costs_no_request__and_a_release_that_answers_500_is_rolled_back(cluster):
    configure(cluster, "first")
    launch(cluster)
    with keep_calling(cluster) as answers:
        configure(cluster, "second")
        assert cluster.run("apply", "--yes").returncode == 0
    assert set(answers) == {(200, "first"), (200, "second")}

    with keep_calling(cluster) as answers:
        configure(cluster, "bad", settleSeconds=PATIENCE_S)
        failed = cluster.run("apply", "--yes")
    assert (failed.returncode, set(answers)) == (1, {(200, "second"), (500, "bad")}), failed.stdout + failed.stderr
    assert {call(cluster)[1].split()[0] for _ in range(4)} == {"second"}


@pytest.mark.long
def test__replacements__wait_for_a_long_call__and_say_how_to_cut_it_off(cluster):
    configure(cluster, "a", maxShutdownTimeSeconds=7)
    launch(cluster)
    assert all(psutil.Process(each).environ()["QUAESTOR_SHUTDOWN_SECONDS"] == "7" for each in list_pids(cluster))
    with ThreadPoolExecutor(3) as threads:
        calls = [threads.submit(call, cluster, seconds) for seconds in (12, 1000)]
        wait_until(lambda: "2 of 2 slots in use" in cluster.run("status").stdout, what="both calls")
        restart = threads.submit(cluster.run, "restart", "W", "--rolling")
        assert calls[0].result()[0] == 200
        (pid,) = wait_until(lambda: _find_awaited(cluster, but=calls[0].result()[1].split()[1]), what="the advice")
        os.kill(int(pid), signal.SIGTERM)
        assert (calls[1].result()[0], restart.result().returncode) == (502, 0)
    assert re.search("waiting for W/1.*a caller still waits, and `kill [0-9]+`", restart.result().stderr)


@pytest.mark.long
def test__removed_service__finishes_its_running_call__and_then_loses_its_queue(cluster):
    configure(cluster, "a")
    launch(cluster)
    file = cluster.directory / "quaestor.cluster.config.yml"
    configuration = json.loads(file.read_text())
    del configuration["agents"]["W"], configuration["loadBalancerConfig"]["services"]
    with ThreadPoolExecutor(1) as threads:
        running = threads.submit(call, cluster, 8)
        wait_until(lambda: "1 of 2 slots in use" in cluster.run("status").stdout, what="the call")
        file.write_text(json.dumps(configuration))
        assert (cluster.run("apply", "--yes").returncode, running.result()[0]) == (0, 200)
    wait_until(lambda: not cluster.status().get("queues"), what="the end of the queue")


def _find_awaited(cluster, *, but):
    return set(re.findall("`kill ([0-9]+)`", json.dumps(cluster.status()))) - {but}


@pytest.mark.long
def test__503__reaches_its_caller__and_has_the_member_checked_at_once(cluster):
    configure(cluster, "a", processCount=1, probeIntervalSeconds=1000, failureThreshold="never")
    launch(cluster)
    (pid,) = list_pids(cluster)
    (cluster.directory / f"unready {pid}").touch()
    assert call(cluster)[0] == 503
    cluster.wait_for_member("W/1", "degraded")


@pytest.mark.long
def test__restarts_of_the_balancer_the_gateway_and_quaestor__cost_no_request(cluster):
    configure(cluster, "first")
    launch(cluster)
    pids = list_pids(cluster)
    with keep_calling(cluster) as answers:
        configure(cluster, "first", limit=200)
        assert cluster.run("apply", "--yes").returncode == 0
        os.kill(balancer := cluster.actor_pid("balancer"), signal.SIGKILL)
        wait_until(lambda: cluster.actor_is_replaced("balancer", balancer), what="a new balancer")
        cluster.stop()
        count = len(answers)
        wait_until(lambda: len(answers) > count + 10, what="answers without quaestor")
        launch(cluster)
    assert (set(answers), list_pids(cluster)) == ({(200, "first")}, pids)


@pytest.mark.long
def test__member__starts_for_a_request__outlives_its_checks_while_it_works__and_rests(cluster):
    checks = {"probeIntervalSeconds": 0.2, "probeTimeoutSeconds": 0.5, "failureThreshold": 1}
    configure(cluster, "first", minProcessCount=0, idleSeconds=1, **checks)
    launch(cluster)
    assert not list_pids(cluster)
    assert call(cluster, 4)[0] == 200
    wait_until(lambda: not list_pids(cluster), what="the rest")
    assert "unhealthy" not in cluster.run("events", "W").stdout


@pytest.mark.long
def test__request_that_hangs__gets_504__and_costs_one_process(cluster):
    configure(cluster, "first", maxCallSeconds=1)
    launch(cluster)
    before = list_pids(cluster)
    assert call(cluster, 1000) == (504, "the request has run for longer than maxCallSeconds\n")
    wait_until(lambda: len(list_pids(cluster) - before) == 1, what="a new process")
    assert len(list_pids(cluster) & before) == 1
    assert "a call of POST /1000 has run" in cluster.run("events", "W").stdout

    balancers = Balancers([f"localhost:{cluster.balancer_port}"])
    with balancers, pytest.raises(OverrunError), balancers.slot("W", timeout=PATIENCE_S) as address:
        post(address, 1000)


def upload(cluster, content):
    """Each request has a boundary of its own."""
    command = "curl", "-s", "-w", "%{http_code}", "-F", "file=@-", f"127.0.0.1:{cluster.gateway_port}/0"
    output = subprocess.run(command, input=content, capture_output=True, text=True, check=True).stdout
    return int(output[-3:]), output[:-3]


@pytest.mark.long
def test__upload_that_crashes__costs_two_processes__is_reported__and_can_be_forgiven(cluster):
    configure(cluster, "first")
    launch(cluster)
    assert upload(cluster, "fine")[0] == 200
    answers = [upload(cluster, "poison") for _ in range(4)]
    assert [status for status, _ in answers] == [502, 502, 422, 422]
    assert "has crashed or hung 2 processes, so it is refused for another" in answers[-1][1]
    assert upload(cluster, "also fine")[0] == 200
    assert cluster.run("wait").returncode == 0
    assert sum(each["restarts"] for each in cluster.status()["members"]) == 2

    status = " ".join(cluster.run("status").stdout.split())
    assert re.search(r"POST /0 from 127.0.0.1 \(id \w+\) has crashed or hung 2 processes", status)
    advice = cluster.run("doctor").stdout
    assert ("quaestor start W" in advice, "rollback" in advice, "scale" in advice) == (True, False, False)
    wait_until(lambda: "refused for another" in cluster.run("calls", "--result", "refused").stdout, what="the reason")

    assert cluster.run("start", "W").returncode == 0
    wait_until(lambda: [upload(cluster, "poison")[0]] == [502], what="a new try")
    assert [upload(cluster, "poison")[0] for _ in range(2)] == [502, 422]
    configure(cluster, "second")
    assert cluster.run("apply", "--yes").returncode == 0
    assert upload(cluster, "poison")[0] == 502


@pytest.mark.long
def test__balancer_that_hangs__is_replaced__and_wakes_the_pool(cluster):
    configure(cluster, "first", minProcessCount=0)
    launch(cluster)
    os.kill(next(each["pid"] for each in cluster.status()["actors"] if each["name"] == "balancer"), signal.SIGSTOP)
    assert call(cluster)[0] == 200


@pytest.mark.long
def test__stopped_pool_with_a_waiting_call__and_a_low_memory_limit__are_found_by_doctor(cluster):
    configure(cluster, "first", processCount=1, recyclingMemoryMegabytes=1, probeIntervalSeconds=1)
    launch(cluster)
    wait_until(lambda: "raise recyclingMemoryMegabytes of W" in cluster.run("doctor").stdout, what="the warning")
    assert cluster.run("stop", "W").returncode == 0
    with ThreadPoolExecutor() as threads:
        answer = threads.submit(call, cluster)
        try:
            wait_until(lambda: "members are stopped or drained" in cluster.run("doctor").stdout, what="the problem")
        finally:
            cluster.run("start", "W", "--no-wait")
        assert answer.result()[0] == 200
