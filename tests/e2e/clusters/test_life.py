"""Members and actors end, stop serving, or get a signal: the cluster reacts."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import psutil
import pytest
from support.discovery import Discovery, discovery
from testbed.cluster import Cluster
from testbed.ports import free_port
from testbed.processes import is_alive
from testbed.waiting import wait_until


def pids(cluster: Cluster) -> dict[str, int]:
    """Return the pids of the members; none while the cluster does not answer."""
    return {member["member"]: member["pid"] for member in (cluster.status_or_none() or {"members": []})["members"]}


def test__killed_worker__is_replaced_and_omitted_meanwhile(shared: Cluster) -> None:
    with discovery(shared.balancer_port) as client:
        victim = shared.member("Worker/1")
        wait_until(lambda: len(client.all()) == 2, what="both locations")
        os.kill(victim["pid"], signal.SIGKILL)
        wait_until(lambda: victim["port"] not in client.all(), timeout_s=2, what="the dead worker to be left out")
        # From here on, the answers may name it again only when its replacement serves.
        wait_until(lambda: victim["port"] in client.all(), what="the replacement to be handed out")
    replacement = shared.member("Worker/1")
    assert replacement["state"] == "serving"
    assert replacement["pid"] != victim["pid"]
    assert replacement["restarts"] == victim["restarts"] + 1
    assert "Worker/1     starting     killed by SIGKILL" in shared.output


def test__worker_that_turns_not_serving__is_restarted(shared: Cluster) -> None:
    victim = shared.member("Worker/2")
    os.kill(victim["pid"], signal.SIGUSR1)
    shared.wait_for_output("NOT_SERVING; unhealthy; exited with code 0")
    replaced = wait_until(
        lambda: (member := shared.member("Worker/2"))["state"] == "serving" and member, what="the replacement"
    )
    assert replaced["pid"] != victim["pid"]


@pytest.mark.long
def test__hung_worker__is_omitted_and_replaced(cluster: Cluster) -> None:
    cluster.configure(
        cluster_extra="  heartBeatIntervalSeconds: 0.5\n  memberResponseTimeOutSeconds: 0.5\n"
        "  memberMaxShutdownTimeSeconds: 0.5\n"
    )
    cluster.launch()
    victim = cluster.member("Worker/1")
    os.kill(victim["pid"], signal.SIGSTOP)
    cluster.wait_for_output("killed by SIGKILL")
    wait_until(lambda: cluster.member("Worker/1")["state"] == "serving", what="the replacement")


def check_replacement(cluster: Cluster, client: Discovery) -> None:
    """Check that a cluster which has recovered still replaces a member, and offers the new process."""
    former = cluster.member("Worker/2")["pid"]
    assert cluster.run("restart", "Worker/2").returncode == 0
    assert cluster.member("Worker/2")["pid"] != former
    wait_until(lambda: client.all_or_nothing() == sorted(cluster.worker_ports), what="both locations")


@pytest.mark.parametrize("actor", ["agent/Worker", "prober", "balancer", "root"])
def test__killed_actor__is_replaced_without_effect_on_members(shared: Cluster, actor: str) -> None:
    before, everything = pids(shared), sorted(shared.worker_ports)
    with discovery(shared.balancer_port) as client:
        wait_until(lambda: client.all_or_nothing() == everything, what="both locations")
        os.kill(victim := shared.actor_pid(actor), signal.SIGKILL)
        if actor in {"balancer", "root"}:
            wait_until(lambda: client.all_or_nothing() == [], what="the balancer to be gone")
            assert wait_until(client.all_or_nothing, what="an answer") == everything
        else:
            # Check all answers until long after the successor has reported its state.
            wait_until(lambda: client.all() != everything or shared.actor_is_replaced(actor, victim), what="it")
            assert [client.all() for _ in range(200)] == [everything] * 200
        wait_until(lambda: shared.actor_is_replaced(actor, victim) and pids(shared) == before, what="the same members")
        check_replacement(shared, client)


def test__killed_actor_system__is_replaced_without_effect_on_members(shared: Cluster) -> None:
    before = pids(shared)
    os.kill(int((shared.directory / "run" / "test" / "admin.pid").read_text().split()[0]), signal.SIGKILL)
    shared.wait_for_output("the actor system ended unexpectedly")
    wait_until(lambda: pids(shared) == before, what="the same members in the new tree")
    with discovery(shared.balancer_port) as client:
        check_replacement(shared, client)


def test__killed_launcher__actors_run_on_and_the_next_launcher_takes_over(running: Cluster) -> None:
    assert running.launcher is not None
    left = running.processes()
    before = pids(running)
    running.launcher.kill()
    running.launcher.wait()
    assert pids(running) == before
    assert "its launcher was killed; everything keeps running" in running.run("status").stdout
    running.launch()
    assert "adopting the members of a launcher that was killed" in running.output
    assert pids(running) == before
    with discovery(running.balancer_port) as client:
        check_replacement(running, client)
    assert running.stop() == 0
    wait_until(lambda: not any(map(is_alive, left)), what="all processes to end")


def test__stop__leaves_no_process_and_no_port(running: Cluster) -> None:
    processes = running.processes()
    assert len(processes) > 6
    assert running.stop(signal.SIGINT, timeout_s=5) == 0
    assert not [process for process in processes if is_alive(process)]
    listening = {each.laddr.port for each in psutil.net_connections("tcp") if each.status == psutil.CONN_LISTEN}
    assert not listening & {*running.worker_ports, running.balancer_port}
    assert running.run("status").returncode == 4


def test__second_launch__is_refused_and_changes_nothing(shared: Cluster) -> None:
    before = shared.status()["members"]
    again = shared.run("cluster", "-c", str(shared.directory))
    assert again.returncode == 5
    assert "is running already (launcher pid " in again.stderr
    assert [member["pid"] for member in shared.status()["members"]] == [member["pid"] for member in before]


@pytest.mark.long
def test__load_balancer_alone__balances_services_of_another_cluster(shared: Cluster, tmp_path: Path) -> None:
    before = pids(shared)
    alone = Cluster(
        directory=tmp_path / "alone",
        worker_ports=shared.worker_ports,
        balancer_port=free_port(),
        name="alone",
    )
    alone.directory.mkdir()
    alone.configure_balancer()
    try:
        alone.launch("load-balancer", wait_for="handed out to clients")
        with discovery(alone.balancer_port) as client:
            wait_until(lambda: client.all() == sorted(shared.worker_ports), what="both locations")
            assert client.top() != client.top()
        assert alone.stop() == 0
    finally:
        alone.clean_up()
    assert pids(shared) == before
