"""Members are found by their marks. Processes that they have started have the same marks, and are not found."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.members import membership, processes
from quaestor_actors.adapters.members.launching import drop_uninherited
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.spec import AgentSpec

AT_ONCE = "setsid sleep 1000 & echo $!; exec sleep 2000"
DAEMON = """exec python3 -c '
import os, time
if os.fork() == 0:
    os.setsid()
    print(os.getpid(), flush=True)
time.sleep(2000)'"""


class House:
    """Members and their detached children."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.pids: list[int] = []

    def start(self, script: str, number: int = 1, *, incarnation: int = 1) -> tuple[WatchedProcess, int]:
        """Start a member that starts a child; return both."""
        path, log = self.folder / "script", self.folder / f"{len(self.pids)}.log"
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o700)
        mark = f"{self.folder} Worker/{number} {incarnation} 5161"
        spec = AgentSpec(agent_type="Worker", executable=str(path))
        watched = processes.spawn(
            build_launch_spec(spec, 1), member=mark, port=5161, environment=dict(os.environ), log_path=log
        )
        self.pids.append(watched.process.pid)
        child = int(wait_until(lambda: log.read_text().strip(), what="the child"))
        self.pids.append(child)
        wait_until(lambda: os.getsid(child) == child, what="its own session")
        return watched, child

    def found(self) -> list[int]:
        return sorted(each.pid for each in processes.find_tagged(f"{self.folder} "))

    def clean_up(self) -> None:
        for pid in self.pids:
            if read_start_ticks(pid) is not None:
                os.kill(pid, signal.SIGKILL)


@pytest.fixture
def house(tmp_path: Path) -> Iterator[House]:
    made = House(tmp_path)
    yield made
    made.clean_up()


@pytest.mark.parametrize("script", [AT_ONCE, DAEMON])
def test__child_in_a_session_of_its_own__is_not_the_member(house: House, script: str) -> None:
    watched, child = house.start(script)
    wait_until(lambda: house.found() == [watched.process.pid], what="the member alone")
    assert child in {each.pid for each in membership.find_tagged_processes(f"{house.folder} ")}


@pytest.mark.parametrize("script", [AT_ONCE, DAEMON])
def test__child_that_has_outlived_the_member__is_not_the_member(house: House, script: str) -> None:
    watched, child = house.start(script)
    processes.kill(watched)
    assert processes.wait(watched, timeout_s=10)
    processes.reap(watched)
    assert house.found() == []
    assert read_start_ticks(child) is not None


def test__cluster_that_a_member_has_launched__does_not_inherit_the_mark() -> None:
    assert drop_uninherited({membership.MEMBER_TAG_VARIABLE: "m", "TERM": "dumb"}) == {"TERM": "dumb"}


@pytest.mark.parametrize("incarnations", [(1, 2), (1, 1)])
def test__two_starts_of_one_member__are_both_found(house: House, incarnations: tuple[int, int]) -> None:
    started = [house.start(AT_ONCE, incarnation=each)[0].process.pid for each in incarnations]
    wait_until(lambda: house.found() == sorted(started), what="both")
