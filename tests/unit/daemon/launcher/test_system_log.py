"""The actors' log stays short, and is complete although a user removes the file."""

from __future__ import annotations

import os
import signal
import subprocess
from pathlib import Path

from testbed.waiting import wait_until
from unit.daemon.launcher.small_launcher import DEADLINE_S, launched

from quaestor_actors.adapters.members import processes
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, ShutdownAction
from quaestor_actors.daemon.launcher.tree.system_log import MAX_SYSTEM_LOG_BYTES, SystemLog

AGENT = AgentSpec(
    agent_type="Worker",
    executable="/bin/sleep",
    arguments="1000",
    probe=ProbeSpec(kind=ProbeKind.NONE),
    shutdown_action=ShutdownAction.KILL,
)
SMALL = ClusterSpec(name="small", agents=(AGENT,))


def test__log_that_is_removed__is_written_again(tmp_path: Path) -> None:
    log = tmp_path / "log" / "small" / "system.log"
    with launched(tmp_path, SMALL) as launcher:
        launcher.expect("all 1 members serve")
        wait_until(log.read_text, what="the first line")
        log.unlink()
        launcher.expect(f"{log} was removed or renamed")
        launcher.send(signal.SIGTERM)
        assert launcher.process.wait(DEADLINE_S) == 0


def test__log_that_is_too_long__is_rotated(tmp_path: Path) -> None:
    log = tmp_path / "system.log"
    descriptor = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    command = ["sh", "-c", f"head -c {MAX_SYSTEM_LOG_BYTES} /dev/zero; echo; read line; echo new"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=descriptor) as actor:
        watched = processes.watch_pid(actor.pid)
        assert watched is not None
        wait_until(lambda: log.stat().st_size > MAX_SYSTEM_LOG_BYTES, what="a long log")
        messages: list[str] = []
        SystemLog(log, watched.process, messages.append).maintain()
        actor.communicate(b"\n")
    processes.forget(watched)
    os.close(descriptor)
    assert (log.read_text(), messages) == ("new\n", [])
    assert log.with_name("system.log.1").stat().st_size == MAX_SYSTEM_LOG_BYTES + 1
