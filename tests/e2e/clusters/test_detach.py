"""`--detach`: clusters in the background."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from support.directories import take_away
from testbed.cluster import Cluster
from testbed.waiting import wait_until

from quaestor_actors.cli.commands.detach import MAX_LOG_BYTES, PROGRESS_DELAY_S

TIMEOUT_S = 60.0


@pytest.fixture
def detached(cluster: Cluster) -> Iterator[Cluster]:
    """Yield a configured cluster, and end its processes after the test."""
    yield cluster
    for process in cluster.relatives():
        process.kill()


def detach(cluster: Cluster, verb: str = "cluster") -> tuple[int, str]:
    """Run the command to its end."""
    ended = cluster.run(verb, "--detach", "-c", str(cluster.directory))
    assert ended.stdout == ""
    return ended.returncode, ended.stderr


def log(cluster: Cluster, name: str = "test") -> str:
    return (Path(cluster.environment["QUAESTOR_LOG_DIR"]) / name / "launcher.log").read_text()


@pytest.mark.long
def test__detach__returns_when_all_serve_and_refuses_a_second_start(detached: Cluster) -> None:
    code, told = detach(detached)
    assert code == 0, told
    status = detached.status()
    assert [member["state"] for member in status["members"]] == ["serving", "serving"]
    launcher = psutil.Process(status["launcher_pid"])
    assert f"test runs in the background (pid {launcher.pid}): 2/2 members serving" in told
    assert launcher.terminal() is None
    assert os.getsid(launcher.pid) == launcher.pid
    assert "all 2 members serve" in log(detached)
    code, told = detach(detached)
    assert (code, f"running already (launcher pid {launcher.pid})" in told) == (5, True)
    assert "running already" not in log(detached)
    launcher.send_signal(signal.SIGTERM)
    wait_until(lambda: not launcher.is_running(), TIMEOUT_S, "the end")
    assert log(detached).rstrip().endswith("stopped")
    assert detached.relatives() == []


@pytest.mark.long
def test__long_log__is_rotated_while_the_launcher_runs(detached: Cluster) -> None:
    assert detach(detached)[0] == 0
    path = Path(detached.environment["QUAESTOR_LOG_DIR"]) / "test" / "launcher.log"
    with path.open("ab") as file:
        file.write(b"x" * MAX_LOG_BYTES + b"\n")
    os.kill(detached.member("Worker/1")["pid"], signal.SIGKILL)
    wait_until(lambda: "killed by SIGKILL" in log(detached), TIMEOUT_S, "the news")
    assert path.stat().st_size < 10_000
    former = path.with_name("launcher.log.1")
    assert "all 2 members serve" in former.read_text()
    assert former.stat().st_size > MAX_LOG_BYTES
    assert former.stat().st_mode & 0o777 == 0o600
    take_away(path.parent)
    os.kill(detached.member("Worker/2")["pid"], signal.SIGKILL)
    wait_until(lambda: path.exists() and "Worker/2" in path.read_text(), TIMEOUT_S, "a new log")


@pytest.mark.long
def test__failed_start__is_reported_by_the_command(detached: Cluster) -> None:
    with socket.create_server(("127.0.0.1", detached.balancer_port)):
        code, told = detach(detached)
    assert code == 5
    assert f"port {detached.balancer_port} is taken by pid {os.getpid()}" in told
    detached.configure(agent_extra="    processCuont: 1")
    code, told = detach(detached)
    assert (code, "processCuont: unknown key" in told) == (2, True)
    assert detached.relatives() == []


@pytest.mark.long
def test__detach__says_what_it_waits_for__and_returns_when_a_dependency_is_given_up(detached: Cluster) -> None:
    agents = """
      - {agentType: Db, executablePath: /bin/sleep, commandLineArguments: "5", probe: tcp, startupWaitSeconds: 600}
      - {agentType: Web, executablePath: /bin/sleep, commandLineArguments: "999", probe: none, dependsOn: {Db: serving}}
    """
    detached.write(agents, cluster_extra="memberMaxStartupRetries: 1")
    code, told = detach(detached)
    assert code == 0, told
    assert "waiting for Db/1" in told
    assert "0/2 members serving, 1 failed, 1 waiting for Db" in told


@pytest.mark.long
@pytest.mark.before_release
def test__detach__with_files_that_wait_for_apply__says_so_once(detached: Cluster) -> None:
    (probe := detached.directory / "probe.sh").write_text("true")
    agents = f"""
      - {{agentType: Web, executablePath: /bin/sleep, commandLineArguments: "1000", startupWaitSeconds: 60,
         probe: exec, probeCommand: sh {probe}, probeTimeoutSeconds: 30}}
    """
    detached.write(agents, cluster_extra="applyChanges: manual")
    assert "warning" not in detach(detached)[1]
    detached.write(agents.replace("Web", "Shop"), cluster_extra="applyChanges: manual")
    for start_s in (0, PROGRESS_DELAY_S + 2):
        assert detached.run("down", "--members").returncode == 0
        probe.write_text(f"sleep {start_s}")
        told = detach(detached)[1]
        assert told.count("warning: the files have changed, and no process gets that before `quaestor apply`") == 1
    assert told.index("warning:") < told.index("runs in the background")


@pytest.mark.long
def test__detach__with_unreadable_files__starts_the_configuration_in_force_and_watches_them(detached: Cluster) -> None:
    agents = '- {agentType: Web, executablePath: /bin/sleep, commandLineArguments: "1000", probe: none}'
    detached.write(agents)
    assert detach(detached)[0] == 0
    assert detached.run("down", "--members").returncode == 0
    detached.write("{{{")
    code, told = detach(detached)
    assert (code, "running test from its history" in told) == (0, True)
    assert "not valid YAML" in detached.status()["refused"][0]
    detached.write(agents.replace("Web", "Shop"))
    detached.wait_for_member("Shop/1", "serving")
    assert detached.status()["refused"] == []
