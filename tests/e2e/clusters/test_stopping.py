"""Members stop in order: they are drained, get their signal, and are killed with their children."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import psutil
import pytest
from testbed.cluster import Cluster
from testbed.processes import is_alive
from testbed.waiting import wait_until

WITH_CHILD = "sleep 100000 &\necho $! > {file}\n{end}"
FOR_EVER = "while :; do sleep 0.01; done"


def shell_job(cluster: Cluster, script: str, extra: str = "") -> str:
    """Return an agent whose member is a shell script."""
    path = cluster.directory / "job.sh"
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o700)
    return f"""
  - agentType: Job
    executablePath: {path}
    probe: none
    clusterShutdownAction: Kill
    {extra}
"""


def pid_in(file: Path) -> int:
    return int(wait_until(lambda: file.exists() and file.read_text().strip(), what=f"a pid in {file.name}"))


def test__member_that_ignores_the_signal__is_killed_at_the_deadline_with_its_children(cluster: Cluster) -> None:
    file = cluster.directory / "child"
    script = f"trap : TERM\n{WITH_CHILD.format(file=file, end=FOR_EVER)}"
    cluster.write(shell_job(cluster, script, "maxShutdownTimeSeconds: 0.3"))
    cluster.launch()
    child = psutil.Process(pid_in(file))
    assert cluster.stop() == 0
    assert "cluster stop; killed by SIGKILL" in cluster.output
    assert not child.is_running()


@pytest.mark.parametrize("is_adopted", [False, True])
def test__dead_member__its_children_end_before_the_restart(cluster: Cluster, *, is_adopted: bool) -> None:
    file = cluster.directory / "child"
    cluster.write(shell_job(cluster, WITH_CHILD.format(file=file, end="wait")))
    cluster.launch()
    child = psutil.Process(pid_in(file))
    member = cluster.member("Job/1")
    if is_adopted:
        supervisor = cluster.actor_pid("agent/Job")
        os.kill(supervisor, signal.SIGKILL)
        wait_until(lambda: cluster.actor_is_replaced("agent/Job", supervisor), what="the next supervisor")
    os.kill(member["pid"], signal.SIGKILL)
    wait_until(lambda: any("; restarted" in line for line in cluster.told("Job/1")), what="the replacement")
    wait_until(lambda: not is_alive(child), what="the child to be gone")
