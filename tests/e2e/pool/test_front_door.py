"""Three hosts with a gateway each, behind HAProxy as the manual sets it up."""

import json
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection

import pytest
from e2e.clusters.http_load import require_programs
from testbed.cluster import ROOT
from testbed.host_cluster import make_hosts, start_hosts
from testbed.ports import free_port
from testbed.waiting import PATIENCE_S, wait_until

pytestmark = pytest.mark.long

SERVER = """
import sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(0.05)
        self.send_response(200)
        self.end_headers()
HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
"""


@pytest.fixture
def site(tmp_path):
    """Yield the hosts, the gateways' port, and that of HAProxy."""
    require_programs("haproxy")
    balancer_port, port, front_port = free_port(), free_port(), free_port()
    (tmp_path / "server.py").write_text(SERVER)
    worker = {
        "agentType": "W",
        "executablePath": sys.executable,
        "commandLineArguments": f"{tmp_path}/server.py {{HostName}} {{Port}}",
        "serviceNames": ["W"],
        "probe": "http",
        "probePath": "auto",
        "startupWaitSeconds": 120,
        "maxCallSeconds": 60,
    }
    etcd = f"etcd: {{port: {free_port()}, peerPort: {free_port()}, dataDirectory: data}}"
    hosts = make_hosts(tmp_path, agents=f"- agentType: LoadBalancer\n- {json.dumps(worker)}\n", cluster_extra=etcd)
    service = {"queue": True, "requestCapacity": 1, "gateway": {"port": port, "host": "{env:ADDRESS}"}}
    (text,) = re.findall(r"(?s)```haproxy\n(.*?)```", (ROOT / "docs/reference/pool-hosts.md").read_text())
    text = text.replace("10.0.0.2:8000", f"127.0.0.1:{front_port}")
    with ExitStack() as stack:
        for number, host in enumerate(hosts, 7):
            text = text.replace(f"10.0.0.{number}:8000", f"{host.address}:{port}")
            host.environment_extra["ADDRESS"], host.balancer_port = host.address, balancer_port
            balancer = {"loadBalancerConfig": {"port": balancer_port, "services": {"W": service}}}
            (host.directory / "quaestor.loadbalancer.config.yml").write_text(json.dumps(balancer))
            stack.callback(host.clean_up)
        start_hosts(hosts)
        for host in hosts:
            wait_until(lambda host=host: ask_health(host, port) == "ok", what=f"the gateway of {host.host}")
        (tmp_path / "haproxy.cfg").write_text(text)
        stack.callback(stack.enter_context(subprocess.Popen(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"])).kill)
        wait_until(lambda: listens(front_port), what="HAProxy")
        yield hosts, port, front_port


def listens(port):
    with suppress(ConnectionRefusedError), closing(HTTPConnection("127.0.0.1", port)) as connection:
        connection.connect()
        return True
    return False


def ask_health(host, port):
    with closing(HTTPConnection(host.address, port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/_quaestor/health")
        return json.load(connection.getresponse())["status"]


def begin_call(address, port, source="127.0.0.1"):
    connection = HTTPConnection(address, port, timeout=PATIENCE_S, source_address=(source, 0))
    connection.request("POST", "/", headers={"Content-Length": "1"})
    return connection


def end_call(connection):
    with closing(connection):
        connection.send(b"a")
        return connection.getresponse().status


def test__drained_host__is_switched_off_behind_haproxy__and_no_request_is_lost(site):
    (drained, other, _), port, front_port = site
    statuses, is_over = [], threading.Event()

    def keep_calling(source):
        while not is_over.is_set():
            statuses.append(end_call(begin_call("127.0.0.1", front_port, source)))

    with ThreadPoolExecutor(9) as threads:
        callers = [threads.submit(keep_calling, f"127.0.1.{each}") for each in range(1, 9)]
        try:
            unfinished = begin_call(drained.address, port)
            drain = threads.submit(other.run, "hosts", "drain", drained.host)
            wait_until(lambda: "finishes 1 request" in drained.run("status").stdout, what="the last request")
            assert (ask_health(drained, port), drain.done()) == ("drained", False)
            assert end_call(unfinished) == 200
            assert drain.result().returncode == 0, drain.result()

            late = [begin_call(drained.address, port) for _ in range(30)]
            for each in late:
                each.send(b"a")
            assert drained.run("down", "--members").returncode == 0
            statuses += [each.getresponse().status for each in late]
            for each in late:
                each.close()
            so_far = len(statuses)
            wait_until(lambda: len(statuses) > so_far + 20, what="further answers")
        finally:
            is_over.set()
    assert [each.result() for each in callers] == [None] * 8
    assert set(statuses) == {200}

    with closing(HTTPConnection(other.address, port)) as connection:
        connection.request("GET", "/", headers={"Connection": "Upgrade", "Upgrade": "websocket"})
        assert connection.getresponse().status == 501
    wait_until(lambda: "needs WebSockets does not fit a pool" in other.run("doctor").stdout, what="the warning")
