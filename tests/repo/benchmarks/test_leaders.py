"""How the benchmark of leaders counts, and the processes that it is made of."""

from __future__ import annotations

import asyncio
import signal
import sys
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from leading.answers import LOOK_S, clock
from leading.counting import overlap_s, said
from leading.found import LINES, OURS, QCLUSTER, Found
from leading.group import Group, running, until
from leading.programs import Ours, Start, qcluster_python
from peers.peer import UnavailableError
from targets import Outcome
from testbed.groups import run_groups

ALWAYS_LEADS = """\
import sys
from leading.answers import Answers
Answers(int(sys.argv[1])).keep(lambda: True, lambda: True, float(sys.argv[2]))
"""
MOMENTS = range(20)
INTERVALS = st.tuples(st.sampled_from(MOMENTS), st.integers(1, 9)).map(lambda each: (each[0], each[0] + each[1]))


class AlwaysLeading:
    """Members that all say that they lead."""

    def __init__(self, folder: Path) -> None:
        (folder / "always_leads.py").write_text(ALWAYS_LEADS, encoding="ascii")
        self._folder = folder

    def start(self, place: int) -> Start:
        environment = {"PYTHONPATH": str(self._folder)}
        return Start(python=sys.executable, module="always_leads", arguments={"place": place}, environment=environment)


def test__said__the_last_answer_counts_until_the_next_question_would_be_due() -> None:
    assert said([(1.0, 1.0), (2.0, 3.0)], []) == [(1.0, 1.0 + LOOK_S), (2.0, 3.0 + LOOK_S)]


def test__said__a_pause_does_not_count_and_the_answers_after_it_do() -> None:
    assert said([(1.0, 9.0)], [(2.0, 5.0)]) == [(1.0, 2.0), (5.0, 9.0 + LOOK_S)]
    assert said([(1.0, 2.0)], [(2.0, 5.0)]) == [(1.0, 2.0)]
    assert said([(1.0, 9.0)], [(2.0, 3.0), (4.0, 5.0)]) == [(1.0, 2.0), (3.0, 4.0), (5.0, 9.0 + LOOK_S)]


def test__overlap__one_after_the_other__is_none() -> None:
    assert overlap_s([[(0, 1), (2, 3)], [(1, 2)], [(3, 4)]]) == 0


@given(st.lists(INTERVALS, max_size=4))
def test__overlap__is_the_number_of_moments_with_several_leaders(leading: list[tuple[int, int]]) -> None:
    leaders = [sum(first <= at < last for first, last in leading) for at in range(30)]
    assert overlap_s([each] for each in leading) == sum(each > 1 for each in leaders)


def test__two_processes_that_say_that_they_lead__are_found_out_but_for_a_pause(tmp_path: Path) -> None:
    async def measured() -> list[list[tuple[float, float]]]:
        group = Group(AlwaysLeading(tmp_path))
        try:
            first, second = [await group.start(place) for place in range(2)]
            await until(lambda: min(first.answers.asked, second.answers.asked) > 1, "the second answer")
            async with first.paused() as last:
                await until(lambda: second.answers.asked_at > last + 0.1, "an answer during the pause")
            went_on_at = clock()
            await until(lambda: first.answers.asked_at > went_on_at, "an answer after the pause")
        finally:
            await group.end()
        return group.former

    first, second = asyncio.run(measured())
    (begin, paused_at), (went_on_at, end) = first
    assert went_on_at - paused_at > 0.1
    assert overlap_s([first, second]) > 0
    assert overlap_s([first, second]) <= (paused_at - begin) + (end - went_on_at)


@pytest.mark.long
def test__our_group__kill_and_pause_of_the_leader__never_has_two(tmp_path: Path) -> None:
    async def disturbed(folder: Path) -> None:
        async with running(Ours(folder=folder, group="shop", lease_s=2.0)) as group:
            leader = await group.leader()
            began = clock()
            await leader.end(signal.SIGTERM)
            assert await group.next_leader(leader, began) > began
            await group.replace(leader)
            leader = await group.leader()
            assert await leader.ask(keep="term") > 0
            async with leader.paused() as since:
                leader.tell(write=1)
                await group.next_leader(leader, since)
            written = await leader.hear()
            assert group.has_other_leader(leader, since, written["at"])
            assert written["accepted"] is False
            assert overlap_s(group.all_said()) == 0

    with run_groups(tmp_path / "peers") as groups:
        asyncio.run(disturbed(groups.folder))


def test__table__has_the_lines_with_figures_and_the_targets_those_of_ours() -> None:
    found = Found()
    found.add("kill_ms", OURS, 4.0, 30.0, 120.0)
    found.add("kill_ms", QCLUSTER, 250.0)
    head, *rows = found.table().splitlines()
    assert head.split() == [OURS, QCLUSTER]
    assert [row.split()[-2:] for row in rows] == [["30.0", "250.0"], ["120.0", "250.0"], ["3", "1"]]
    outcomes = [goal.outcome for goal in found.goals() if goal.measured is not None]
    assert outcomes == [Outcome.FAIL, Outcome.FAIL]


def test__lines__each_title_is_there_once_and_stands_alone() -> None:
    titles = sorted(line.title for line in LINES)
    assert all(before != after for before, after in pairwise(titles))


def test__qcluster__not_installed_and_not_to_be__is_unavailable(tmp_path: Path) -> None:
    with pytest.raises(UnavailableError, match="allow its installation"):
        qcluster_python(tmp_path, install=False)
