"""Stored requests in a real cluster of two hosts. unit/gateway/test_stored.py has the variants."""

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from urllib.request import urlopen

import pytest
from testbed.host_cluster import make_hosts, start_hosts
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

pytestmark = pytest.mark.long

SERVER = """
import os, sys, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        with open(f"{sys.path[0]}/runs", "a") as file:
            print(self.path, file=file)
        while os.path.exists(f"{sys.path[0]}/hold"):
            time.sleep(0.05)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.path.encode())
ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""


@pytest.fixture
def hosts(tmp_path):
    """They have no etcd, so each has its own queue and member."""
    balancer_port, port, metrics_port = free_port(), free_port(), free_port()
    (tmp_path / "server.py").write_text(SERVER)
    worker = {
        "agentType": "W",
        "executablePath": sys.executable,
        "commandLineArguments": f"{tmp_path}/server.py {{HostName}} {{Port}}",
        "serviceNames": ["W"],
        "probe": "tcp",
        "maxCallSeconds": 300,
    }
    agents = f"- agentType: LoadBalancer\n- {json.dumps(worker)}\n"
    metrics = f"metrics: {{host: '{{env:ADDRESS}}', port: {metrics_port}}}"
    hosts = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=agents, cluster_extra=metrics)
    service = {"queue": True, "requestCapacity": 1, "gateway": {"port": port, "host": "{env:ADDRESS}", "async": True}}
    with ExitStack() as stack:
        for host in hosts:
            host.environment_extra["ADDRESS"], host.port, host.metrics_port = host.address, port, metrics_port
            balancer = {"loadBalancerConfig": {"port": balancer_port, "services": {"W": service}}}
            (host.directory / "quaestor.loadbalancer.config.yml").write_text(json.dumps(balancer))
            stack.callback(host.clean_up)
        start_hosts(hosts)
        yield hosts


def ask(host, method, path, prefer="respond-async", key=""):
    with closing(HTTPConnection(host.address, host.port, timeout=2 * PATIENCE_S)) as connection:
        connection.request(method, path, headers={"Prefer": prefer, "Idempotency-Key": key})
        answer = connection.getresponse()
        return answer.status, answer.headers["Location"] or answer.read().decode()


def test__requests__are_shown__outlast_a_drain_and_a_power_cut__and_any_host_answers(hosts, tmp_path):
    other, host = hosts
    (hold := tmp_path / "hold").touch()
    locations = [ask(host, "POST", f"/{number}")[1] for number in range(4)]
    (removed := next(tmp_path.glob("a2/log/*/stored-requests")) / "Removed-0").mkdir()
    for name in "lock", "expired.answer", "expired.record":
        (removed / name).write_text("0.1")

    def list_states():
        return [json.loads(ask(other, "GET", each, "")[1])["state"] for each in locations]

    wait_until(lambda: "stored requests: 3 waiting, 1 running" in other.run("status").stdout, what="the status")
    calls = json.loads(other.run("calls", "--json").stdout)["calls"]
    assert [each["is_stored"] for each in calls] == [True] * 4
    with urlopen(f"http://{host.address}:{host.metrics_port}/metrics") as metrics:
        assert 'quaestor_stored_requests{service="W",state="waiting"} 3' in metrics.read().decode()
    assert "a2 has stored requests of W" in other.run("hosts", "remove", "a2").stderr

    with ThreadPoolExecutor(1) as threads:
        drain = threads.submit(other.run, "hosts", "drain", "a2")
        wait_until(lambda: "finishes 1 request" in host.run("status").stdout, what="the drain")
        hold.unlink()
    assert "a2 has stored requests of W (3 waiting, 1 done)" in drain.result().stdout + drain.result().stderr
    hold.touch()
    assert other.run("hosts", "undrain", "a2").returncode == 0
    wait_until(lambda: (tmp_path / "runs").read_text().split() == ["/0", "/1"], what="the second request")

    host.cut_power()
    assert {ask(other, "GET", each)[0] for each in locations} == {503}
    assert ask(other, "POST", "/keyed", key="k")[0] == 503
    wait_until(lambda: "has refused new Idempotency-Keys" in other.run("doctor").stdout, what="the doctor's finding")
    assert "a2 does not say whether it has stored requests of W" in other.run("hosts", "remove", "a2").stderr
    hold.unlink()
    host.launch()
    wait_until(lambda: ask(other, "GET", f"{locations[3]}/response", "wait=10") == (200, "/3"), what="the last answer")
    assert list_states() == ["done", "interrupted", "done", "done"]
    assert (tmp_path / "runs").read_text().split() == ["/0", "/1", "/2", "/3"]
    wait_until(lambda: [each.name for each in removed.iterdir()] == ["lock"], what="an empty directory")
    told = "".join(each.read_text(errors="replace") for each in tmp_path.glob("a?/log/*/*") if each.is_file())
    assert "/_quaestor/requests/" in told
    assert not any(each[-32:] in told for each in locations)
