"""Real processes that differ from each other, need a stop command, or hide their children."""

from __future__ import annotations

import os
import resource
import shutil
from pathlib import Path

import psutil
import pytest
from testbed.cluster import Cluster, is_alive
from testbed.waiting import wait_until


def write_script(cluster: Cluster, name: str, text: str) -> None:
    (cluster.directory / name).write_text(f"#!/bin/sh\n{text}\n")
    (cluster.directory / name).chmod(0o755)


def read_line(file: Path) -> str:
    return wait_until(lambda: file.exists() and file.read_text().strip(), what=file.name)


def test__values_of_members__reach_program_check_and_stop_command(cluster: Cluster) -> None:
    write_script(cluster, "app", 'echo "$1|$QUEUE" > "started-$1"; exec sleep 600')
    write_script(cluster, "halt", 'echo "$1|$2|$QUEUE|$SECRET" > halted; kill -INT "$MAINPID"')
    (cluster.directory / "secret.env").touch(0o600)
    (cluster.directory / "secret.env").write_text("SECRET=correct-horse")
    cluster.write("""
      - agentType: App
        executablePath: ./app
        commandLineArguments: "{MemberNumber}"
        environmentVariables: {QUEUE: "q-{MemberValue}"}
        envFile: secret.env
        workingDirectory: .
        processCount: 2
        memberValues: [07, "it's {Port}", spare]
        probe: exec
        probeCommand: grep -qF "{MemberValue}" started-{MemberNumber}
        stopCommand: ./halt {Pid} {MemberValue}
    """)
    cluster.launch()
    assert [read_line(cluster.directory / f"started-{each}") for each in (1, 2)] == ["1|q-07", "2|q-it's {Port}"]
    refused = cluster.run("scale", "App", "4")
    assert (refused.returncode, "memberValues" in refused.stderr) == (2, True)
    pid = cluster.member("App/2")["pid"]
    assert cluster.run("stop", "App/2").returncode == 0
    assert read_line(cluster.directory / "halted") == f"{pid}|it's {{Port}}|q-it's {{Port}}|correct-horse"
    assert "SIGINT" in cluster.member("App/2")["reason"]


@pytest.mark.long
def test__down_with_members__without_a_cluster__stops_each_in_its_way(cluster: Cluster) -> None:
    write_script(cluster, "halt", 'echo "$1 $2 $WORD" > halted; kill "$MAINPID"')
    task = "until test -e halted; do sleep 0.1; done; sleep 1; touch task"
    write_script(cluster, "pool", f"({task}) & trap 'wait; exit' TERM; echo $$ > pool-pid; wait")
    (cluster.directory / "secret.env").touch(0o600)
    (cluster.directory / "secret.env").write_text("WORD=correct-horse")
    common = "executablePath: sleep, commandLineArguments: '600', probe: none, workingDirectory: ."
    cluster.write(f"""
      - {{agentType: App, {common}, envFile: secret.env, stopCommand: "./halt {{Port}} {{MemberNumber}}"}}
      - {{agentType: Broken, {common}, stopCommand: "false"}}
      - {{agentType: Pool, executablePath: ./pool, probe: none, workingDirectory: ., stopSignalTarget: main}}
    """)
    cluster.launch()
    port = cluster.member("App/1")["port"]
    read_line(cluster.directory / "pool-pid")
    cluster.stop()
    assert (cluster.directory / "run" / cluster.name / "stops.json").stat().st_mode & 0o077 == 0
    assert cluster.run_process("down", "--members", "--timeout", "20").returncode == 0
    assert read_line(cluster.directory / "halted") == f"{port} 1 correct-horse"
    assert (cluster.directory / "task").exists()


@pytest.mark.long
@pytest.mark.parametrize("is_cluster_running", [True, False])
@pytest.mark.before_release
def test__stop_for_good__ends_hidden_children_of_all_incarnations_and_of_jobs(
    cluster: Cluster, *, is_cluster_running: bool
) -> None:
    # `cat` ends when the child has its session.
    write_script(cluster, "child", "echo $$; exec sleep 600 > /dev/null")
    hide = "env -i setsid --fork ./child | cat >> children"
    if os.geteuid() == 0 and shutil.which("su"):
        # It resets the limits, and makes a session.
        hide += "; su -c 'setsid --fork ./child | cat' >> children"
    write_script(cluster, "app", f"{hide}; touch started-$$; exec sleep 600")
    write_script(cluster, "job", hide)
    cluster.write("""
      - {agentType: App, executablePath: ./app, workingDirectory: ., probe: exec, probeCommand: "true"}
      - {agentType: Job, executablePath: ./job, workingDirectory: ., schedule: manual}
    """)
    cluster.launch(wait_for=None)
    wait_until(cluster.status_or_none, what="the cluster")
    for _ in range(2):
        pid = cluster.wait_for_member("App/1", "serving")["pid"]
        wait_until((cluster.directory / f"started-{pid}").exists, what="its children")
        assert cluster.run("restart", "App").returncode == 0
    wait_until((cluster.directory / f"started-{cluster.member('App/1')['pid']}").exists, what="its children")
    assert cluster.run("run-now", "Job").returncode == 0
    children = [psutil.Process(int(pid)) for pid in (cluster.directory / "children").read_text().split()]
    try:
        if not is_cluster_running:
            cluster.stop()
        assert all(map(is_alive, children))
        assert cluster.run_process("down", "--members").returncode == 0
        assert [each for each in children if is_alive(each)] == []
    finally:
        for each in filter(is_alive, children):
            each.kill()


@pytest.mark.long
def test__down_with_members__without_a_cluster__finds_a_member_without_environment(cluster: Cluster) -> None:
    cluster.write("- {agentType: App, executablePath: env, commandLineArguments: -i sleep 60, probe: none}")
    cluster.launch()
    member = psutil.Process(cluster.member("App/1")["pid"])
    wait_until(lambda: member.name() == "sleep", what="its environment to be gone")
    cluster.stop()
    assert f"App/1 (pid {member.pid})" in cluster.output.splitlines()[-1]
    assert cluster.run_process("down", "--members").returncode == 0
    assert not is_alive(member)


@pytest.mark.long
@pytest.mark.skipif(resource.getrlimit(resource.RLIMIT_CORE)[1] == 0, reason="this machine allows no core dumps")
def test__members__keep_the_hard_limit_for_core_dumps(cluster: Cluster) -> None:
    cluster.write("- {agentType: App, executablePath: sleep, commandLineArguments: '60', probe: none}")
    cluster.launch()
    limits = resource.prlimit(cluster.member("App/1")["pid"], resource.RLIMIT_CORE)
    assert limits == (0, resource.getrlimit(resource.RLIMIT_CORE)[1])
