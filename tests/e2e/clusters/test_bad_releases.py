"""A release that passes its health check, and fails its calls, is rolled back under load."""

from __future__ import annotations

import re
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from testbed import versioned_service
from testbed.cluster import Cluster
from testbed.versioned_service import PATH, SERVICE
from testbed.waiting import wait_until

from quaestor_actors.client import Balancers, balanced_channel

THREADS = 2
TIMEOUT_S = 10.0
REASON = rf"Web/1: its new process failed \d+ of \d+ calls of {SERVICE}, and the old version 0 of \d+"


def configure(cluster: Cluster, version: str, options: str) -> None:
    cluster.write(
        f"""
        - agentType: Web
          hostName: 127.0.0.1
          executablePath: {versioned_service.__file__}
          commandLineArguments: "{version} {{Port}} --host 127.0.0.1 {options}"
          processCount: 2
          serviceNames: [{SERVICE}]
          settleSeconds: 2
          startupWaitSeconds: 60
          clusterShutdownAction: Kill
        - agentType: LoadBalancer
        """,
        cluster_extra="applyChanges: manual",
    )


@contextmanager
def load(cluster: Cluster) -> Iterator[Counter[str]]:
    """Call without pause until the block ends, and count the calls by their answer or their status."""
    results, lock, is_over = Counter[str](), threading.Lock(), threading.Event()
    with (
        Balancers([f"127.0.0.1:{cluster.balancer_port}"], timeout_s=TIMEOUT_S) as balancers,
        balanced_channel(SERVICE, balancers) as channel,
        ThreadPoolExecutor(THREADS) as threads,
    ):
        method: Any = channel.unary_unary(PATH)

        def call_without_pause() -> None:
            while not is_over.is_set():
                try:
                    result = method(b"", timeout=TIMEOUT_S).decode()
                except grpc.RpcError as error:
                    result = error.code().name
                with lock:
                    results[result] += 1

        calling = [threads.submit(call_without_pause) for _ in range(THREADS)]
        try:
            wait_until(lambda: results["v1"], what="the first answer")
            yield results
        finally:
            is_over.set()
        for each in calling:
            each.result()


def list_pids(cluster: Cluster) -> list[int]:
    return [each["pid"] for each in cluster.status()["members"]]


@pytest.mark.parametrize("kind", ["", pytest.param("--stock", marks=pytest.mark.long)], ids=["sdk", "stock, queue"])
def test__bad_release__is_rolled_back__and_the_old_processes_stay(cluster: Cluster, tmp_path: Path, kind: str) -> None:
    configure(cluster, "v1", kind)
    if kind:
        # Only `TakeSlots` then tells of the failures.
        file = cluster.directory / "quaestor.loadbalancer.config.yml"
        file.write_text(file.read_text().replace("Config:\n", f"Config:\n  services: {{{SERVICE}: {{queue: true}}}}\n"))
    cluster.launch()
    old = list_pids(cluster)
    configure(cluster, "v2", f"{kind} --needs {tmp_path / 'missing'}")
    with load(cluster) as results:
        # The command forks, which may abort in a process whose other threads are calling gRPC.
        applied = cluster.run_process("apply", "--yes")
    assert applied.returncode == 1
    assert re.search(f"configuration 2 failed, and 1 is in force again: {REASON}", applied.stderr)
    assert list_pids(cluster) == old
    assert results.keys() == {"v1", "INTERNAL"}
    assert results["INTERNAL"] < results["v1"] / 10
