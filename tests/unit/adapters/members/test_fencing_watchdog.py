"""The warden kills floating members after the end of the saved term, and ends when nothing floats."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import MappingProxyType

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock
from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.members import fencing_watchdog, processes
from quaestor_actors.adapters.members.fencing_watchdog import FloatingMemberKiller
from quaestor_actors.adapters.members.membership import MEMBER_TAG_VARIABLE, find_tagged_processes
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.adapters.records.term_file import LeaseTermFile, SavedLeaseTerm
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.hosts.grants import HostLease
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import Slot
from quaestor_actors.core.states import MemberState

WAIT_S = 60.0
SLEEP = (sys.executable, "-c", "import time; time.sleep(600)")
WITH_CHILD = (
    sys.executable,
    "-c",
    "import subprocess, sys; subprocess.Popen(['sleep', '600'], start_new_session=True); print(flush=True); input()",
)

Started = subprocess.Popen[bytes]


class Place:
    """A state directory, and processes with marks."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.started: list[Started] = []
        self.wardens: list[WatchedProcess] = []

    def run(self, tag: str | None, *command: str) -> Started:
        environment = {**os.environ, **({} if tag is None else {MEMBER_TAG_VARIABLE: f"{self.directory}/{tag}"})}
        streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        process = subprocess.Popen(command or SLEEP, env=environment, start_new_session=True, **streams)  # type: ignore[call-overload]  # two streams
        self.started.append(process)
        return process

    def note(self, agent: str, process: Started, *, foreign: bool = False) -> None:
        """Save a process in the state file as an agent's first member."""
        ticks = read_start_ticks(process.pid)
        assert ticks is not None
        member = Member(
            member_id=f"{agent}/1",
            state=MemberState.SERVING,
            process=ProcessId(pid=process.pid, start_ticks=ticks),
            foreign=foreign,
        )
        AgentStateFile(self.directory / f"{agent}.json").save(
            AgentState(members=MappingProxyType({f"{agent}/1": member}))
        )

    def remember(self, *agents: str, ends_in_s: float | None) -> None:
        term = None if ends_in_s is None else HostLease(lease=1, expires_at=read_boot_clock() + ends_in_s)
        LeaseTermFile(self.directory).save(
            SavedLeaseTerm(lease_and_expiry=term, kill_margin_s=0.5, agents=frozenset(agents))
        )

    def wait_for_watchdog(self) -> None:
        """Wait for its pid. Trying the lock could keep a starting watchdog from taking it."""
        lock = self.directory / fencing_watchdog.LOCK_FILE_NAME
        wait_until(lambda: lock.exists() and lock.read_text(), WAIT_S, "it to be at work")

    def start_warden(self) -> WatchedProcess:
        started = fencing_watchdog.ensure_watchdog(self.directory)
        self.wardens.append(started)
        return started

    def clean_up(self) -> None:
        for process in self.started:
            process.kill()
            process.wait(WAIT_S)
            for stream in (process.stdin, process.stdout):
                # Not read to its end: children of the process may still hold it open.
                if stream is not None:
                    stream.close()
        for each in {each.process: each for each in self.wardens}.values():
            processes.kill(each)
            assert processes.wait(each, timeout_s=WAIT_S)


@pytest.fixture
def place(tmp_path: Path) -> Iterator[Place]:
    made = Place(tmp_path)
    yield made
    made.clean_up()


def test__processes__are_found_by_their_mark_and_by_the_state_file(place: Place) -> None:
    marked, noted = place.run("Cron.json Cron/2 1 5001"), place.run(None)
    place.note("A B", noted)
    others = [place.run("Other.json Other/1 1 0"), place.run("A.json A/1 1 0"), place.run(None)]
    place.note("Foreign", others[-1], foreign=True)
    floating = FloatingMemberKiller(place.directory)
    agents = ["Cron", "A B", "Foreign", "NeverStarted"]
    assert set(floating.kill_members(agents, lambda slot: slot.number == 2).values()) == {Slot("Cron", 2)}
    assert marked.wait(WAIT_S) == -9
    assert noted.poll() is None
    assert set(floating.kill_members(agents, lambda _: True).values()) == {Slot("A B", 1)}
    assert noted.wait(WAIT_S) == -9
    assert floating.kill_members(agents, lambda _: True) == {}
    assert [each.poll() for each in others] == [None] * len(others)


def test__processes_that_a_member_has_started__are_killed_with_it(place: Place) -> None:
    leader = place.run("Cron.json Cron/1 1 0", *WITH_CHILD)
    assert leader.stdout is not None
    leader.stdout.readline()
    # For a moment after its start, a process has no environment.
    wait_until(lambda: len(find_tagged_processes(f"{place.directory}/")) == 2, WAIT_S, "both to be there")
    ended = FloatingMemberKiller(place.directory).kill_members(["Cron"], lambda _: True)
    assert len(ended) == 2
    wait_until(lambda: not find_tagged_processes(f"{place.directory}/"), WAIT_S, "both to end")


def test__end_of_the_term__kills_all_floating_members_and_none_earlier(place: Place) -> None:
    copy, pinned = place.run("Cron.json Cron/1 1 0"), place.run("Worker.json Worker/1 1 0")
    place.remember("Cron", ends_in_s=3.0)
    ends_at = read_boot_clock() + 2.5
    place.start_warden()
    copy.wait(WAIT_S)
    assert read_boot_clock() >= ends_at - 0.1
    assert pinned.poll() is None
    # A member that an agent starts without having noticed the end of the term.
    assert place.run("Cron.json Cron/1 2 0").wait(WAIT_S) == -9


@pytest.mark.long
def test__removed_term_file__its_last_term_still_counts(place: Place) -> None:
    copy = place.run("Cron.json Cron/1 1 0")
    place.remember("Cron", ends_in_s=3.0)
    ends_at = read_boot_clock() + 2.5
    place.start_warden()
    place.wait_for_watchdog()
    LeaseTermFile(place.directory).remove()
    assert copy.wait(WAIT_S) == -9
    assert read_boot_clock() >= ends_at - 0.1


@pytest.mark.long
def test__renewed_term__lets_members_run_on(place: Place) -> None:
    copy = place.run("Cron.json Cron/1 1 0")
    place.remember("Cron", ends_in_s=2.0)
    place.start_warden()

    def is_long_over() -> bool:
        place.remember("Cron", ends_in_s=2.0)
        return read_boot_clock() > over_at

    over_at = read_boot_clock() + 4.0
    wait_until(is_long_over, WAIT_S, "the first term to be over")
    assert copy.poll() is None


@pytest.mark.long
def test__warden__is_the_only_one_and_ends_when_nothing_floats(place: Place) -> None:
    place.remember("Cron", ends_in_s=3.0)
    first = place.start_warden()
    place.wait_for_watchdog()
    assert place.start_warden().process == first.process
    place.remember(ends_in_s=600.0)
    assert processes.wait(first, timeout_s=WAIT_S)
    second = place.start_warden()
    assert second.process != first.process
    assert processes.wait(second, timeout_s=WAIT_S)


def test__warden_that_finds_another_running_warden__ends(place: Place) -> None:
    place.remember("Cron", ends_in_s=600.0)
    place.start_warden()
    place.wait_for_watchdog()
    (place.directory / fencing_watchdog.LOCK_FILE_NAME).write_text("")
    assert processes.wait(place.start_warden(), timeout_s=WAIT_S)
