"""Members that outlive their cluster (`clusterShutdownAction: None`): the messages about them, and how to end them."""

from __future__ import annotations

import re
import shlex

import pytest
from testbed.cluster import Cluster

AGENTS = """
  - agentType: Kept
    executablePath: /bin/sh
    commandLineArguments: "-c 'sleep 100000 & sleep 100000'"
    processCount: 2
    probe: none
"""


@pytest.mark.long
def test__members_that_run_on__are_named_with_a_command_that_ends_them(cluster: Cluster) -> None:
    cluster.write(AGENTS)
    cluster.launch()
    pids = {member["member"]: member["pid"] for member in cluster.status()["members"]}
    assert cluster.stop() == 0
    named = f"2 members keep running: Kept/1 (pid {pids['Kept/1']}), Kept/2 (pid {pids['Kept/2']})"
    assert f"stopped; {named}" in cluster.output
    status = cluster.run("status")
    assert (status.returncode, f"of test {named}" in status.stderr) == (4, True), status.stderr
    assert named not in cluster.run("status", "--cluster", "other").stderr
    outputs = (cluster.output, status.stderr, cluster.run("doctor", "-c", str(cluster.directory)).stdout)
    (command,) = {match for text in outputs for match in re.findall(r"quaestor (down [\w -]+)", text)}
    ended = cluster.run(*shlex.split(command))
    assert (ended.returncode, ended.stdout) == (0, "down Kept/1: stopped\ndown Kept/2: stopped\n")
    # Their children have ended, too.
    assert not cluster.relatives()
    assert "keep running" not in cluster.run("status").stderr
