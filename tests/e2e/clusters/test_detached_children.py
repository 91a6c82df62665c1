"""Children of members in their own sessions, like Jupyter's kernels: they run as long as the member."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path

import pytest
from testbed.cluster import Cluster
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.members.membership import find_tagged_processes

SERVER = """#!/usr/bin/env python3
import subprocess, time
jobs = [subprocess.Popen(["sleep", "2000"], start_new_session=True) for _ in range(2)]
print(*(job.pid for job in jobs), flush=True)
time.sleep(2000)
"""
AGENT = """
  - agentType: Notebook
    executablePath: {file}
    processCount: 2
    probe: none
"""


def jobs(cluster: Cluster, number: int, *, servers: int) -> list[int]:
    """Return the jobs of all processes that a member has had, as soon as each has written its own."""
    log = cluster.directory / "log" / cluster.name / f"Notebook-{number}.log"
    wait_until(lambda: log.read_text().count("\n") == servers, what=f"the jobs of {servers} servers")
    return [int(pid) for pid in log.read_text().split()]


@pytest.mark.long
def test__detached_children__cluster_is_started_again_without_notes__all_go_on(cluster: Cluster) -> None:
    """One member runs on meanwhile, and the other one ends."""
    file = cluster.directory / "notebook.py"
    file.write_text(SERVER)
    file.chmod(0o700)
    cluster.write(AGENT.format(file=file))
    cluster.launch()
    kept, lost = (cluster.member(f"Notebook/{number}")["pid"] for number in (1, 2))
    before = [*jobs(cluster, 1, servers=1), *jobs(cluster, 2, servers=1)]

    assert cluster.stop() == 0
    os.kill(lost, signal.SIGKILL)
    wait_until(lambda: read_start_ticks(lost) is None, what="the end of a server")
    for notes in Path(cluster.environment["QUAESTOR_RUNTIME_DIR"]).glob("*/agents/*"):
        notes.unlink()
    cluster.launch()

    assert cluster.member("Notebook/1")["pid"] == kept, "the server is taken for itself"
    assert cluster.member("Notebook/2")["pid"] not in {lost, *before}, "a job is no server"
    after = [*jobs(cluster, 1, servers=1), *jobs(cluster, 2, servers=2)]
    assert [job for job in after if read_start_ticks(job) is None] == []


LEFT_BEHIND = """
  - agentType: Shell
    executablePath: /bin/sh
    commandLineArguments: "-c 'setsid sleep 2001 & exec sleep 2002'"
    probe: none
    clusterShutdownAction: Kill
  - agentType: Daemon
    executablePath: /bin/sh
    commandLineArguments: "-c 'setsid sleep 2003 & exit 0'"
    probe: none
    clusterShutdownAction: Kill
"""


def sleeps(cluster: Cluster) -> list[str]:
    """Return the durations of the sleeping processes of this cluster's members."""
    durations = []
    for process in find_tagged_processes(cluster.environment["QUAESTOR_RUNTIME_DIR"]):
        with suppress(FileNotFoundError, ProcessLookupError):
            # The command line of a process that is ending is empty.
            durations += Path(f"/proc/{process.pid}/cmdline").read_text().split("\0")[1:2]
    return sorted(durations)


@pytest.mark.long
def test__detached_children__member_is_stopped__nothing_is_left(cluster: Cluster) -> None:
    cluster.write(LEFT_BEHIND)
    cluster.launch(wait_for="running: it has to stay in the foreground")
    wait_until(lambda: sleeps(cluster) == ["2001", "2002"], what="the daemon to be ended")
    assert cluster.run("stop", "Shell").returncode == 0
    wait_until(lambda: sleeps(cluster) == [], what="the end of all that the member had started")
    assert cluster.run("start", "Shell").returncode == 0
    wait_until(lambda: sleeps(cluster) == ["2001", "2002"], what="both to be there again")
    assert cluster.stop() == 0
    assert sleeps(cluster) == []
