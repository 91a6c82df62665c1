"""The times of a member's lines, whatever happens to its log, its supervisor, the machine and its clock."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.appending_process import AppendingProcess

from quaestor_actors.adapters.output import line_times, rotation, write_times
from quaestor_actors.adapters.output.log_parts import LogLineQuery, read_lines_in_order
from quaestor_actors.adapters.output.output_file import MemberLogFile
from quaestor_actors.adapters.output.rotation import build_rotated_path
from quaestor_actors.adapters.output.write_times import build_index_path

NOON = 1_700_000_000.0


class Story:
    """A member that writes lines, and a supervisor that looks at its log, on a clock that stands still in between."""

    def __init__(self, log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.log = log
        self.wall = 0.0
        self.since_boot = 100_000.0
        self.boot = b"this boot"
        for module in (write_times, line_times):
            monkeypatch.setattr(module, "time", SimpleNamespace(time=lambda: self.now))
            monkeypatch.setattr(module, "read_boot_clock", lambda: self.since_boot)
            monkeypatch.setattr(module, "read_boot_id_prefix", lambda: self.boot.ljust(16))
        self.starts()

    def starts(self) -> None:
        """Start the member, and a supervisor that looks after it."""
        self.member = AppendingProcess(self.log)
        self.supervisor = MemberLogFile(self.log, self.member.id)

    def says(self, line: str, *, after: float = 1.0) -> None:
        """Let time pass, and the member write a line."""
        self.since_boot += after
        self.member.says(line)
        os.utime(self.log, (self.now, self.now))

    def looks(self, *, max_bytes: int = 0) -> None:
        """Let the supervisor look, half a second later."""
        self.since_boot += 0.5
        self.supervisor.check_file()
        self.supervisor.rotate(max_bytes=max_bytes, files=9)

    def follows(self, *lines: str) -> None:
        """Let the member write lines, and the supervisor look after each."""
        for line in lines:
            self.says(line)
            self.looks()

    def another_supervisor(self) -> None:
        """Replace the supervisor."""
        self.supervisor = MemberLogFile(self.log, self.member.id)

    @property
    def now(self) -> float:
        """The time by the wall clock, in seconds since the epoch."""
        return NOON + self.wall + self.since_boot

    def told(self, **wanted: object) -> list[tuple[float | None, str]]:
        """Return the wanted lines, each with the seconds since it was written."""
        found = read_lines_in_order(self.log, LogLineQuery(includes_times=True, **wanted))  # type: ignore[arg-type]  # the fields' types are mixed
        return [
            (None if at is None else round(self.now - at, 3), line.decode()) for at, lines in found for line in lines
        ]


@pytest.fixture
def story(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Story]:
    made = Story(tmp_path / "Worker-1.log", monkeypatch)
    yield made
    made.member.end()


def test__lines__have_the_time_of_the_last_write_before_the_look(story: Story) -> None:
    story.says("a")
    story.says("b", after=0.25)
    story.looks()
    story.follows("c")
    story.says("d")
    assert story.told() == [(3.0, "a"), (3.0, "b"), (1.5, "c"), (0.0, "d")]
    assert story.told(count=2) == [(1.5, "c"), (0.0, "d")]


def test__rotations__change_no_time(story: Story) -> None:
    for line in "abc":
        story.says(line)
        story.looks(max_bytes=1)
    story.follows("d", "e")
    assert build_rotated_path(story.log, 3).exists()
    assert story.told() == [(6.5, "a"), (5.0, "b"), (3.5, "c"), (2.0, "d"), (0.5, "e")]


def test__rotation_of_a_log_far_beyond_its_limit__keeps_the_times_of_what_it_keeps(story: Story) -> None:
    lines = [str(number) * 999_999 for number in range(5)]
    story.follows(*lines)
    story.member.end()
    rotation.rotate(story.log, max_bytes=1, files=1)
    story.starts()
    story.follows("new")
    assert [(at, line[0]) for at, line in story.told()] == [(3.5, "3"), (2.0, "4"), (0.5, "n")]


def test__emptied_by_copytruncate__times_go_with_the_copy(story: Story) -> None:
    story.follows("a", "b")
    shutil.copy(story.log, build_rotated_path(story.log, 1))
    os.utime(build_rotated_path(story.log, 1), (story.now, story.now))
    os.truncate(story.log, 0)
    story.looks()
    story.follows("c")
    assert story.told() == [(4.0, "a"), (2.5, "b"), (0.5, "c")]


def test__emptied_by_a_user__old_times_are_gone(story: Story) -> None:
    story.follows("a", "b" * 99)
    os.truncate(story.log, 0)
    # Between two looks, a reader must not take the new line for an old one.
    story.says("c")
    assert story.told() == [(0.0, "c")]
    story.looks()
    story.follows("d")
    assert story.told() == [(2.0, "c"), (0.5, "d")]


def test__renamed__times_go_with_the_content(story: Story) -> None:
    story.follows("a", "b")
    story.log.rename(build_rotated_path(story.log, 1))
    story.log.touch()
    story.since_boot += 1
    story.member.says("c")
    os.utime(build_rotated_path(story.log, 1), (story.now, story.now))
    story.member.end()
    story.starts()
    story.follows("d")
    assert story.told() == [(4.5, "a"), (3.0, "b"), (1.5, "c"), (0.5, "d")]


def test__removed__new_lines_have_times(story: Story) -> None:
    story.follows("a")
    story.log.unlink()
    story.looks()
    for line in "bc":
        story.since_boot += 1
        story.member.says(line)
        story.supervisor.check_file()
        os.utime(story.log, (story.now, story.now))
    assert story.told() == [(1.0, "b"), (0.0, "c")]


def test__another_supervisor__goes_on(story: Story) -> None:
    story.follows("a")
    story.says("b")
    story.another_supervisor()
    story.follows("c")
    assert story.told() == [(3.0, "a"), (1.5, "b"), (0.5, "c")]


def test__another_supervisor__after_a_rotation_or_a_start__knows_the_first_lines(story: Story) -> None:
    story.says("a")
    story.another_supervisor()
    story.looks(max_bytes=1)
    story.says("b")
    story.another_supervisor()
    story.says("c")
    assert story.told() == [(2.5, "a"), (0.0, "b"), (0.0, "c")]
    story.looks()
    assert story.told() == [(3.0, "a"), (1.5, "b"), (0.5, "c")]


def test__supervisor_killed_during_a_rotation__its_successor_knows_the_first_lines(story: Story) -> None:
    story.follows("a long line")
    rotation.rotate(story.log, max_bytes=1, files=9, is_in_use=True)
    story.says("b")
    story.another_supervisor()
    story.follows("c")
    assert story.told()[1:] == [(1.5, "b"), (0.5, "c")]


def test__member_that_ran_without_a_cluster__only_its_last_line_of_that_time_has_one(story: Story) -> None:
    story.follows("a")
    story.says("b", after=3600)
    story.says("c", after=3600)
    assert story.told(is_watched=False) == [(7200.5, "a"), (None, "b"), (0.0, "c")]
    story.another_supervisor()
    story.follows("d", "e")
    assert story.told() == [(7203.5, "a"), (None, "b"), (3.0, "c"), (2.0, "d"), (0.5, "e")]
    # It may be of this hour.
    assert story.told(since=story.now - 3700, until=story.now - 100) == [(None, "b")]


def test__log_of_an_earlier_version__only_the_last_line_has_a_time(story: Story) -> None:
    story.follows("a", "b")
    build_index_path(story.log).unlink()
    assert story.told(is_watched=False) == [(None, "a"), (0.5, "b")]
    story.another_supervisor()
    story.follows("c")
    assert story.told() == [(None, "a"), (2.0, "b"), (0.5, "c")]
    assert story.told(since=story.now - 100) == [(2.0, "b"), (0.5, "c")]


def test__notes_are_removed__there_are_new_ones(story: Story) -> None:
    story.follows("a", "b")
    build_index_path(story.log).unlink()
    story.follows("c", "d", "e")
    assert story.told()[2:] == [(3.5, "c"), (2.0, "d"), (0.5, "e")]


def test__notes_cannot_be_written__member_is_looked_after_and_later_lines_have_times(story: Story) -> None:
    story.follows("a")
    notes = build_index_path(story.log)
    notes.unlink()
    notes.mkdir()
    story.follows("b", "c")
    assert [line for _, line in story.told()] == ["a", "b", "c"]
    notes.rmdir()
    # The member is quiet meanwhile.
    story.looks()
    story.follows("d", "e")
    assert story.told() == [(None, "a"), (None, "b"), (4.0, "c"), (2.0, "d"), (0.5, "e")]


@pytest.mark.parametrize("step", [-7200.0, 7200.0])
def test__clock_is_set__times_follow_it(story: Story, step: float) -> None:
    story.follows("a")
    story.wall = step
    assert story.told() == [(0.5, "a")]
    story.follows("b")
    assert story.told() == [(2.0, "a"), (0.5, "b")]
    assert story.told(since=story.now - 1) == [(0.5, "b")]


def test__machine_was_booted_again__times_stay(story: Story) -> None:
    story.follows("a", "b")
    story.boot = b"next boot"
    story.wall, story.since_boot = story.since_boot, 3.0
    story.another_supervisor()
    assert story.told() == [(5.0, "a"), (3.5, "b")]
    story.follows("c")
    assert story.told() == [(6.5, "a"), (5.0, "b"), (0.5, "c")]


def test__member_starts_again__only_new_lines_have_new_times(story: Story) -> None:
    story.follows("a")
    story.since_boot += 3600
    story.member.end()
    story.starts()
    story.says("b")
    story.says("c")
    # It ends before the first look.
    story.member.end()
    story.supervisor.check_file()
    assert story.told() == [(3602.5, "a"), (0.0, "b"), (0.0, "c")]


def test__output_without_line_ends__has_the_time_of_its_end(story: Story) -> None:
    descriptor = os.open(story.log, os.O_WRONLY | os.O_APPEND)
    for _ in range(3):
        story.since_boot += 1
        os.write(descriptor, b"\0" * 100_000)
        os.utime(story.log, (story.now, story.now))
        story.looks()
    os.close(descriptor)
    assert [(at, len(line)) for at, line in story.told()] == [(0.5, 300_000)]
    story.follows("end")
    assert [(at, len(line)) for at, line in story.told()] == [(0.5, 300_003)]


def test__period__has_whole_lines_and_continues_in_rotated_files(story: Story) -> None:
    story.follows("a", "b")
    story.looks(max_bytes=1)
    story.follows("c", "d", "e")
    assert "".join(line for _, line in story.told()) == "abcde"
    now = story.now
    chosen = [
        "".join(line for _, line in story.told(since=since and now - since, until=until and now - until, count=count))
        for since, until, count in [
            (5.5, None, None),
            (5.5, None, 2),
            (100, None, None),
            (0.2, None, None),
            (None, 3, None),
            (None, 3, 1),
            (5.5, 1, 9),
            (None, 100, None),
        ]
    ]
    assert chosen == ["bcde", "de", "abcde", "", "abc", "c", "bcd", ""]


def test__member_that_writes_a_letter_a_second__has_short_notes_that_are_exact_lately(story: Story) -> None:
    written: list[float] = []

    def write(count: int, times: write_times.WriteTimeRecorder | None) -> None:
        for _ in range(count):
            story.since_boot += 1
            log.write(b"\n")
            os.utime(story.log, (story.now, story.now))
            written.append(story.now)
            if times is not None:
                times.record_write(story.log.stat())

    with story.log.open("ab", buffering=0) as log:
        write(5000, write_times.WriteTimeRecorder(story.log))
        # No cluster runs.
        write(1000, None)
        write(15_000, write_times.WriteTimeRecorder(story.log))
    assert build_index_path(story.log).stat().st_size < 17_000
    found = [at for at, _ in story.told()]
    assert found[-100:] == list(range(99, -1, -1))
    assert found[5000:5999] == [None] * 999
    ages = [story.now - at for at in written]
    known = [(at, age) for at, age in zip(found, ages, strict=True) if at is not None]
    assert len(known) == 20_001
    assert max((age - at) / age for at, age in known if age) < 0.03
