"""What only real processes show of a failure: their output, and the exit code of the launcher."""

from __future__ import annotations

from testbed.cluster import Cluster

SLEEPS = """
  - agentType: Job
    executablePath: /bin/sleep
    commandLineArguments: "100000"
    processCount: {count}
    probe: none
    clusterShutdownAction: Kill
    {extra}
"""
SHELL = """
  - agentType: Job
    executablePath: /bin/sh
    commandLineArguments: "-c '{script}'"
    probe: none
    clusterShutdownAction: Kill
    {extra}
"""


def test__transient__abnormal_end__is_restarted_and_the_reason_quotes_the_output(cluster: Cluster) -> None:
    cluster.write(SHELL.format(script="echo out of cheese >&2; exit 3", extra="restart: transient"))
    cluster.launch(wait_for="exited with code 3 (last output: out of cheese); restarted")


def test__essential_agent_that_gives_up__ends_the_cluster_with_code_1(cluster: Cluster) -> None:
    other = SLEEPS.replace("Job", "Other").format(count=2, extra="")
    extra = "essential: true\n    intensity: 1\n    backoffInitialSeconds: 0"
    cluster.write(SHELL.format(script="exit 3", extra=extra) + other)
    cluster.launch(wait_for=None)
    assert cluster.wait_for_end() == 1
    assert "the essential agent Job gave up: Job/1: exited with code 3; 2 restarts within 60 s" in cluster.output
    assert not cluster.relatives()
