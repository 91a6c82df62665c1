"""Tells a member from the processes that it has started, which have the same mark."""

from __future__ import annotations

import zlib
from dataclasses import replace
from itertools import permutations

import pytest

from quaestor_actors.core.member.process_tags import TaggedProcess, compute_rlimit_tag, select_member_processes
from quaestor_actors.core.process_id import ProcessId

UNLIMITED = -1
"""The limit of a process that was never branded."""
COMMAND = (b"/opt/notebook", b"--port", b"5161")
JOB = (b"python3", b"-m", b"kernel")
MARK = "agents/W.json W/1 3 5161"


def member(
    pid: int = 10, ticks: int = 1000, *, mark: str = MARK, command: tuple[bytes, ...] = COMMAND
) -> TaggedProcess:
    process = ProcessId(pid=pid, start_ticks=ticks)
    return TaggedProcess(
        process=process, environment_tag=mark, rlimit_tag=compute_rlimit_tag(pid, mark), command=command
    )


def job(parent: TaggedProcess, pid: int, *, after: int = 0, command: tuple[bytes, ...] = JOB) -> TaggedProcess:
    """Return a process that another one has started, so many ticks after its own start."""
    ticks = parent.process.start_ticks + after
    return replace(parent, process=ProcessId(pid=pid, start_ticks=ticks), command=command)


def of_older_version(*processes: TaggedProcess) -> list[TaggedProcess]:
    return [replace(each, rlimit_tag=UNLIMITED) for each in processes]


MEMBER = member()
JOBS = [job(MEMBER, 11), job(MEMBER, 12, after=4, command=COMMAND), job(MEMBER, 9, after=90_000)]


@pytest.mark.parametrize("found", list(permutations([MEMBER, *JOBS])))
def test__member_with_jobs__is_told_from_them(found: tuple[TaggedProcess, ...]) -> None:
    assert select_member_processes(found) == [MEMBER]
    assert select_member_processes(of_older_version(*found)) == of_older_version(MEMBER)


@pytest.mark.parametrize("left", JOBS)
def test__member_has_ended__none_of_its_jobs_is_taken_for_it(left: TaggedProcess) -> None:
    assert select_member_processes([left]) == []
    at_once = replace(left, rlimit_tag=compute_rlimit_tag(8, MARK))
    assert select_member_processes([at_once]) == [], "it was started before the pid of the member was known"


def test__started_by_an_older_version_inside_a_member__is_no_job_of_that() -> None:
    """The inner member inherits the brand of the outer one, and has a mark of its own."""
    inner = job(replace(MEMBER, environment_tag="inner/S.json S/1 1 7000"), 20, after=500)
    assert select_member_processes([MEMBER, inner]) == [MEMBER, inner]


@pytest.mark.parametrize("mark", ["agents/W.json W/1 4 5161", "agents/W.json W/1 2 5162", MARK])
def test__member_was_started_twice__both_are_found(mark: str) -> None:
    command = tuple(each.replace(b"5161", mark[-4:].encode()) for each in COMMAND)
    second = member(20, 1004, mark=mark, command=command)
    found = [MEMBER, second, *JOBS, job(second, 30, after=9)]
    assert select_member_processes(found) == [MEMBER, second]
    if mark != MARK:
        assert select_member_processes(of_older_version(*found)) == of_older_version(MEMBER, second)


def test__job_of_a_former_process__is_not_the_member() -> None:
    left = job(member(5, 500, mark="agents/W.json W/1 2 5161"), 6)
    assert select_member_processes([left, MEMBER]) == [MEMBER]
    assert select_member_processes([*of_older_version(left), MEMBER]) == [MEMBER]
    assert select_member_processes(of_older_version(left, MEMBER)) == of_older_version(MEMBER)


def test__members_of_several_agents__do_not_count_for_each_other() -> None:
    other = of_older_version(member(20, 900, mark="agents/V.json W/1 3 5161", command=JOB))
    assert select_member_processes([MEMBER, *other]) == [*other, MEMBER]


@pytest.mark.parametrize("pid", [1, 4_194_303])
def test__brand__is_a_limit_that_the_kernel_takes(pid: int) -> None:
    marks = [f"agents/W.json W/{number} 1 5161" for number in range(1000)]
    brands = {compute_rlimit_tag(pid, mark) for mark in marks}
    assert len(brands) == len(marks)
    assert all(0 < each < 2**63 for each in brands)


def test__rlimit_tag_of_0_2_0__still_tells_a_member_from_its_child() -> None:
    old = replace(member(pid=20, ticks=2000), rlimit_tag=zlib.crc32(MARK.encode()) << 22 | 20)
    # Both began within the same tick, and the pids have wrapped around.
    assert select_member_processes([job(old, 5, command=COMMAND), old]) == [old]
