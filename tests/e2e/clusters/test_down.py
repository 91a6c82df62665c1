"""`quaestor down`: it ends clusters in any state, and members that an ended cluster has left."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import grpc
import pytest
from testbed.cluster import QUAESTOR, Cluster
from testbed.host_cluster import make_hosts
from testbed.ports import free_port
from testbed.processes import is_alive
from testbed.waiting import wait_until

from quaestor_actors.rpc import load_reporting_pb2, load_reporting_pb2_grpc

SHELL = """
  - agentType: {name}
    executablePath: /bin/sh
    commandLineArguments: "-c '{script}'"
    probe: none
"""
COUNTING = Path(__file__).parents[2] / "unit" / "worker" / "collecting_worker.py"
"""A worker that reports its running requests."""
SLEEPS = "exec sleep 100000"


def begin_down(cluster: Cluster, *options: str) -> subprocess.Popen[str]:
    """Start the command, which goes on beside the test."""
    command = [QUAESTOR, "down", *options]
    return subprocess.Popen(command, env=cluster.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def pids(cluster: Cluster) -> dict[str, int]:
    return {each["member"]: each["pid"] for each in cluster.status()["members"]}


def launch_stubborn(cluster: Cluster, at_term: str) -> None:
    """Launch a member that does this at SIGTERM, and goes on."""
    script = f'trap \\"{at_term}\\" TERM; echo set; while :; do sleep 0.05; done'
    cluster.write(SHELL.format(name="Slow", script=script) + "    clusterShutdownAction: Kill\n")
    cluster.launch()
    log = cluster.directory / "log" / "test" / "Slow-1.log"
    wait_until(lambda: "set" in log.read_text(), what="the trap to be set")


def moments(cluster: Cluster, *texts: str) -> list[int]:
    """Return where each text stands in the launcher's output."""
    return [cluster.output.index(text) for text in texts]


@pytest.mark.long
def test__members__end_in_the_order_of_dependencies_after_their_requests(cluster: Cluster) -> None:
    port, words = free_port(), SimpleQueue[bytes | None]()
    cluster.write(f"""
  - agentType: Data
    executablePath: /bin/sleep
    commandLineArguments: "100000"
    probe: none
  - agentType: Pool
    executablePath: {sys.executable}
    commandLineArguments: "{COUNTING} {{Port}} 10 sync"
    ports: [{port}]
    serviceNames: [Worker]
    dependsOn: [Data]
    drainSeconds: 60
""")
    cluster.launch()
    with grpc.insecure_channel(f"localhost:{port}") as channel:
        request = channel.stream_unary("/Test/Collect").future(iter(words.get, None), wait_for_ready=True)
        words.put(b"all")
        load = load_reporting_pb2_grpc.LoadReportingGrpcStub(channel)
        asks = load_reporting_pb2.LoadReportRequest(service_name="Worker")
        wait_until(lambda: load.ReportLoad(asks).server_stats.current_requests == 1, what="the request to count")
        command = begin_down(cluster, "--members")
        cluster.wait_for_output("Pool/1       draining")
        words.put(b"done")
        words.put(None)
        assert request.result(60) == b"all done"
    assert command.communicate(timeout=60)[0] == "down test: stopped\n"
    assert (command.returncode, cluster.wait_for_end(), cluster.relatives()) == (0, 0, [])
    order = moments(cluster, "Pool/1       stopped", "Data/1       stopping", "Data/1       stopped")
    assert order == sorted(order)


@pytest.mark.long
def test__second_command__and_a_signal__do_not_hurry_the_members(cluster: Cluster) -> None:
    go, done = cluster.directory / "go", cluster.directory / "done"
    finish = f"until [ -e {go} ]; do sleep 0.05; done; touch {done}; exit 0"
    launch_stubborn(cluster, finish)
    for _ in range(2):
        late = cluster.run("down", "--timeout", "0.5")
        assert (late.returncode, late.stdout) == (124, "")
        assert "waiting for Slow/1" in late.stderr
        assert "test continues to stop, and `quaestor down` waits for it again" in late.stderr
    assert cluster.launcher is not None
    cluster.launcher.terminate()
    cluster.wait_for_output("SIGTERM: stopping already; the next signal kills members at once")
    go.touch()
    assert (cluster.wait_for_end(), done.exists()) == (0, True)


@pytest.mark.long
def test__force__ends_members_at_once__also_after_an_orderly_command(cluster: Cluster) -> None:
    launch_stubborn(cluster, "")
    assert cluster.run("down", "--timeout", "0").returncode == 124
    ended = cluster.run("down", "--force")
    assert (ended.returncode, ended.stdout) == (0, "down test: stopped\n")
    assert (cluster.wait_for_end(), cluster.relatives()) == (0, [])


@pytest.mark.long
def test__members_of_an_ended_cluster__end_as_their_agents_say__and_the_next_one_begins_afresh(
    cluster: Cluster,
) -> None:
    said = cluster.directory / "said"
    data = (
        f'trap \\"echo data >> {said}; exit 0\\" USR2; trap \\"\\" TERM; setsid sleep 7 & while :; do sleep 0.05; done'
    )
    user = f'trap \\"echo user >> {said}; exit 0\\" TERM; echo set >> {said}; while :; do sleep 0.05; done'
    cluster.write(
        SHELL.format(name="Data", script=data)
        + "    stopSignal: SIGUSR2\n"
        + SHELL.format(name="User", script=user)
        + "    dependsOn: [Data]\n"
    )
    cluster.launch()
    wait_until(said.exists, what="the traps to be set")
    before = pids(cluster)
    plain = cluster.run("down")
    assert (plain.returncode, plain.stdout) == (0, "down test: stopped\n")
    assert f"2 members keep running: Data/1 (pid {before['Data/1']}), User/1 (pid {before['User/1']})" in plain.stderr
    ended = cluster.run("down", "--members")
    assert (ended.returncode, ended.stdout) == (0, "down Data/1: stopped\ndown User/1: stopped\n")
    assert said.read_text() == "set\nuser\ndata\n"
    assert cluster.relatives() == [], "also what they had started"
    nothing = cluster.run("down", "--members")
    assert (nothing.returncode, "no cluster is running here" in nothing.stderr) == (4, True)
    cluster.launch()
    after = cluster.status()["members"]
    assert [(each["state"], each["restarts"], each["reason"]) for each in after] == [
        ("serving", 0, "cluster start")
    ] * 2
    assert cluster.run("down", "--members", "--force").returncode == 0


@pytest.mark.long
def test__killed_launcher__killed_tree(cluster: Cluster) -> None:
    """Its actors go on without the launcher; without them only members are left, also those that end with a cluster."""
    agents = SHELL.format(name="Kept", script=SLEEPS) + SHELL.format(name="Ending", script=SLEEPS)
    cluster.write(f"{agents}    clusterShutdownAction: Kill\n")
    for is_whole_tree in (False, True):
        cluster.launch()
        assert "adopting the members" not in cluster.output
        if not is_whole_tree:
            # This holds until the end of the cluster, so not in the next one.
            assert cluster.run("scale", "Kept", "2").returncode == 0
        before, system = pids(cluster), cluster.actor_pid("root")
        assert cluster.launcher is not None
        cluster.launcher.kill()
        cluster.launcher.wait(10)
        if is_whole_tree:
            admin = int((cluster.directory / "run" / "test" / "admin.pid").read_text().split()[0])
            subprocess.run(["kill", "-9", str(admin)], check=True)
            wait_until(lambda system=system: not Path(f"/proc/{system}").exists(), what="the actors to end")
            assert cluster.run("down").returncode == 4
            named = f"2 members keep running: Ending/1 (pid {before['Ending/1']}), Kept/1 (pid {before['Kept/1']})"
            assert named in cluster.run("status").stderr
        else:
            ended = cluster.run("down")
            assert (ended.returncode, ended.stdout) == (0, "down test: stopped\n")
            assert f"2 members keep running: Kept/1 (pid {before['Kept/1']}), Kept/2 " in ended.stderr
        assert cluster.run("down", "--members").returncode == 0
        assert cluster.relatives() == []


@pytest.mark.long
@pytest.mark.before_release
def test__another_cluster_runs__status_names_left_members__and_down_wants_a_name(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.write(SHELL.format(name="Left", script=SLEEPS))
    cluster.launch()
    left = pids(cluster)["Left/1"]
    assert cluster.stop() == 0
    (tmp_path / "other").mkdir()
    other = Cluster(tmp_path / "other", worker_ports=(), balancer_port=0, name="other")
    other.environment_extra = {name: cluster.environment[name] for name in ("QUAESTOR_RUNTIME_DIR", "QUAESTOR_LOG_DIR")}
    other.write(SHELL.format(name="Mine", script=SLEEPS))
    other.launch()
    try:
        shown = cluster.run("status").stdout
        assert f"cluster test has stopped: 1 member keeps running: Left/1 (pid {left});" in shown
        assert "`quaestor down --members --cluster test` stops it" in shown
        assert other.status()["without_cluster"] == [{"cluster": "test", "member": "Left/1", "pid": left}]
        cluster.launch()
        unnamed = cluster.run("down", "--members")
        assert (unnamed.returncode, "several clusters run here: other, test" in unnamed.stderr) == (1, True)
        assert cluster.run("down", "--members", "--cluster", "test").returncode == 0
        assert other.status()["without_cluster"] == []
    finally:
        assert cluster.run("down", "--members", "--cluster", "other").returncode == 0


@pytest.mark.long
def test__root_or_launcher_that_stands_still__ends_nevertheless(cluster: Cluster) -> None:
    cluster.write(SHELL.format(name="Kept", script=SLEEPS))
    for actor, options in (("root", ("--members", "--force")), ("", ("--members",))):
        cluster.launch()
        assert cluster.launcher is not None
        pid = cluster.actor_pid(actor) if actor else cluster.launcher.pid
        subprocess.run(["kill", "-STOP", str(pid)], check=True)
        assert cluster.run("down", *options).returncode == 0
        assert (cluster.wait_for_end(), cluster.relatives()) == (0, [])


@pytest.mark.long
def test__one_of_several_hosts__ends_alone_and_says_so(tmp_path: Path) -> None:
    hosts = make_hosts(tmp_path)[:2]
    try:
        for host in hosts:
            host.launch()
        wait_until(lambda: hosts[0].states().get(hosts[1].host) == "joined", 60, "the other host")
        ended = hosts[0].run("down")
        assert (ended.returncode, ended.stdout) == (0, "down many: stopped\n"), ended.stderr
        assert (
            f"only {hosts[0].host} has stopped; {hosts[1].host} keeps running until `quaestor down` there"
            in ended.stderr
        )
        assert hosts[1].launcher is not None
        assert hosts[1].launcher.poll() is None
    finally:
        for host in hosts:
            host.clean_up()


def findings(cluster: Cluster) -> Any:
    return json.loads(cluster.run("doctor", "-o", "json", "-c", str(cluster.directory)).stdout)["findings"]


@pytest.mark.long
@pytest.mark.before_release
def test__balancer_alone__is_ended_like_a_cluster(cluster: Cluster) -> None:
    cluster.launch("load-balancer", wait_for="balancer")
    name = f"loadbalancer-{cluster.balancer_port}"
    wait_until(lambda: cluster.run("status").returncode == 0, what="the balancer to answer")
    cluster.configure()
    (found,) = (each for each in findings(cluster) if each["check"] == "ports")
    assert f"`quaestor down --cluster {name}`" in found["remedy"]
    ended = cluster.run("down", "--cluster", name)
    assert (ended.returncode, ended.stdout) == (0, f"down {name}: stopped\n")
    assert cluster.wait_for_end() == 0
    assert not any(map(is_alive, cluster.relatives()))
