"""The cluster takes over servers on members' ports, and the members of a killed launcher."""

from __future__ import annotations

import socket
from pathlib import Path

import psutil
import pytest
from support.workers import run_worker
from testbed.cluster import Cluster
from testbed.waiting import wait_until


def test__server_already_serving__is_taken_over_and_never_ended(cluster: Cluster) -> None:
    port = cluster.worker_ports[0]
    with run_worker(port=port) as worker:
        cluster.launch()
        member = cluster.member("Worker/1")
        assert member["pid"] == worker.process.pid
        assert "it serves, and is adopted" in member["reason"]
        assert cluster.member("Worker/2")["pid"] != worker.process.pid
        assert cluster.stop() == 0
        assert worker.process.poll() is None
        assert "its process is not this cluster's and keeps running" in cluster.output


def test__server_taken_over__after_its_end_a_member_replaces_it(cluster: Cluster) -> None:
    port = cluster.worker_ports[0]
    with run_worker(port=port) as worker:
        cluster.launch()
        worker.process.kill()
        cluster.wait_for_output("the adopted process ended; restarted")
    member = cluster.wait_for_member("Worker/1", "serving")
    assert member["port"] == port
    assert psutil.Process(member["pid"]).ppid() == cluster.actor_pid("agent/Worker")


@pytest.mark.long
def test__port_of_another_program__names_it_and_retries(cluster: Cluster) -> None:
    port = cluster.worker_ports[0]
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", port))
        holder.listen()
        cluster.configure(cluster_extra="  memberResponseTimeOutSeconds: 0.3")
        cluster.launch(wait_for="Worker/1     backing off")
        named = f"port {port} is taken by pid {psutil.Process().pid} ("
        assert any(named in line for line in cluster.told("Worker/1"))
    cluster.wait_for_member("Worker/1", "serving")


def test__surviving_member_without_a_state_file__is_adopted(cluster: Cluster, tmp_path: Path) -> None:
    cluster.configure(shutdown_action="None")
    cluster.launch()
    before = cluster.member("Worker/1")["pid"]
    assert cluster.stop() == 0
    for file in tmp_path.glob("run/*/agents/*.json"):
        file.write_bytes(b'{"version":3,"boot":"another"}\n{"member": torn')
    cluster.launch()
    assert cluster.member("Worker/1")["pid"] == before
    # It belongs to this cluster again, which may therefore end it.
    assert cluster.run("restart", "Worker/1").returncode == 0
    wait_until(lambda: cluster.member("Worker/1")["pid"] not in {None, before}, what="the restart")


def test__launcher_is_killed__manual_commands_hold_until_an_orderly_stop(cluster: Cluster) -> None:
    cluster.write("""
  - agentType: Job
    executablePath: /bin/sleep
    commandLineArguments: "2004"
    processCount: 3
    probe: none
    clusterShutdownAction: Kill
""")
    cluster.launch()

    def states() -> dict[str, str]:
        return {each["member"]: each["state"] for each in cluster.status()["members"]}

    for command in (("stop", "Job/1"), ("drain", "Job/2"), ("scale", "Job", "4")):
        assert cluster.run(*command).returncode == 0
    wished = {"Job/1": "stopped", "Job/2": "drained", "Job/3": "serving", "Job/4": "serving"}
    assert states() == wished
    assert cluster.launcher is not None
    cluster.launcher.kill()
    cluster.launcher.wait(10)
    cluster.launch(wait_for="adopting the members of a launcher that was killed")
    wait_until(lambda: cluster.status_or_none() and states() == wished, what="everything to be as before")
    assert cluster.stop() == 0
    cluster.launch()
    assert states() == {"Job/1": "serving", "Job/2": "serving", "Job/3": "serving"}
