"""Agents whose members do one job and end: what commands make of them once their work is done."""

from __future__ import annotations

from testbed.cluster import Cluster
from testbed.waiting import wait_until

AGENTS = """
  - agentType: Migrate
    executablePath: /bin/sh
    commandLineArguments: "-c 'echo {word}'"
    probe: none
    restart: transient
  - agentType: App
    executablePath: /bin/sleep
    commandLineArguments: "{seconds}"
    probe: none
    dependsOn: {{Migrate: completed}}
    clusterShutdownAction: Kill
"""


def test__job_that_is_done__is_waited_for_restarted_and_done_again_when_it_changes(cluster: Cluster) -> None:
    cluster.write(AGENTS.format(word="first", seconds=100000))
    cluster.launch()
    assert "1 of 2 members serve, the work of the others is done; `quaestor status`" in cluster.output
    waited = cluster.run("wait", "--timeout", "30")
    assert (waited.returncode, waited.stderr) == (0, "")
    assert "1/1 members serving, 1 done" in cluster.run("status").stdout
    for command in (("restart", "Migrate"), ("start", "Migrate"), ("restart", "Migrate", "--rolling")):
        answer = cluster.run(*command)
        assert answer.returncode == 0, answer.stderr
    assert cluster.run("wait", "Migrate").returncode == 0

    cluster.write(AGENTS.format(word="second", seconds=100000))
    assert cluster.run("apply", "--yes", "--timeout", "30").returncode == 0
    log = cluster.directory / "log" / "test" / "Migrate-1.log"
    wait_until(lambda: log.read_text().splitlines() == [*["first"] * 4, "second"], what="the new job to be done")
    assert cluster.run("wait").returncode == 0
