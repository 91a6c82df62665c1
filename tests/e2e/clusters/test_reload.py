"""A changed configuration: the launcher checks all of it, prints a plan, and affects only changed agents."""

from __future__ import annotations

import contextlib
import os
import signal
from dataclasses import replace

import psutil
import pytest
from testbed.cluster import Cluster
from testbed.processes import is_alive
from testbed.waiting import wait_until

AGENT = """
  - agentType: {name}
    executablePath: /bin/sleep
    commandLineArguments: "{seconds}"
    processCount: {count}
    probe: none
    settleSeconds: 0
    clusterShutdownAction: Kill
    {extra}
"""


def agent(name: str, *, seconds: int = 100000, count: int = 1, extra: str = "") -> str:
    return AGENT.format(name=name, seconds=seconds, count=count, extra=extra)


def pids(cluster: Cluster) -> dict[str, int]:
    return {member["member"]: member["pid"] for member in cluster.status()["members"]}


def reload(cluster: Cluster) -> None:
    assert cluster.launcher is not None
    cluster.launcher.send_signal(signal.SIGHUP)


HANGS = """
import os, signal
from pathlib import Path

# The reader of the configuration imports this class, and would give up after a while.
os.kill(os.getppid(), signal.SIGSTOP)
Path(__file__).with_name("trial.new").write_text(f"{os.getpid()} {os.getppid()}")
Path(__file__).with_name("trial.new").rename(Path(__file__).with_name("trial"))
signal.pause()
"""


def hang_the_reader(cluster: Cluster) -> list[psutil.Process]:
    """Make the reader of the configuration hang; return its processes."""
    trial = cluster.directory / "trial"
    trial.unlink(missing_ok=True)
    (cluster.directory / "hanging.py").write_text(HANGS)
    file = cluster.directory / "quaestor.loadbalancer.config.yml"
    file.write_text(file.read_text().replace("  hostName", "  ranking: hanging:Ranking\n  hostName"))

    def readers() -> list[psutil.Process] | None:
        # A change that is noticed now cancels the earlier reading.
        with contextlib.suppress(FileNotFoundError, psutil.NoSuchProcess):
            return [psutil.Process(int(pid)) for pid in trial.read_text().split()]
        return None

    return wait_until(readers, timeout_s=30, what="the class to be tried out") or []


def test__changed_file__touches_only_what_changed(cluster: Cluster) -> None:
    variables = "environmentVariables: {X: 1, Y: 2}"
    cluster.write(agent("A", extra=variables) + agent("B", count=2) + agent("Gone"))
    cluster.launch()
    before = pids(cluster)
    new = replace(cluster, directory=cluster.directory / "new")
    new.directory.mkdir()
    reordered = "environmentVariables: {Y: 2, X: 1}"
    new.write(agent("A", extra=reordered) + agent("B", count=2, seconds=200000) + agent("New"))
    planned = cluster.run("plan", "-c", str(new.directory))
    assert planned.returncode == 0
    assert planned.stdout.splitlines() == [
        "start    New: 1 member, added (step 1)",
        "replace  B/1: commandLineArguments: 100000 -> 200000 (step 2: stops first, because it has no health check)",
        "replace  B/2: commandLineArguments: 100000 -> 200000 (step 2: stops first, because it has no health check)",
        "stop     Gone: 1 member, no longer configured (step 4: two processes run for a moment, as New starts first)",
    ]
    (new.directory / "quaestor.cluster.config.yml").rename(cluster.directory / "quaestor.cluster.config.yml")
    # The launcher notices the file without a signal.
    cluster.wait_for_output("the configuration changed")
    wait_until(lambda: set(pids(cluster)) == {"A/1", "B/1", "B/2", "New/1"}, what="the new members")
    cluster.wait_for_member("New/1", "serving")
    after = wait_until(
        lambda: (now := pids(cluster))["B/2"] not in {None, before["B/2"]} and now, what="B to be replaced"
    )
    assert after["A/1"] == before["A/1"]
    assert after["B/1"] != before["B/1"]
    again = cluster.run("plan", "-c", str(cluster.directory))
    assert again.stdout == ""
    assert "nothing would change" in again.stderr
    assert cluster.stop() == 0
    assert not cluster.relatives()


@pytest.mark.long
def test__hanging_configuration_reader__delays_nothing_else(cluster: Cluster) -> None:
    cluster.environment_extra["PYTHONPATH"] = os.pathsep.join(
        filter(None, [str(cluster.directory), os.environ.get("PYTHONPATH")])
    )
    cluster.launch()
    readers = hang_the_reader(cluster)
    root = cluster.actor_pid("root")
    os.kill(root, signal.SIGKILL)
    wait_until(lambda: cluster.actor_is_replaced("root", root), timeout_s=30, what="another root")
    cluster.configure_balancer()
    reload(cluster)
    cluster.wait_for_output("the new configuration means the same")
    wait_until(lambda: not any(map(is_alive, readers)), what="the end of the reading that is out of date")
    readers = hang_the_reader(cluster)
    assert cluster.stop() == 0
    assert not any(map(is_alive, readers))
    assert not cluster.relatives()
