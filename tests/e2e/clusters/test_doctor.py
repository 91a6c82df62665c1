"""`quaestor doctor`: its findings, with real problems."""

from __future__ import annotations

import json
import os
import resource
import signal
import socket
import sys
import threading
from collections.abc import Iterator
from datetime import timedelta
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from support.certificates import Authority
from support.terminal import terminal
from testbed.cluster import QUAESTOR, Cluster
from testbed.etcd import run_etcd
from testbed.host_cluster import make_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.cli.doctor.etcd import check_etcd_endpoints
from quaestor_actors.config import load_cluster

TIMEOUT_S = 60.0


def findings(cluster: Cluster, *options: str) -> dict[str, dict[str, Any]]:
    """Return the findings by check, at most one each; the exit code must match them."""
    answer = cluster.run("doctor", "-o", "json", *(options or ("-c", str(cluster.directory))))
    assert answer.stderr == ""
    found = json.loads(answer.stdout)["findings"]
    assert answer.returncode == (3 if any("has known bugs" not in one["what"] for one in found) else 0)
    assert all(one["where"] and one["remedy"] for one in found)
    assert len({one["check"] for one in found}) == len(found), found
    return {one["check"]: one for one in found}


def etcd_at(cluster: Cluster, port: int, *lines: str, host: str = "127.0.0.1") -> None:
    """Write a balancer's file that names only this etcd."""
    cluster.configure_balancer()
    extra = "".join(f"    {line}\n" for line in lines)
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    file.write_text(
        f"{file.read_text()}  - agentType: KeyValueStore\n    hostName: {host}\n    ports: [{port}]\n{extra}"
    )


def assert_old(found: dict[str, dict[str, Any]]) -> None:
    """Check that the only finding is the old version of the tests' etcd."""
    assert set(found) == {"etcd"}
    assert found["etcd"]["severity"] == "warning"
    assert found["etcd"]["what"].startswith("etcd 3.5.1 has known bugs: ")
    assert "etcd 3.5.13 or later" in found["etcd"]["remedy"]


@pytest.fixture
def clock() -> Iterator[tuple[int, list[float]]]:
    """Yield the port of an HTTP server with another clock, and a list with the difference."""
    offset = [0.0]

    class Answer(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200)
            self.send_header("Date", formatdate(offset[0], usegmt=True))
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Log nothing."""

    server = HTTPServer(("127.0.0.1", 0), Answer)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield server.server_port, offset
    server.shutdown()
    thread.join()
    server.server_close()


def test__output_for_people__has_problem_place_and_remedy(cluster: Cluster) -> None:
    answer = cluster.run("doctor", "-c", str(cluster.directory))
    assert (answer.returncode, answer.stdout) == (0, "")
    assert answer.stderr == "no cluster of yours is running, so no members were checked\nnothing is wrong\n"
    with socket.create_server(("127.0.0.1", cluster.balancer_port)):
        answer = cluster.run("doctor", "-c", str(cluster.directory))
    assert answer.returncode == 3
    first, where, remedy = answer.stdout.splitlines()
    assert first.startswith(f"error: port {cluster.balancer_port} of the balancer is taken by pid {os.getpid()} ")
    assert where == f"  where   127.0.0.1:{cluster.balancer_port}"
    assert remedy.startswith("  remedy  end that process")


def test__taken_port_of_a_member__is_found(cluster: Cluster) -> None:
    with socket.create_server(("127.0.0.1", cluster.worker_ports[1])):
        assert "of Worker/2 is taken by" in findings(cluster)["ports"]["what"]


@pytest.mark.long
@pytest.mark.parametrize("key", ["xds", "dns"])
def test__taken_port_for_other_clients__is_found(cluster: Cluster, key: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port, file = taken.getsockname()[1], cluster.directory / "quaestor.loadbalancer.config.yml"
        file.write_text(file.read_text().replace("agents:", f"  {key}: {{port: {port}}}\nagents:"))
        assert findings(cluster)["ports"]["what"].startswith(f"port {port} of {key} is taken by pid {os.getpid()} ")


@pytest.mark.long
def test__all_supervisors_killed__orphans_and_stale_files_are_found(cluster: Cluster) -> None:
    cluster.configure(shutdown_action="None")
    cluster.launch()
    assert findings(cluster) == {}
    pids = [member["pid"] for member in cluster.status()["members"]]
    admin = int((cluster.directory / "run" / "test" / "admin.pid").read_text().split()[0])
    assert cluster.launcher is not None
    cluster.launcher.kill()
    cluster.launcher.wait()
    found = findings(cluster)
    assert set(found) == {"launcher"}
    os.kill(admin, signal.SIGKILL)
    wait_until(lambda: not Path(f"/proc/{admin}/stat").exists(), TIMEOUT_S, "the end of the actor system")
    answer = cluster.run("doctor", "-o", "json", "-c", str(cluster.directory))
    documents = json.loads(answer.stdout)["findings"]
    (orphans,) = (one for one in documents if one["check"] == "orphans")
    assert all(str(pid) in orphans["what"] for pid in pids)
    stale = {Path(one["where"]).name for one in documents if one["check"] == "stale"}
    assert stale == {"admin.pid", "system.json"}
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not any(Path(f"/proc/{pid}/cwd").exists() for pid in pids), TIMEOUT_S, "their end")
    documents = json.loads(cluster.run("doctor", "-o", "json", "-c", str(cluster.directory)).stdout)["findings"]
    assert {Path(one["where"]).name for one in documents} == {"test", "admin.pid", "system.json", "Worker.json"}
    before = sorted((cluster.directory / "run").rglob("*"))
    cluster.run("doctor")
    assert sorted((cluster.directory / "run").rglob("*")) == before


@pytest.mark.long
def test__etcd__faulty_version_and_end_are_found(cluster: Cluster, tmp_path: Path) -> None:
    with run_etcd(tmp_path) as etcd:
        etcd_at(cluster, etcd.nodes[0].plan.client_port)
        assert_old(findings(cluster))
    assert findings(cluster)["etcd"]["severity"] == "error"
    command = (str(QUAESTOR), "doctor", "-c", str(cluster.directory))
    with terminal(*command, columns=100, environment=cluster.environment) as shown:
        assert shown.end() == 3
    lines = shown.written.replace("\r", "").splitlines()
    assert [line.split()[0] for line in lines] == ["\x1b[31merror\x1b[0m:", "where", "remedy"]
    assert all(len(line.replace("\x1b[31m", "").replace("\x1b[0m", "")) <= 100 for line in lines)


def test__own_etcd_before_its_first_start__is_no_finding(cluster: Cluster) -> None:
    etcd = {"port": free_port(), "peerPort": free_port(), "dataDirectory": "data"}
    document = {"clusterConfig": {"name": cluster.name, "etcd": etcd}, "agents": []}
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(document))
    assert findings(cluster) == {}


def test__member_of_etcd_that_never_started__is_found_with_its_removal(tmp_path: Path) -> None:
    with run_etcd(tmp_path, "--strict-reconfig-check=false", size=2) as etcd:
        etcd.ctl("member", "add", "extra", "--peer-urls=http://127.0.0.9:1")
        *_, found = check_etcd_endpoints([etcd.nodes[0].endpoint], None)
        assert "http://127.0.0.9:1 has never started" in found.what
        etcd.ctl(*found.remedy.partition("etcdctl ")[2].split())
        assert "127.0.0.9" not in etcd.ctl("member", "list")


def test__clock_skew__is_found(cluster: Cluster, clock: tuple[int, list[float]]) -> None:
    port, at = clock
    etcd_at(cluster, port)
    at[0] = 1_000_000_000.0
    found = findings(cluster)
    assert set(found) == {"clock"}
    assert "ahead of that of etcd" in found["clock"]["what"]


def test__secret_files_that_others_can_read__are_found(cluster: Cluster) -> None:
    certificate, key = Authority(cluster.directory).issue("localhost")
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    tls = f"  certificate: {certificate}\n  privateKeyFile: {key}\n  port:"
    file.write_text(file.read_text().replace("  port:", tls))
    assert findings(cluster) == {}
    Path(key).chmod(0o640)
    found = findings(cluster)
    assert set(found) == {"secrets"}
    assert found["secrets"]["what"] == "the balancer's key can be read or replaced by others (mode 640)"
    assert found["secrets"]["remedy"].startswith(f"chmod 600 {key}")


def test__certificate__expired_or_soon__is_found(cluster: Cluster) -> None:
    authority = Authority(cluster.directory)
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    tls = "  certificate: own.pem\n  privateKeyFile: own.key\n  port:"
    file.write_text(file.read_text().replace("  port:", tls))
    for valid_for, severity in ((timedelta(minutes=5), "warning"), (timedelta(minutes=-1), "error")):
        authority.issue("localhost", file_name="own", valid_for=valid_for)
        found = findings(cluster)
        assert set(found) == {"certificates"}
        assert found["certificates"]["severity"] == severity
        assert found["certificates"]["where"] == str(cluster.directory / "own.pem")


def test__configuration__invalid_or_missing(cluster: Cluster) -> None:
    cluster.configure(agent_extra="    processCuont: 1")
    assert "processCuont" in findings(cluster)["configuration"]["what"]
    answer = cluster.run("doctor", "-c", str(cluster.directory / "missing"))
    assert (answer.returncode, answer.stdout) == (2, "")
    assert "not found in" in answer.stderr


@pytest.mark.before_release
def test__one_of_several_hosts__checks_its_port_and_cookie(tmp_path: Path) -> None:
    first = make_hosts(tmp_path)[0]
    options = ("-c", str(first.directory), "--host", "a1")
    assert findings(first, *options) == {}
    port = next(iter(load_cluster(first.directory, environ=os.environ, host="a1").spec.hosts)).admin_port
    with socket.create_server((first.address, port)):
        found = findings(first, *options)
    assert set(found) == {"ports"}
    assert found["ports"]["what"].startswith(f"port {port} of the actors of a1 is taken by pid {os.getpid()} ")
    first.environment_extra["QUAESTOR_COOKIE"] = "short"
    assert "hexadecimal digits" in findings(first, *options)["secrets"]["what"]
    del first.environment_extra["QUAESTOR_COOKIE"]
    (tmp_path / "cookie").chmod(0o640)
    assert "chmod 600" in findings(first, *options)["configuration"]["what"]


@pytest.mark.long
def test__http_server_under_a_grpc_probe__is_named_as_that(cluster: Cluster) -> None:
    arguments = "-m http.server -b 127.0.0.1 {Port}"
    web = {"agentType": "Web", "executablePath": sys.executable, "commandLineArguments": arguments}
    cluster.write(f"- {json.dumps(web | {'startupWaitSeconds': 2})}")
    cluster.launch(wait_for="the server answers in HTTP/1, not in gRPC (connection to localhost:")
    wait_until(
        lambda: "set `probe: http` for Web" in " ".join(cluster.run("explain", "Web").stdout.split()), what="the remedy"
    )


def test__member_that_fails__is_found(cluster: Cluster) -> None:
    cluster.write("- {agentType: Gone, executablePath: /bin/false, probe: none, backoffInitialSeconds: 30}\n")
    cluster.launch(wait_for=None)
    cluster.wait_for_output("next try after")
    found = findings(cluster)["members"]
    assert found["what"].startswith("Gone/1 of ")
    assert "quaestor explain Gone/1" in found["remedy"]


@pytest.mark.long
def test__suspended_member_or_one_near_its_descriptor_limit__is_found(shared: Cluster) -> None:
    balancer, worker = shared.actor_pid("balancer"), shared.member("Worker/2")["pid"]
    for pid, name, remedy in ((balancer, "balancer", "LimitNOFILE="), (worker, "Worker/2", "rlimits: {nofile: ")):
        used = sum(1 for _ in Path(f"/proc/{pid}/fd").iterdir())
        former = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (used, former[1]))
        found = findings(shared)["descriptors"]
        resource.prlimit(pid, resource.RLIMIT_NOFILE, former)
        assert found["where"] == f"pid {pid}"
        assert found["what"].startswith(f"{name} has ")
        assert remedy in found["remedy"]
    os.kill(worker, signal.SIGSTOP)
    found = findings(shared)["suspended"]
    os.kill(worker, signal.SIGCONT)
    assert found["what"].startswith("Worker/2 is suspended")
    assert found["remedy"] == f"kill -CONT {worker}"
    assert findings(shared) == {}
