"""Commands that wait, while their cluster ends."""

from __future__ import annotations

import os
import signal
import subprocess
from typing import Any

import pytest
from testbed.cluster import QUAESTOR, Cluster
from testbed.waiting import wait_until


def drained(cluster: Cluster, *, incarnation: int) -> dict[str, Any]:
    def found() -> dict[str, Any] | None:
        one = cluster.member("Worker/1")
        return one if (one["state"], one["incarnation"]) == ("drained", incarnation) else None

    return wait_until(found, what=f"Worker/1 to be drained with incarnation {incarnation}")


def with_a_busy_first_worker(cluster: Cluster) -> None:
    cluster.configure()
    file = cluster.directory / "quaestor.cluster.config.yml"
    # The member always reports one running request.
    file.write_text(file.read_text().replace('Worker {Port}"', 'Worker {Port} 0 1"'))


def begun(cluster: Cluster, *command: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [QUAESTOR, *command], env=cluster.environment, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True
    )


@pytest.mark.long
def test__cluster_stops__the_command_ends(running: Cluster) -> None:
    waiting = begun(running, "wait", "--stopped")
    assert waiting.stderr is not None
    assert "waiting for Worker/1" in waiting.stderr.readline()
    assert running.stop() == 0
    waiting.communicate(timeout=60)
    assert waiting.returncode == 0


@pytest.mark.long
def test__cluster_is_killed__the_command_ends_at_last(cluster: Cluster) -> None:
    with_a_busy_first_worker(cluster)
    cluster.launch()
    waiting = begun(cluster, "drain", "Worker/1", "--timeout", "3600")
    cluster.wait_for_member("Worker/1", "drained")
    assert cluster.launcher is not None
    actors = int((cluster.directory / "run" / "test" / "admin.pid").read_text().split()[0])
    cluster.launcher.kill()
    cluster.launcher.wait()
    os.kill(actors, signal.SIGKILL)
    _, told = waiting.communicate(timeout=60)
    assert (waiting.returncode, "the cluster 'test' has stopped, and drain Worker/1 with it" in told) == (4, True), told
