"""Tells kills for memory from others, by the kernel's own numbers and with a real kill."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.small_memory import ALLOCATE, LIMIT_MB, small_group

from quaestor_actors.adapters.members import memory_kills, processes
from quaestor_actors.adapters.members.memory_kills import OomKillDetector
from quaestor_actors.adapters.members.processes import ProcessExit
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.spec import AgentSpec

PID = 77
KILLED = ProcessExit(reason="killed by SIGKILL", normal=False, peak_bytes=300 << 20)
BY_THE_KERNEL = "probably killed for memory at 300 MB: the machine or its control group had none left"


@pytest.fixture
def counter(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    logged(monkeypatch, None)
    counted(tmp_path / "memory.events", 7)
    return tmp_path / "memory.events"


def logged(monkeypatch: pytest.MonkeyPatch, kills: dict[int, int] | None) -> None:
    monkeypatch.setattr(memory_kills, "_read_logged_kills", lambda: kills)


def counted(counter: Path, number: int) -> None:
    counter.write_text(f"low 0\nhigh 0\nmax 40\noom 9\noom_kill {number}\noom_group_kill 0\n")


def test__number_has_grown__is_a_kill_for_memory(counter: Path) -> None:
    kills = OomKillDetector(counter)
    assert kills.explain_exit(KILLED, PID) == KILLED
    counted(counter, 8)
    assert kills.explain_exit(KILLED, PID).reason == BY_THE_KERNEL
    assert kills.explain_exit(KILLED, PID) == KILLED, "one kill explains one end"


def test__two_members_are_killed_together__both_are_named(counter: Path) -> None:
    kills = OomKillDetector(counter)
    counted(counter, 9)
    assert [kills.explain_exit(KILLED, PID).reason for _ in range(3)] == [BY_THE_KERNEL, BY_THE_KERNEL, KILLED.reason]


def test__another_program_was_killed__a_later_kill_by_hand_is_one(counter: Path) -> None:
    kills = OomKillDetector(counter)
    counted(counter, 8)
    kills.refresh()
    assert kills.explain_exit(KILLED, PID) == KILLED


def test__kernel_s_log__says_who_it_was_and_how_large(counter: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    kills = OomKillDetector(counter)
    counted(counter, 9)
    logged(monkeypatch, {PID: 210 << 20})
    assert kills.explain_exit(KILLED, PID + 1) == KILLED, "killed by hand just after another process was for memory"
    assert kills.explain_exit(KILLED, PID).reason.startswith("killed for memory at 210 MB: ")
    unknown = ProcessExit(reason=processes.UNKNOWN_EXIT_REASON, normal=False)
    assert kills.explain_exit(unknown, PID).reason.startswith("killed for memory at 210 MB: ")


def test__end_that_another_process_knows__is_not_guessed(counter: Path) -> None:
    kills = OomKillDetector(counter)
    counted(counter, 8)
    unknown = ProcessExit(reason=processes.UNKNOWN_EXIT_REASON, normal=False)
    assert kills.explain_exit(unknown, PID) == unknown


@pytest.mark.parametrize("reason", ["exited with code 1", "killed by SIGTERM", "killed by SIGSEGV"])
def test__other_end_at_that_time__is_left_alone(counter: Path, reason: str) -> None:
    kills = OomKillDetector(counter)
    counted(counter, 8)
    ending = ProcessExit(reason=reason, normal=False, peak_bytes=1)
    assert kills.explain_exit(ending, PID) == ending
    assert kills.explain_exit(KILLED, PID).reason == BY_THE_KERNEL, "that kill is still to be explained"


def test__counter_is_gone_or_counts_nothing__is_no_error(counter: Path) -> None:
    kills = OomKillDetector(counter)
    counter.write_text("nr_free_pages 1\n")
    assert kills.explain_exit(KILLED, PID) == KILLED
    counter.unlink()
    kills.refresh()
    assert kills.explain_exit(KILLED, PID) == KILLED


def test__control_group_of_this_process_has_a_counter__others_do_not_count(
    counter: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = next((line[4:] for line in Path("/proc/self/cgroup").read_text().splitlines() if line[:4] == "0::/"), "")
    (counter.parent / own).mkdir(parents=True, exist_ok=True)
    monkeypatch.setattr(memory_kills, "_CGROUP_ROOT", counter.parent)
    counted(counter.parent / own / "memory.events", 7)
    kills = OomKillDetector()
    counted(counter.parent / own / "memory.events", 8)
    assert kills.explain_exit(KILLED, PID).reason == BY_THE_KERNEL


@pytest.fixture
def group() -> Iterator[Path]:
    with small_group() as made:
        yield made


@pytest.mark.parametrize("is_shell", [False, True])
def test__real_kill_by_the_kernel__has_the_size(group: Path, tmp_path: Path, is_shell: bool) -> None:  # noqa: FBT001 - by name
    (tmp_path / "allocate.py").write_text(ALLOCATE)
    command = f"{sys.executable} {tmp_path / 'allocate.py'} {group / 'cgroup.procs'}"
    # After the last command a shell has to do something, or it would become the program itself.
    shell = f"-c '{command}; exit $?'" if is_shell else f"-c 'exec {command}'"
    spec = AgentSpec(agent_type="Worker", executable="/bin/sh", arguments=shell)
    kills = OomKillDetector()
    member = processes.spawn(
        build_launch_spec(spec, 1), member="m", port=None, environment=os.environ, log_path=tmp_path / "log"
    )
    try:
        assert processes.wait(member, timeout_s=60)
    finally:
        processes.signal_group(member, signal.SIGKILL)
        ending = processes.reap(member)
    reason = kills.explain_exit(ending, member.process.pid).reason
    assert reason.removeprefix("probably ").startswith("killed for memory"), (reason, (tmp_path / "log").read_text())
    assert reason.endswith(": a process that it had started; exited with code 137" if is_shell else "had none left")
    # This process may have had more, and then the member's size is not known. What a member had before it joined the
    # group does not count there.
    assert ending.peak_bytes is None or LIMIT_MB / 2 < ending.peak_bytes / (1 << 20) < LIMIT_MB * 1.5
