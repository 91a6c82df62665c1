"""The guardian: how it ends, a second signal, and the state after a lost tree."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest
from testbed.waiting import wait_until
from unit.daemon.launcher.small_launcher import DEADLINE_S, launched

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.restart import Intensity
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, RestartSpec, ShutdownAction, StopSpec


def small(script: str, **changes: object) -> ClusterSpec:
    """Return a cluster of one agent, whose members run a shell script."""
    agent = AgentSpec(
        agent_type="Worker",
        executable="/bin/sh",
        arguments=f"-c '{script}'",
        probe=ProbeSpec(kind=ProbeKind.NONE),
        shutdown_action=ShutdownAction.KILL,
    )
    return ClusterSpec(name="small", agents=(replace(agent, **changes),))  # type: ignore[arg-type]  # a test's own


def test__essential_agent_gives_up__the_launcher_fails(tmp_path: Path) -> None:
    spec = small("exit 3", essential=True, restart=RestartSpec(intensity=Intensity(limit=0, period_s=60.0)))
    with launched(tmp_path, spec) as launcher:
        assert launcher.process.wait(DEADLINE_S) == 1
        assert launcher.printed.endswith("stopped\n")


def test__second_signal__ends_members_at_once(tmp_path: Path) -> None:
    stubborn = small('trap "" TERM; while :; do sleep 1; done', stop=StopSpec(deadline_s=3600.0))
    with launched(tmp_path, stubborn) as launcher:
        launcher.expect("all 1 members serve")
        launcher.send(signal.SIGTERM)
        launcher.expect("SIGTERM: stopping")
        launcher.send(signal.SIGTERM)
        assert launcher.process.wait(DEADLINE_S) == 0
        assert "did not stop in time" not in launcher.printed


def test__lost_tree__starts_again_from_the_latest_configuration(tmp_path: Path) -> None:
    one, two = small("exec sleep 1000"), small("exec sleep 1000", process_count=2)
    with launched(tmp_path, one, then=two) as launcher:
        launcher.expect("all 1 members serve")
        launcher.send(signal.SIGHUP)
        launcher.expect("added to the configuration")
        launcher.actor("root").kill()
        launcher.expect("the root actor ended unexpectedly: starting the tree again")
        (second,) = re.findall(r"Worker/2 +serving .* pid ([0-9]+)", launcher.printed)
        os.kill(int(second), signal.SIGKILL)
        launcher.expect("Worker/2     serving", times=2)


@pytest.mark.long
def test__tree_is_lost_while_an_agent_is_removed__its_members_still_end(tmp_path: Path) -> None:
    stubborn = small('trap "" TERM; exec sleep 1000', stop=StopSpec(deadline_s=2.0))
    kept = small("exec sleep 1000", agent_type="Kept")
    with launched(tmp_path, replace(kept, agents=(*kept.agents, *stubborn.agents)), then=kept) as launcher:
        launcher.expect("all 2 members serve")
        (pid,) = re.findall(r"Worker/1 +serving .* pid ([0-9]+)", launcher.printed)
        launcher.send(signal.SIGHUP)
        launcher.expect("no longer configured")
        launcher.actor("root").kill()
        wait_until(lambda: read_start_ticks(int(pid)) is None, DEADLINE_S, "the member of the removed agent to end")


def test__refused_configuration__removes_no_member__also_when_the_tree_is_lost_or_stops(tmp_path: Path) -> None:
    left = small("exec sleep 1000", shutdown_action=ShutdownAction.NONE)
    kept = small("exec sleep 1000", agent_type="Kept")
    refused = replace(kept, cookie_file="/cookie")
    with launched(tmp_path, replace(kept, agents=(*kept.agents, *left.agents)), then=refused) as launcher:
        launcher.expect("all 2 members serve")
        (first,) = re.findall(r"Worker/1 +serving .* pid ([0-9]+)", launcher.printed)
        launcher.send(signal.SIGHUP)
        launcher.expect("refused      cookieFile cannot change while the cluster runs")
        launcher.actor("root").kill()
        launcher.expect("the root actor ended unexpectedly: starting the tree again")
        os.kill(int(first), signal.SIGKILL)
        launcher.expect("Worker/1     serving", times=2)
        launcher.send(signal.SIGTERM)
        assert launcher.process.wait(DEADLINE_S) == 0
        second = int(re.findall(r"Worker/1 +serving .* pid ([0-9]+)", launcher.printed)[-1])
        assert read_start_ticks(second) is not None, "it must be left running"
        os.kill(second, signal.SIGKILL)


def test__files_of_an_earlier_boot__do_not_harm_a_process_with_the_same_pid(tmp_path: Path) -> None:
    folder = tmp_path / "run" / "small"
    folder.mkdir(parents=True, mode=0o700)
    with subprocess.Popen(["/bin/sleep", "1000"]) as stranger:
        (folder / "admin.pid").write_text(f"{stranger.pid} {read_start_ticks(stranger.pid)}")
        (folder / "system.json").write_bytes(bytes(200))
        with launched(tmp_path, small("exec sleep 1000")) as launcher:
            launcher.expect("all 1 members serve")
            assert "adopting the members" not in launcher.printed
            assert stranger.poll() is None
        stranger.kill()


def test__service_manager__gets_messages_from_the_launcher_only(tmp_path: Path) -> None:
    address = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(address)
        manager.settimeout(DEADLINE_S)
        spec = small("echo manager: $NOTIFY_SOCKET; exec sleep 1000")
        with launched(tmp_path, spec, environment={"NOTIFY_SOCKET": address}) as launcher:
            wait_until(lambda: manager.recv(4096) == b"READY=1\nSTATUS=1/1 members serving", DEADLINE_S, "the start")
            output = tmp_path / "log" / "small" / "Worker-1.log"
            assert wait_until(output.read_text, DEADLINE_S, "the member's word") == "manager:\n"
            launcher.send(signal.SIGTERM)
            wait_until(lambda: manager.recv(4096) == b"STOPPING=1\nSTATUS=SIGTERM: stopping", DEADLINE_S, "the end")
