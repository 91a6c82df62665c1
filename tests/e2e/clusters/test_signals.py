"""`quaestor signal` with real processes: on one machine, on several hosts, and with an earlier release."""

from __future__ import annotations

import json
import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.project_files import build_release_prefix, unpack_release
from testbed.cluster import Cluster
from testbed.host_cluster import PATIENCE_S, HostCluster, make_hosts, start_hosts
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.user_name import find_user_name

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

# A child that got SIGHUP would end, and the loop with it.
LISTENER = """-c 'trap "echo reloaded" HUP; sleep 10000 & echo ready; while kill -0 $!; do wait $!; done'"""
WEB = f"""
- agentType: Web
  executablePath: sh
  commandLineArguments: {json.dumps(LISTENER)}
  processCount: 2
  probe: none
  clusterShutdownAction: Kill
"""


def wait_for_lines(cluster: Cluster, selector: str, word: str, count: int) -> None:
    wait_until(lambda: cluster.run("logs", selector).stdout.count(word) == count, what=f"{count} times {word!r}")


def test__member_that_dies_of_it__explain_names_the_sender(cluster: Cluster) -> None:
    cluster.write(f"{WEB}  restart: temporary\n".replace("processCount: 2", "processCount: 3"))
    cluster.launch()
    wait_for_lines(cluster, "Web", "ready", 3)
    for name, member in (("SIGKILL", "Web/1"), ("SIGRTMIN+3", "Web/2")):
        cluster.run("signal", name, member)
    # This one survives the operator's signal, and dies of another.
    cluster.run("signal", "CONT", "Web/3")
    os.kill(cluster.member("Web/3")["pid"], signal.SIGUSR2)
    for subject, advice in (
        ("Web/1", f"it ended after SIGKILL sent by {find_user_name()}"),
        ("Web/2", "it ended after SIGRTMIN+3 sent by"),
        ("Web/3", "a person or another program"),
        ("Web", "Web/1: it ended after SIGKILL"),
    ):
        wait_until(lambda subject=subject, advice=advice: advice in cluster.run("explain", subject).stdout, what=advice)


def test__one_machine__main_processes_get_it_and_others_are_explained(cluster: Cluster) -> None:
    with socket.create_server(("127.0.0.1", 0)) as foreign:
        port = foreign.getsockname()[1]
        cluster.write(
            f"{WEB}"
            f"- {{agentType: Found, executablePath: sleep, probe: tcp, hostName: 127.0.0.1, ports: [{port}]}}\n"
            "- {agentType: Job, executablePath: sleep, commandLineArguments: '1000', schedule: manual}\n"
            "- {agentType: LoadBalancer}\n"
        )
        cluster.launch()
        wait_for_lines(cluster, "Web", "ready", 2)
        pids = [cluster.member(name)["pid"] for name in ("Web/1", "Web/2", "Found/1")]
        sent = cluster.run_process("signal", "hup", "web", "Web/1")
        lines = [f"signal Web/{number}: SIGHUP sent to pid {pids[number - 1]}" for number in (1, 2)]
        assert (sent.returncode, sent.stdout.splitlines()) == (0, lines)
        wait_for_lines(cluster, "Web", "reloaded", 2)
        event = json.loads(cluster.run("events", "Web/2", "-o", "json").stdout)["events"][-1]
        assert (event["after"], event["reason"], event["pid"]) == (
            "signalled",
            f"SIGHUP sent by {find_user_name()}",
            pids[1],
        )

        cluster.run("stop", "Web/2")
        partly = cluster.run("signal", "1", "all")
        assert partly.returncode == 1
        assert set(partly.stdout.splitlines()) == {
            lines[0],
            "signal Web/2: SIGHUP not sent; it has no process (stopped)",
            f"signal Found/1: SIGHUP not sent; the cluster did not start the process on its port (pid {pids[2]})",
            "signal Job/1: SIGHUP not sent; no run is under way",
        }
        refused = cluster.run("signal", "HUP", "Web", "LoadBalancer")
        assert (refused.returncode, "built-in balancer" in refused.stderr) == (5, True), refused.stderr
        wait_for_lines(cluster, "Web/1", "reloaded", 2)

    cluster.run("run-now", "Job", "--no-wait")
    wait_until(lambda: cluster.member("Job/1")["pid"], what="the run")
    assert cluster.run("signal", "TERM", "Job").returncode == 0
    wait_until(lambda: "killed by SIGTERM" in cluster.run("events", "Job").stdout, what="the run's end")
    assert cluster.member("Web/1")["pid"] == pids[0]


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[list[HostCluster]]:
    made = make_hosts(tmp_path, agents=WEB)
    yield made
    for host in made:
        host.clean_up()


def test__several_hosts__an_older_one_obeys__silent_and_lost_ones_are_named(
    tmp_path: Path, hosts: list[HostCluster]
) -> None:
    first, second, old = hosts
    old.prefix = build_release_prefix(unpack_release("0.5.0", tmp_path / "released"))
    start_hosts(hosts)
    wait_for_lines(first, "Web", "ready", 6)
    pid = first.members()["Web/2@a2"]["pid"]
    sent = first.run("signal", "SIGHUP", "Web/2@a2")
    assert (sent.returncode, sent.stdout) == (0, f"signal Web/2@a2: SIGHUP sent to pid {pid}\n")
    wait_for_lines(first, "Web/2@a2", "reloaded", 1)
    assert f"SIGHUP sent by {find_user_name()} on a1" in first.run("events", "Web/2@a2").stdout

    everywhere = first.run("signal", "HUP", "Web/1")
    assert (everywhere.returncode, everywhere.stdout.count("sent to pid")) == (0, 3)
    wait_for_lines(first, "Web", "reloaded", 4)

    second.signal_everything(signal.SIGSTOP)
    silent = first.run("signal", "HUP", "Web/1@a1", "Web/2")
    assert (silent.returncode, "Web/2@a2: SIGHUP not sent; it is on a2, which" in silent.stdout) == (1, True)
    second.cut_power()
    wait_until(lambda: first.states()["a2"] == "lost", PATIENCE_S, "the loss")
    lost = first.run("signal", "HUP", "Web@a2")
    assert (lost.returncode, "is lost" in lost.stderr, "nothing was done" in lost.stderr) == (1, True, True)
