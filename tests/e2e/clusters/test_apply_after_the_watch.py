"""`apply` in a cluster that has found the saved files first: the exit code is that of the change, whoever began it."""

from __future__ import annotations

import json
from typing import Any

import psutil
import pytest
from testbed.cluster import Cluster
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

WORKER = """
  - agentType: Worker
    executablePath: /bin/sleep
    commandLineArguments: "{seconds}"
    processCount: 3
    probe: none
    settleSeconds: {settle}
    clusterShutdownAction: Kill
"""
SLOW_TO_STOP = """
  - agentType: Slow
    executablePath: /bin/sh
    commandLineArguments: "-c 'trap : TERM; while :; do sleep 1; done'"
    probe: none
    settleSeconds: 0.1
    maxShutdownTimeSeconds: 4
    clusterShutdownAction: Kill
"""


def change(cluster: Cluster) -> dict[str, Any]:
    found: dict[str, Any] = cluster.status()["change"]
    return found


def launch(cluster: Cluster, more: str = "") -> None:
    cluster.write(WORKER.format(seconds=1000, settle=0.1) + more)
    cluster.launch()
    wait_until(lambda: change(cluster)["result"] == "good", what="the first configuration to be proven")


def save(cluster: Cluster, seconds: object, settle: float) -> None:
    """Save the file, and wait until the cluster has found it."""
    number = change(cluster)["number"]
    cluster.write(WORKER.format(seconds=seconds, settle=settle))
    wait_until(lambda: change(cluster)["number"] > number, what="the cluster to find the file")


def test__saved_change__apply_ends_after_its_commit__and_a_failed_one_is_tried_again(cluster: Cluster) -> None:
    launch(cluster, SLOW_TO_STOP)
    slow = psutil.Process(cluster.member("Slow/1")["pid"])
    save(cluster, 2000, 2)
    answer = cluster.run("apply", "--yes")
    assert (answer.returncode, change(cluster)["number"], slow.is_running()) == (0, 2, False), answer.stderr
    entries = json.loads(cluster.run("history", "2", "-o", "json").stdout)["entries"]
    assert entries[0]["steps"] == ["prove Worker", "replace Worker", "commit"]

    save(cluster, "never", 2)
    wait_until(lambda: change(cluster)["result"] == "rolled_back", what="the change to fail")
    answer = cluster.run("apply", "--yes")
    assert (answer.returncode, "configuration 4 failed" in answer.stderr) == (1, True), answer.stderr
    assert cluster.run("rollback", "2", "--yes").returncode == 0


def test__saved_change__a_canary_limits_its_trial__or_comes_too_late(cluster: Cluster) -> None:
    launch(cluster)
    save(cluster, 2000, 600)
    wait_until(lambda: change(cluster)["step"] == "step 1 of 3: prove Worker", what="the first step")
    assert "step 1 of 3: prove Worker" in cluster.run("status").stdout
    answer = cluster.run("apply", "--yes", "--canary", "1", "--timeout", "0.5")
    assert (answer.returncode, change(cluster)["number"], change(cluster)["canary"]) == (124, 2, "1")
    assert "step 1 of 3: prove Worker: waiting for " in answer.stderr

    save(cluster, 3000, 0.1)
    wait_until(lambda: change(cluster)["result"] == "good", what="all members to change")
    answer = cluster.run("apply", "--yes", "--canary", "1")
    assert (answer.returncode, "`applyChanges: manual`" in answer.stderr) == (5, True), answer.stderr
