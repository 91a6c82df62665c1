"""Real gunicorn, redis, nginx and HAProxy do what the manual says of them."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from e2e.clusters.http_load import PATH, Client, Load, require_programs, run_load
from support.followed_page import BLOCK, replaced
from support.proxies import is_listening, run_nginx, run_server
from testbed.cluster import ROOT, Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

NEW_NGINX = ROOT / ".venv" / "nginx" / "sbin" / "nginx"
CLIENTS = (Client(keeps_alive=False), Client("POST", keeps_alive=False))

APPLICATION = """
import os

def application(request, start_response):
    request["wsgi.input"].read()
    start_response("200 OK", [])
    return [b"%d" % os.getppid()]
"""

HAPROXY = """
global
    maxconn 100
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend front
    bind 127.0.0.1:{port}
    default_backend web
{backend}
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Yield a cluster without a configuration, beside an application for gunicorn."""
    require_programs("gunicorn")
    (tmp_path / "web.py").write_text(APPLICATION)
    made = Cluster(directory=tmp_path, worker_ports=(), balancer_port=free_port())
    yield made
    made.clean_up()


def describe_gunicorn(keys: str, *, options: str = "") -> str:
    return f"""
  Web:
    {{executablePath: {shutil.which("gunicorn", path=PATH)}, {keys},
     workingDirectory: ., hostName: 127.0.0.1, startupWaitSeconds: 60,
     commandLineArguments: "--bind {{HostName}}:{{Port}} --no-control-socket {options} web:application"}}
"""


def write_agents(cluster: Cluster, agents: str) -> None:
    text = f"clusterConfig: {{name: test, applyChanges: manual}}\nagents:{agents}"
    (cluster.directory / "quaestor.cluster.config.yml").write_text(text)


def read_block(page: str, language: str, ports: dict[str, int]) -> str:
    """Return the one block of a page in a language, with other ports."""
    (block,) = (block for kind, block in BLOCK.findall((ROOT / "docs" / page).read_text()) if kind == language)
    return replaced(block, {written: str(port) for written, port in ports.items()})


@contextmanager
def run_proxy(directory: Path, program: str, block: str) -> Iterator[int]:
    """Run nginx or HAProxy with a block of the manual, and yield its port."""
    require_programs(program)
    port, path = free_port(), shutil.which(program, path=PATH)
    if program == "haproxy":
        (file := directory / "proxy.conf").write_text(HAPROXY.format(port=port, backend=block))
        proxy = run_server([path, "-db", "-f", file], port)
    else:
        server = f"server {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://web; }} }}"
        proxy = run_nginx(path, directory, f"{block}\n{server}", port)
    with proxy:
        yield port


def wait_for_all_members(cluster: Cluster, load: Load) -> None:
    pids = {each["pid"] for each in cluster.status()["members"]}
    wait_until(lambda: set(map(int, load.wait_for_answers(30))) == pids, what="answers of all members, and no others")


def test__notify__gunicorn_and_redis__serve_with_their_status_as_the_reason(cluster: Cluster) -> None:
    require_programs("redis-server")
    redis = """
  Redis:
    {executablePath: redis-server, workingDirectory: ., probe: notify, startupWaitSeconds: 60, neverRunTwice: true,
     commandLineArguments: "--bind 127.0.0.1 --port {Port} --supervised %s"}
"""
    silent = (redis % "no").replace("Redis", "Silent")
    write_agents(cluster, describe_gunicorn("probe: notify") + redis % "systemd" + silent)
    cluster.launch(wait_for=None)
    wait_until(cluster.status_or_none, what="the cluster")
    for name, status in (("Web/1", "Gunicorn arbiter booted"), ("Redis/1", "Ready to accept connections")):
        assert is_listening(cluster.wait_for_member(name, "serving")["port"])
        wait_until(lambda name=name, status=status: cluster.member(name)["reason"] == status, what=status)
    # It is READY that counts, and not the open port.
    wait_until(lambda: is_listening(cluster.wait_for_member("Silent/1", "starting")["port"]), what="the silent redis")
    assert cluster.member("Silent/1")["state"] == "starting"


@pytest.mark.parametrize(
    ("program", "language"), [("haproxy", "haproxy"), (str(NEW_NGINX), "nginx")], ids=["haproxy", "nginx"]
)
@pytest.mark.before_release
def test__proxy_that_follows_dns__reaches_all_members__also_in_a_rolling_restart(
    cluster: Cluster, program: str, language: str
) -> None:
    dns_port = free_port()
    balancer = f"  LoadBalancer: {{}}\nloadBalancerConfig: {{port: {cluster.balancer_port}, dns: {{port: {dns_port}}}}}"
    write_agents(
        cluster, describe_gunicorn("probe: http, processCount: 3, serviceNames: web, drainSeconds: 5") + balancer
    )
    cluster.launch()
    with run_proxy(cluster.directory, program, read_block("reference/dns.md", language, {"5353": dns_port})) as port:
        with run_load(port, *CLIENTS) as load:
            wait_for_all_members(cluster, load)
        with run_load(port, *CLIENTS) as load:
            assert cluster.run("restart", "Web", "--rolling").returncode == 0
            wait_for_all_members(cluster, load)
    assert load.failed == []


@pytest.mark.parametrize(
    ("options", "planned", "is_refused"),
    [("", "cannot be shared; the agent does not serve meanwhile", True), ("--reuse-port", "on one port", False)],
)
def test__change_on_a_fixed_port__refuses_connections_only_if_the_plan_says_so(
    cluster: Cluster, options: str, planned: str, *, is_refused: bool
) -> None:
    port = free_port()
    keys = f"probe: http, ports: [{port}], settleSeconds: 1"
    write_agents(cluster, describe_gunicorn(keys, options=options))
    cluster.launch()
    write_agents(cluster, describe_gunicorn(keys, options=f"{options} --timeout 40"))
    assert planned in cluster.run("plan", "-c", str(cluster.directory)).stdout
    with run_load(port, *CLIENTS) as load:
        assert cluster.run("apply", "--yes").returncode == 0
        wait_for_all_members(cluster, load)
    assert any("ConnectionRefusedError" in each.failure for each in load.failed) == is_refused
