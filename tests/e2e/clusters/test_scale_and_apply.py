"""`scale`, `plan` and `apply` with a running cluster."""

from __future__ import annotations

import os
import subprocess

import pytest
from support.terminal import terminal
from testbed.cluster import QUAESTOR, Cluster
from testbed.ports import free_port
from testbed.waiting import wait_until

JOBS = """
  - agentType: Job
    executablePath: /bin/sleep
    commandLineArguments: "{seconds}"
    processCount: 2
    probe: none
    clusterShutdownAction: Kill
"""


def jobs(cluster: Cluster) -> dict[str, int]:
    return {member["member"]: member["pid"] for member in cluster.status()["members"]}


def test__apply__reads_the_configuration_as_the_launchers_host(cluster: Cluster) -> None:
    one = "hosts: {a1: {address: 127.0.0.1}}"
    cluster.write(JOBS.format(seconds=100000), cluster_extra=one)
    with (cluster.directory / "launcher.out").open("wb") as output:
        cluster.launcher = subprocess.Popen(
            [QUAESTOR, "cluster", "-c", cluster.directory, "--host", "a1"],
            env=cluster.environment,
            stdout=output,
            stderr=output,
        )
    cluster.wait_for_output("members serve")
    assert cluster.run("apply", "--yes").returncode == 0
    # This machine has both addresses; --host has chosen one.
    cookie = cluster.directory / "cookie"
    cookie.write_bytes(os.urandom(32))
    cookie.chmod(0o600)
    hosts = f"a1: {{address: 127.0.0.1, adminPort: {free_port()}}}, a2: {{address: 127.0.0.2}}"
    two = f"applyChanges: manual\ncookieFile: cookie\nhosts: {{{hosts}}}"
    cluster.write(JOBS.format(seconds=100000), cluster_extra=two)
    here, named = ("-c", str(cluster.directory)), ("--cluster", cluster.name)
    for command in (("check", *here), ("plan", *named), ("notify", *here)):
        answer = cluster.run(*command)
        assert answer.returncode == 0, answer.stderr
    applied = cluster.run("apply", "--yes")
    assert (applied.returncode, "to listen on 127.0.0.1" in applied.stdout) == (0, True), applied.stderr


@pytest.mark.long
def test__apply__on_a_terminal__asks_and_accepts_no(cluster: Cluster) -> None:
    cluster.write(JOBS.format(seconds=100000))
    cluster.launch()
    assert cluster.run("scale", "Job", "3").returncode == 0
    assert cluster.member("Job/3")["reason"] == "added by hand"
    with terminal(str(QUAESTOR), "apply", environment=cluster.environment) as asked:
        asked.expect(
            lambda text: (
                "stop     Job/3: no longer configured; processCount: 3 -> 2" in text and "Go on? [y/N]" in text
            ),
            "a question",
        )
        asked.type("n\n")
        assert asked.end() == 1
        assert "nothing was done" in asked.written
    assert len(jobs(cluster)) == 3
    with terminal(str(QUAESTOR), "apply", environment=cluster.environment) as asked:
        asked.expect(lambda text: "Go on? [y/N]" in text, "a question")
        asked.type("y\n")
        assert asked.end() == 0
        assert "stop Job/3: gone" in asked.written
    assert len(jobs(cluster)) == 2


def test__apply__works_for_a_balancer_alone(cluster: Cluster) -> None:
    cluster.launch("load-balancer", wait_for="running")
    wait_until(lambda: cluster.run("apply", "--yes").returncode == 0, 30.0, "an answer")
    assert "nothing would change" in cluster.run("apply").stderr
