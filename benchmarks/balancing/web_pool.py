"""Runs a pool of `web_worker.py`, as a cluster or behind HAProxy."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from measure import processes
from peers.peer import Launch
from testbed.cluster import Cluster
from testbed.ports import free_port

from balancing.proxies import web_haproxy

WORKERS = 4
_WORKER = Path(__file__).resolve().with_name("web_worker.py")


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


@contextmanager
def run_cluster(directory: Path, port: int, *, has_gateway: bool) -> Iterator[Cluster]:
    """`port` is that of the gateway, or else that of the balancer."""
    cluster = Cluster(directory, worker_ports=(), balancer_port=free_port() if has_gateway else port, prefix=("env",))
    cluster.name = "pool"
    configure(cluster, port if has_gateway else None)
    try:
        cluster.launch()
        yield cluster
    finally:
        cluster.clean_up()


def read_gateway_mb(cluster: Cluster, name: str) -> float:
    """Return a figure of the gateway's /proc/PID/status, such as VmHWM."""
    status = Path(f"/proc/{cluster.member('W-gateway/1')['pid']}/status").read_text(encoding="utf-8")
    return int(status.partition(f"{name}:")[2].split()[0]) * 1024 / 1e6


def list_haproxy_programs(directory: Path, port: int, settings: Sequence[str] = ()) -> list[Launch]:
    """Return the workers and HAProxy; `settings` are as in `web_haproxy`."""
    ports = [free_port() for _ in range(WORKERS)]
    workers = [Launch(command=(sys.executable, str(_WORKER), str(each))) for each in ports]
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
