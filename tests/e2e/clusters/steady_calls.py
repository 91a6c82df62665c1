"""Steady calls by xDS to a cluster, whatever happens to it: which of them fail, and which go to a withheld member."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from bisect import bisect
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from e2e.clusters import noting_member, stock_client
from support.python_path import build_python_path
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

SERVICE = "Noting"
MEMBERS = 3
THREADS = 4
NEWS_S = 0.02
"""Calls to a member may begin until so long after it was withheld."""
ROUND_TRIPS = 3
"""On a busy machine, news takes longer. So do as many answers of the balancer, and as many calls of each thread."""
END_S = 60.0


@dataclass
class Steady:
    """What became of the calls; complete when the block of `steady_calls` has ended."""

    calls: int = 0
    failures: list[tuple[float, float, str]] = field(default_factory=list)
    late: dict[int, list[float]] = field(default_factory=dict)
    """By port: how long after the member was withheld calls to it began, in seconds."""


def configure(cluster: Cluster, *, version: str = "1", store_port: int | None = None, frontends: int = 1) -> None:
    """Configure a cluster of noting members, and a balancer with a control plane."""
    folder = _folder(cluster)
    folder.mkdir(exist_ok=True)
    store = "" if store_port is None else f"- {{agentType: KeyValueStore, ports: [{store_port}], processCount: 0}}"
    cluster.write(
        f"""
        - agentType: {SERVICE}
          executablePath: {noting_member.__file__}
          commandLineArguments: "{SERVICE} {{Port}} {folder} {version}"
          processCount: {MEMBERS}
          serviceNames: [{SERVICE}]
        - agentType: LoadBalancer
        {store}
        """
    )
    balancer = cluster.directory / "quaestor.loadbalancer.config.yml"
    if not balancer.exists() or "xds" not in balancer.read_text():
        ports = (
            f"port: {cluster.balancer_port}, xds: {{port: {free_port()}}}, services: {{{SERVICE}: {{xdsRetries: 4}}}}"
        )
        balancer.write_text(f"loadBalancerConfig: {{hostName: 127.0.0.1, frontends: {frontends}, {ports}}}")


@contextmanager
def steady_calls(cluster: Cluster) -> Iterator[Steady]:
    """Have a stock client call the service without pause until the block ends, and the calls reach all members."""
    bootstrap = cluster.run("xds-bootstrap", "-c", str(cluster.directory))
    assert bootstrap.returncode == 0, bootstrap.stderr
    command = [sys.executable, stock_client.__file__, f"xds:///{SERVICE}", f"/{SERVICE}/Call", str(THREADS)]
    environment = {**os.environ, "GRPC_XDS_BOOTSTRAP_CONFIG": bootstrap.stdout}
    found = Steady()
    with (
        _answers(cluster) as answers,
        subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client,
    ):
        assert client.stdout is not None
        assert client.stdout.readline(), "the client has ended"
        try:
            yield found
            _expect_calls(cluster)
        finally:
            result = json.loads(client.communicate(timeout=END_S)[0])
            found.calls, found.failures = result["calls"], result["failures"]
    calls = {int(file.name): _arrivals(cluster, int(file.name)) for file in _folder(cluster).iterdir()}
    starts = sorted(began for each in calls.values() for began, _ in each)
    for port, since, until in _withheld(answers):
        known_at = max([since + NEWS_S, *starts[bisect(starts, since) :][: THREADS * ROUND_TRIPS]])
        if late := [began - since for began, at in calls[port] if known_at < began and at < until]:
            found.late.setdefault(port, []).extend(late)


def expect_client(cluster: Cluster) -> None:
    """Wait until the client follows the balancer, and has all that it needs."""
    wait_until(lambda: '"current"' in cluster.run("xds", "-o", "json").stdout, what="the client to follow the balancer")


def _folder(cluster: Cluster) -> Path:
    return cluster.directory / "arrivals"


def _arrivals(cluster: Cluster, port: int) -> list[tuple[float, float]]:
    """Return when each call to a port began, and when it arrived."""
    lines = (_folder(cluster) / str(port)).read_text().splitlines()
    return [(float(began), float(at)) for began, at in map(str.split, lines)]


def _expect_calls(cluster: Cluster) -> None:
    """Wait until each serving member gets calls."""
    members = [each for each in cluster.status()["members"] if each["member"].startswith(SERVICE)]
    ports = [each["port"] for each in members if each["state"] == "serving"]
    now = time.monotonic()
    for port in ports:
        wait_until(lambda port=port: any(at > now for _, at in _arrivals(cluster, port)), what=f"calls at {port}")


class _Answer(NamedTuple):
    """What the balancer has answered to another client, and when."""

    asked_at: float
    at: float
    ports: frozenset[int]


@contextmanager
def _answers(cluster: Cluster) -> Iterator[list[_Answer]]:
    """Ask the balancer for all locations until the block ends; then the list has its answers.

    The balancer answers from the same view from which it tells clients by xDS. The client is a process of its own,
    because commands in the process of the test change its environment, which gRPC reads on its own threads.
    """
    file = cluster.directory / "answers"
    command = [sys.executable, "-m", "e2e.clusters.noting_client", str(cluster.balancer_port), SERVICE, str(file)]
    paths = build_python_path()
    found: list[_Answer] = []
    with subprocess.Popen(command, env={**os.environ, "PYTHONPATH": paths}) as asking:
        try:
            wait_until(lambda: file.exists() and file.stat().st_size, what="the first answer")
            yield found
        finally:
            asking.kill()
    for line in file.read_text().splitlines():
        asked_at, at, *ports = line.split()
        found.append(_Answer(float(asked_at), float(at), frozenset(map(int, ports))))


def _withheld(answers: Sequence[_Answer]) -> Iterator[tuple[int, float, float]]:
    """Yield which port was withheld, since when, and until when."""
    for number, (before, after) in enumerate(pairwise(answers), start=1):
        for port in before.ports - after.ports:
            later = answers[number:]
            since = later[min(ROUND_TRIPS, len(later) - 1)].at
            until = next((last.asked_at for last, each in pairwise(later) if port in each.ports), later[-1].asked_at)
            yield port, since, until
