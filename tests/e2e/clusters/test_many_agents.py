"""Many different agents on one machine."""

from __future__ import annotations

import json
import os
import signal
from datetime import datetime
from pathlib import Path

import pytest
from support.discovery import discovery
from testbed.cluster import WORKER, Cluster
from testbed.waiting import wait_until

from quaestor_actors.transport.frames import MAX_FRAME_BYTES

FEW, MANY, SERVICES = 20, 300, 10
SLEEPER = """
  - agentType: Sleeper{number}
    executablePath: /bin/sleep
    commandLineArguments: {argument}
    probe: none
    clusterShutdownAction: Kill
"""
SERVICE = f"""
  - agentType: Service{{number}}
    executablePath: {WORKER}
    commandLineArguments: "Service{{number}} {{{{Port}}}}"
    serviceNames: [Service{{number}}]
    clusterShutdownAction: Kill
"""
LONG_S = 400.0


def sleepers(count: int) -> list[str]:
    return [SLEEPER.format(number=number, argument="infinity") for number in range(count)]


def pids(cluster: Cluster) -> dict[str, int]:
    """Return the process of each member that serves."""
    members = (cluster.status_or_none() or {"members": []})["members"]
    return {member["member"]: member["pid"] for member in members if member["state"] == "serving"}


def wait_for_members(cluster: Cluster, count: int) -> dict[str, int]:
    """Wait until so many members serve, and return their processes."""
    wait_until(lambda: len(pids(cluster)) == count, LONG_S, f"{count} members to serve")
    return pids(cluster)


def restarts(cluster: Cluster) -> dict[str, int]:
    """Return the actors that were restarted."""
    return {actor["name"]: actor["restarts"] for actor in cluster.status()["actors"] if actor["restarts"]}


@pytest.mark.long
def test__configuration_larger_than_a_frame__starts(cluster: Cluster) -> None:
    agents = []
    for number, sleeper in enumerate(sleepers(140)):
        secrets = cluster.directory / f"{number}.env"
        secrets.write_text(f"KEY={f'{number:03};' * 8_000}\n")
        secrets.chmod(0o600)
        agents.append(f"{sleeper}    envFile: {secrets}\n    processCount: {int(not number)}\n")
    assert sum(each.stat().st_size for each in cluster.directory.glob("*.env")) > MAX_FRAME_BYTES
    cluster.write("".join(agents))

    cluster.launch()

    assert len(cluster.status()["agents"]) == len(agents)


WAITS_FOR_A_SIGNAL = """#!/bin/sh
trap 'date +%s.%N' USR1
echo ready
while :; do sleep 1000 & wait; done
"""


@pytest.mark.long
def test__log_that_was_quiet__is_looked_after_as_soon_as_something_happens_to_it(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "quiet.sh").write_text(WAITS_FOR_A_SIGNAL)
    (tmp_path / "quiet.sh").chmod(0o700)
    cluster.write(SLEEPER.format(number=1, argument="").replace("/bin/sleep\n", "quiet.sh\n"))
    cluster.launch()
    member, log = pids(cluster)["Sleeper1/1"], cluster.directory / "log" / "test" / "Sleeper1-1.log"

    def is_quiet() -> bool:
        """Return whether the kernel watches the log for the supervisors, see inotify in proc(5)."""
        watches = Path(f"/proc/{cluster.actor_pid('agents')}/fdinfo").glob("*")
        return any(f"ino:{log.stat().st_ino:x} " in each.read_text() for each in watches)

    wait_until(is_quiet, what="the log to be quiet")
    os.kill(member, signal.SIGUSR1)
    wait_until(lambda: not is_quiet(), what="the supervisor to look")
    wait_until(is_quiet, what="the log to be quiet again")
    line = json.loads(cluster.run("logs", "Sleeper1", "-n1", "-o", "json").stdout)
    assert abs(datetime.fromisoformat(line["time"]).timestamp() - float(line["text"])) < 1
    log.rename(log.with_name("kept"))
    wait_until(log.exists, what="the log to have its name again")


@pytest.mark.long
@pytest.mark.timeout(1500)
@pytest.mark.before_release
def test__hundreds_of_agents__nothing_is_killed_for_being_one_of_many(cluster: Cluster) -> None:
    agents = [*sleepers(MANY - SERVICES), *(SERVICE.format(number=number) for number in range(SERVICES))]
    cluster.configure_balancer()
    cluster.write("".join([*agents, "\n  - agentType: LoadBalancer\n"]))
    cluster.launch(wait_for=None)
    started = wait_for_members(cluster, MANY)
    with discovery(cluster.balancer_port, "Service3") as client:
        wait_until(client.all_or_nothing, LONG_S, "the balancer to know the service")
    assert cluster.run("restart", "all").returncode == 0
    restarted = wait_for_members(cluster, MANY)
    assert {name for name, pid in started.items() if restarted[name] == pid} == set()
    agents[0] = SLEEPER.format(number=0, argument="1000000")
    cluster.write("".join([*agents, "\n  - agentType: LoadBalancer\n"]))
    assert cluster.run("apply", "--yes").returncode == 0
    reloaded = wait_for_members(cluster, MANY)
    assert {name for name, pid in restarted.items() if reloaded[name] != pid} == {"Sleeper0/1"}
    assert restarts(cluster) == {}, cluster.output
    assert cluster.stop(timeout_s=LONG_S) == 0, cluster.output
    assert cluster.relatives() == []
