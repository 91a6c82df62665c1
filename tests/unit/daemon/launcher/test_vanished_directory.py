"""A runtime folder that vanishes while its cluster runs: the launcher restores it, and a second launcher is refused."""

from __future__ import annotations

import os
import shutil
import signal
from collections.abc import Callable, Sequence
from pathlib import Path

import psutil
import pytest
from support.directories import take_away
from testbed.command_line import quaestor
from testbed.waiting import wait_until
from unit.daemon.launcher.small_launcher import DEADLINE_S, launched

from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.probe import ProbeKind, ProbeSpec
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, ShutdownAction

AGENT = AgentSpec(
    agent_type="Worker",
    executable="/bin/sleep",
    arguments="1000",
    probe=ProbeSpec(kind=ProbeKind.NONE),
    shutdown_action=ShutdownAction.KILL,
)
SMALL = ClusterSpec(name="small", agents=(AGENT,), heartbeat_interval_s=0.5)


def moved(run: Path) -> None:
    run.rename(run.with_name("former"))


def replaced_by_an_old_copy(run: Path) -> None:
    shutil.copytree(run, run.with_name("copy"), ignore=shutil.ignore_patterns("*.sock"))
    take_away(run)
    run.with_name("copy").rename(run)


def without_its_files(run: Path) -> None:
    for file in (path for path in run.rglob("*") if path.is_file()):
        file.unlink()


def emptied_files(run: Path) -> None:
    for file in (path for path in run.rglob("*") if path.is_file() and path.suffix != ".tally"):
        file.write_bytes(b"")


DAMAGES = [take_away, moved, replaced_by_an_old_copy, without_its_files, emptied_files]


def status(folder: Path) -> tuple[int, str]:
    """Return the exit code and the error message of `quaestor status`."""
    places = {"QUAESTOR_RUNTIME_DIR": str(folder / "run"), "QUAESTOR_LOG_DIR": str(folder / "log")}
    answer = quaestor("status", environment={**os.environ, **places})
    return answer.code, answer.err


@pytest.mark.long
@pytest.mark.parametrize("damages", [DAMAGES[:1], DAMAGES[1:]])
@pytest.mark.before_release
def test__folder_of_a_running_cluster__is_restored(tmp_path: Path, damages: Sequence[Callable[[Path], object]]) -> None:
    run = tmp_path / "run"
    with launched(tmp_path, SMALL) as launcher:
        launcher.expect("all 1 members serve")
        cookie = (run / "small" / "cookie").read_bytes()
        for times, damage in enumerate(damages, start=1):
            damage(run)
            launcher.expect("restored after it was removed or changed", times=times)
            assert status(tmp_path) == (0, ""), damage
            assert (run / "small" / "cookie").read_bytes() == cookie
            assert runtime_directory.find_launcher_pid(run / "small") == launcher.process.pid
            notes = AgentStateFile(run / "small" / "agents" / "Worker.json")
            wait_until(lambda notes=notes: notes.load().members, what=f"the supervisor's notes after {damage}")
        take_away(tmp_path / "log")
        launcher.expect("restored after it was missing")
        (member,) = notes.load().members.values()
        os.kill(member.process.pid, signal.SIGKILL)
        launcher.expect("Worker/1     serving", times=2)
        launcher.send(signal.SIGTERM)
        assert launcher.process.wait(DEADLINE_S) == 0


@pytest.mark.long
def test__second_launcher__is_refused_before_the_folder_is_restored(tmp_path: Path) -> None:
    with launched(tmp_path, SMALL) as launcher:
        launcher.expect("all 1 members serve")
        launcher.process.send_signal(signal.SIGSTOP)
        take_away(tmp_path / "run")
        code, err = status(tmp_path)
        assert code == 4
        assert f"small runs (launcher pid {launcher.process.pid}), but {tmp_path / 'run' / 'small'} was removed" in err
        (tmp_path / "second").mkdir()
        same_place = {"QUAESTOR_RUNTIME_DIR": str(tmp_path / "run")}
        with launched(tmp_path / "second", SMALL, environment=same_place) as second:
            assert second.process.wait(DEADLINE_S) == 1
            assert f"running already (launcher pid {launcher.process.pid})" in second.printed
        launcher.process.send_signal(signal.SIGCONT)
        launcher.expect("restored after it was removed")
        assert status(tmp_path) == (0, "")


@pytest.mark.long
@pytest.mark.before_release
def test__killed_launcher_and_a_removed_folder__the_next_one_takes_over(tmp_path: Path) -> None:
    with launched(tmp_path, SMALL) as launcher:
        launcher.expect("all 1 members serve")
        (member,) = (
            each for each in psutil.Process(launcher.process.pid).children(recursive=True) if each.name() == "sleep"
        )
        launcher.process.kill()
        launcher.process.wait()
        take_away(tmp_path / "run")
        assert "runs without its launcher" in status(tmp_path)[1]
    with launched(tmp_path, SMALL) as launcher:
        launcher.expect("adopting the members of a launcher that was killed")
        launcher.expect(f"pid {member.pid}; ")
        launcher.expect("all 1 members serve")
        assert status(tmp_path) == (0, "")
