"""Runs a pool of `web_worker.py`, as a cluster or behind HAProxy, and installs its peers."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import yaml
from measure import processes
from peers.packages import cache_directory, python_program
from peers.peer import Launch
from testbed.cluster import Cluster
from testbed.ports import free_port

from balancing.children import ChildError
from balancing.proxies import haproxy_version, web_haproxy

WORKERS = 4
_WORKER = Path(__file__).resolve().with_name("web_worker.py")
_RESTARTING = "/bin/sh", "-c", 'while :; do "$@"; done', "restarting"
_PACKAGES = {"litserve": "litserve", "mosec": "mosec", "ray": "ray[serve]"}


def install_peer(name: str) -> Path:
    """Return the Python of a peer's environment."""
    return python_program(name, package=_PACKAGES[name], cache=cache_directory(), install=True).with_name("python")


def describe_peers(*names: str) -> str:
    """Return their versions and HAProxy's, after installing those that are missing."""
    script = "import importlib.metadata, sys; print(importlib.metadata.version(sys.argv[1]))"
    versions = {name: subprocess.check_output([install_peer(name), "-c", script, name], text=True) for name in names}
    versions["haproxy"] = haproxy_version().partition("-")[0]
    return ", ".join(f"{name} {version.strip()}" for name, version in versions.items())


def configure(cluster: Cluster, gateway_port: int | None, release: int = 1) -> None:
    agent = {
        "executablePath": sys.executable,
        "commandLineArguments": f"{_WORKER} {{Port}} {release}",
        "hostName": "127.0.0.1",
        "serviceNames": ["W"],
        "processCount": WORKERS,
        "probe": "http",
        "probePath": "/health",
        "settleSeconds": 2,
    }
    service = {"queue": True, "requestCapacity": 1} | ({"gateway": {"port": gateway_port}} if gateway_port else {})
    configuration = {
        "clusterConfig": {"name": "pool", "applyChanges": "manual"},
        "agents": {"W": agent, "LoadBalancer": {}},
        "loadBalancerConfig": {"hostName": "127.0.0.1", "port": cluster.balancer_port, "services": {"W": service}},
    }
    (cluster.directory / "quaestor.cluster.config.yml").write_text(json.dumps(configuration))


def configure_by_init(cluster: Cluster, gateway_port: int | None, **agent_keys: object) -> None:
    """Take what `quaestor init --pool http` writes, with the cluster's name and ports, and these keys."""
    options = "--pool", "http", "--service", "W", "--count", str(WORKERS), "-c", str(cluster.directory)
    if (done := cluster.run("init", *options, "--", sys.executable, str(_WORKER), "{Port}")).returncode:
        raise ChildError(f"quaestor init has failed: {done.stderr}")
    file = cluster.directory / "quaestor.cluster.config.yml"
    configuration = yaml.safe_load(file.read_text())
    configuration["clusterConfig"]["name"] = cluster.name
    configuration["agents"][0] |= agent_keys
    configuration["loadBalancerConfig"]["port"] = cluster.balancer_port
    configuration["loadBalancerConfig"]["services"]["W"]["gateway"]["port"] = gateway_port
    file.write_text(json.dumps(configuration))


@contextmanager
def run_cluster(
    directory: Path, port: int, *, has_gateway: bool, write: Callable[[Cluster, int | None], None] = configure
) -> Iterator[Cluster]:
    """`port` is that of the gateway, or else that of the balancer."""
    cluster = Cluster(directory, worker_ports=(), balancer_port=free_port() if has_gateway else port, prefix=("env",))
    cluster.name = "pool"
    write(cluster, port if has_gateway else None)
    try:
        cluster.launch()
        yield cluster
    finally:
        cluster.clean_up()


def read_gateway_mb(cluster: Cluster, name: str) -> float:
    """Return a figure of the gateway's /proc/PID/status, such as VmHWM."""
    status = Path(f"/proc/{cluster.member('W-gateway/1')['pid']}/status").read_text(encoding="utf-8")
    return int(status.partition(f"{name}:")[2].split()[0]) * 1024 / 1e6


def list_haproxy_programs(
    directory: Path, port: int, settings: Sequence[str] = (), *, restarts: bool = False
) -> list[Launch]:
    """Return the workers and HAProxy; `settings` are as in `web_haproxy`."""
    ports = [free_port() for _ in range(WORKERS)]
    prefix = _RESTARTING if restarts else ()
    workers = [Launch(command=(*prefix, sys.executable, str(_WORKER), str(each))) for each in ports]
    return [*workers, web_haproxy(directory, port=port, locations=ports, settings=settings)]


@contextmanager
def run_programs(programs: Sequence[Launch], directory: Path) -> Iterator[None]:
    """At the end, all descendants of this process are killed."""
    with (directory / "log").open("w") as log:
        started = [
            subprocess.Popen(each.command, env=os.environ | each.environment, cwd=directory, stdout=log, stderr=log)
            for each in programs
        ]
    try:
        yield
    finally:
        processes.kill_descendants(of=os.getpid())
        for each in started:
            each.wait()
