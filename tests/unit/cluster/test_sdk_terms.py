"""The terms of one process, on a clock that stands still."""

from __future__ import annotations

from math import inf

import pytest

from quaestor_actors.cluster import terms
from quaestor_actors.cluster.terms import TermState, TermTracker, Work

MARGIN_S = 0.5


class World:
    """A clock, the daemon that hears of ended work, and the process that may have to end."""

    def __init__(self) -> None:
        self.now = 100.0
        self.confirmed: list[tuple[int, str]] = []
        self.terms = TermTracker("shop", margin_s=MARGIN_S, confirm=lambda *told: self.confirmed.append(told))

    def lead(self, token: int, until: float) -> TermState:
        self.terms.update(token, until)
        lead = self.terms.current_term
        assert lead is not None
        return lead

    def work(self, lead: TermState, *, exits: bool = True) -> Work:
        work = Work(1, exits)
        lead.work.append(work)
        return work


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    found = World()
    monkeypatch.setattr(terms, "read_boot_clock", lambda: found.now)

    def end_process(code: int) -> None:
        raise SystemExit(code)

    monkeypatch.setattr(terms.os, "_exit", end_process)
    return found


def test__a_term_holds_until_its_time_and_as_long_as_the_daemon_gives_more(world: World) -> None:
    lead = world.lead(7, until=105)
    world.now = 104
    world.terms.update(7, 109)
    world.now = 108.9
    assert lead.holds()
    world.now = 109
    assert not lead.holds()
    assert world.terms.current_term is None


def test__a_term_that_is_interrupted_goes_on_with_its_work_and_the_old_object_stays_over(world: World) -> None:
    lead = world.lead(7, until=105)
    work = world.work(lead)
    world.now = 105
    assert world.terms.enforce_deadlines(105) == 105 + MARGIN_S
    resumed = world.lead(7, until=110)
    assert not lead.holds()
    # The process need not end: no other member has led.
    world.now = 106
    assert world.terms.enforce_deadlines(106) == 110
    # A hand-over waits for the work that began before the interruption.
    world.terms.stop("asked", token=7)
    assert world.confirmed == []
    assert not resumed.holds()
    world.terms.end_work(lead, work, "")
    assert world.confirmed == [(7, "asked")]


def test__a_term_that_was_stopped_never_holds_again(world: World) -> None:
    world.lead(7, until=105)
    world.terms.stop("asked", token=7)
    assert world.confirmed == [(7, "asked")]
    # The daemon has not got that, or has ended since.
    for until in (106, 120):
        world.now = until - 1
        world.terms.update(7, until)
        assert world.terms.current_term is None
    assert world.confirmed == 3 * [(7, "asked")]
    assert world.lead(9, until=125).holds()


def test__a_stop_for_another_term_changes_nothing(world: World) -> None:
    world.lead(7, until=105)
    world.terms.stop("late", token=5)
    assert world.terms.current_term is not None


def test__work_that_fails_ends_its_term_after_the_other_work_of_it(world: World) -> None:
    lead = world.lead(7, until=105)
    failing, other = world.work(lead), world.work(lead)
    world.terms.end_work(lead, failing, "its work has failed: ValueError")
    assert not lead.holds()
    assert world.confirmed == []
    world.terms.end_work(lead, other, "")
    assert world.confirmed == [(7, "its work has failed: ValueError")]


def test__the_process_ends_if_work_goes_on_after_the_margin(world: World) -> None:
    lead = world.lead(7, until=105)
    world.work(lead)
    world.now = 105
    assert world.terms.enforce_deadlines(105) == 105 + MARGIN_S
    with pytest.raises(SystemExit, match="75"):
        world.terms.enforce_deadlines(105 + MARGIN_S)


def test__work_that_was_asked_to_end_gets_no_margin(world: World) -> None:
    lead = world.lead(7, until=105)
    world.work(lead)
    world.terms.stop("asked", token=7)
    assert world.terms.enforce_deadlines(104) == 105
    with pytest.raises(SystemExit, match="75"):
        world.terms.enforce_deadlines(105)


def test__work_that_was_asked_to_end_stops_waiting_for_the_daemon_before_its_term_ends(world):
    lead = world.lead(7, until=105)
    assert world.terms.answer_deadline(lead) == 105
    world.terms.stop("asked", token=7)
    assert world.terms.answer_deadline(lead) == 105 - MARGIN_S


def test__work_of_a_former_term_counts_as_long_as_it_runs(world: World) -> None:
    lead = world.lead(7, until=105)
    work = world.work(lead)
    world.now = 105
    world.lead(9, until=110)
    assert world.terms.enforce_deadlines(105) == 105 + MARGIN_S
    world.terms.end_work(lead, work, "")
    assert world.terms.enforce_deadlines(106) == 110


def test__work_that_may_outlive_its_term_ends_nothing(world: World) -> None:
    world.work(world.lead(7, until=105), exits=False)
    world.now = 200
    assert world.terms.enforce_deadlines(200) == inf
    assert not world.terms.has_work
