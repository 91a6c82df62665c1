"""The comparison of two versions by the balancers' counts: several hosts, restarts, late reports and shared ports."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.profiles import examples

from quaestor_actors.core.agent import failing_calls
from quaestor_actors.core.agent.failing_calls import (
    MAX_SUSPECT_WAIT_S,
    MORE_CALLS_WAIT_S,
    POLL_INTERVAL_S,
    CallMonitor,
    CallPoll,
    LocationVersion,
    MonitoredLocation,
)
from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.offer_question import LocationCallCounts
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import MemberState

OLD = MonitoredLocation(("Web", "old:1"), LocationVersion.OLD, "Web/2", 1)
NEW = MonitoredLocation(("Web", "new:1"), LocationVersion.NEW, "Web/1", 2)
GOOD, BAD = CallCounts(50, 0), CallCounts(50, 50)


class Balancers:
    """Counts calls, and lets a watch look at them."""

    def __init__(self, *sources: str, is_from_server: bool = False) -> None:
        self.sources = sources or ("a1",)
        self.totals = defaultdict[tuple[str, str], CallCounts](CallCounts)
        self.watch, self.now = CallMonitor(), 100.0
        self.failure = ""
        self.has_affinity = False
        self._is_from_server = is_from_server
        self.look()

    def add(self, source: str, *, old: CallCounts, new: CallCounts) -> None:
        for address, calls in (("old:1", old), ("new:1", new)):
            self.totals[source, address] = self.totals[source, address].add(calls)

    def look(self, new: MonitoredLocation = NEW, *, ejected: tuple[str, ...] = ()) -> None:
        self.now += POLL_INTERVAL_S
        counted = tuple(
            LocationCallCounts(
                service="Web",
                address=address,
                source=source,
                total=self.totals[source, address],
                ejected_for=(5, 5) if address in ejected else None,
                is_from_server=self._is_from_server,
                has_affinity=self.has_affinity,
                is_offered=True,
            )
            for source in self.sources
            for address in ("old:1", "new:1")
        )
        look = CallPoll((OLD, new), counted)
        self.watch, failures = failing_calls.compare(self.watch, look, self.now, has_stopped_old=False)
        self.failure = self.failure or failures.get(new, "")

    def run(self, looks: int, *, old: CallCounts = GOOD, new: CallCounts = GOOD) -> None:
        for _ in range(looks):
            for source in self.sources:
                self.add(source, old=old, new=new)
            self.look()

    @property
    def has_doubt(self) -> bool:
        return self.watch.is_in_doubt(self.now)


@pytest.mark.parametrize(("is_from_server", "calls"), [(False, 300), (True, 150)], ids=["clients", "server"])
def test__two_hosts__each_call_counts_once(calls: int, *, is_from_server: bool) -> None:
    balancers = Balancers("a1", "a2", is_from_server=is_from_server)
    balancers.run(3, new=BAD)
    expected = f"its new process failed {calls} of {calls} calls of Web, and the old version 0 of {calls}"
    assert balancers.failure == expected


def test__balancer_that_was_silent__brings_no_earlier_calls() -> None:
    balancers = Balancers("a1")
    balancers.add("a2", old=CallCounts(900, 0), new=CallCounts(900, 900))
    balancers.sources = ("a1", "a2")
    balancers.run(1)
    assert not balancers.has_doubt


def test__balancer_that_restarts__takes_no_calls_away() -> None:
    balancers = Balancers()
    balancers.run(2, new=BAD)
    balancers.totals.clear()
    balancers.look()
    balancers.run(1, new=BAD)
    assert "150 of 150" in balancers.failure


def test__doubt_without_enough_calls__holds_the_change_up_only_for_a_while() -> None:
    balancers = Balancers()
    balancers.run(1, old=CallCounts(4, 0), new=CallCounts(4, 4))
    assert balancers.has_doubt
    balancers.run(round(MORE_CALLS_WAIT_S / POLL_INTERVAL_S), old=CallCounts(), new=CallCounts())
    assert (balancers.has_doubt, balancers.failure) == (False, "")


def test__good_hours_of_a_canary__do_not_hide_its_failures() -> None:
    balancers = Balancers()
    balancers.run(1, old=CallCounts(10**6, 0), new=CallCounts(10**6, 0))
    balancers.run(10, new=CallCounts(50, 15))
    assert balancers.failure


def test__shared_port__the_agent_waits_for_calls_of_the_first_new_process_alone() -> None:
    balancers = Balancers()
    doubts = []
    for version in (LocationVersion.BOTH, LocationVersion.NEW_SOON, LocationVersion.NEW):
        balancers.add("a1", old=GOOD, new=GOOD)
        balancers.look(NEW._replace(version=version))
        doubts.append(balancers.has_doubt)
    assert doubts == [False, True, True]
    balancers.run(2)
    balancers.look(NEW._replace(version=LocationVersion.NEW_SOON, incarnation=3))
    assert not balancers.has_doubt


def test__shared_port__an_ejection_that_begins_with_the_successor_is_its_own() -> None:
    balancers = Balancers()
    balancers.look(NEW._replace(version=LocationVersion.BOTH))
    for version in (LocationVersion.BOTH, LocationVersion.NEW_SOON, *[LocationVersion.NEW] * 14):
        balancers.add("a1", old=GOOD, new=CallCounts())
        balancers.look(NEW._replace(version=version), ejected=("new:1",))
    assert balancers.failure


def test__looks_of_a_supervisor_are_lost__the_next_one_waits_for_calls_but_not_for_ever() -> None:
    balancers = Balancers()
    balancers.watch = CallMonitor(has_lost_counts=True)
    balancers.run(9, old=CallCounts(), new=CallCounts())
    assert balancers.has_doubt
    balancers.run(2, old=CallCounts(), new=CallCounts())
    assert not balancers.has_doubt


@pytest.mark.parametrize("first", [CallCounts(), CallCounts(4, 1)], ids=["no calls", "one failure"])
def test__new_process_with_few_calls_in_a_busy_service__is_waited_for_but_not_for_ever(first: CallCounts) -> None:
    for later in (CallCounts(), CallCounts(1, 0)):
        balancers = Balancers()
        balancers.run(1, new=first)
        balancers.run(10, new=CallCounts())
        assert balancers.has_doubt
        balancers.run(16, new=later)
        assert balancers.has_doubt == (not later.ended)
        balancers.run(4, new=later)
        assert (balancers.has_doubt, balancers.failure) == (False, "")


def test__affinity__errors_of_some_sessions_do_not_fail_the_change() -> None:
    balancers = Balancers()
    balancers.has_affinity = True
    balancers.run(20, new=CallCounts(50, 25))
    assert (balancers.failure, balancers.has_doubt) == ("", False)
    balancers.run(100, old=CallCounts(50, 25), new=BAD)
    assert balancers.failure


def test__failures_that_only_the_clients_of_one_host_see__count() -> None:
    balancers = Balancers("a1", "a2", is_from_server=True)
    for _ in range(4):
        balancers.add("a1", old=GOOD, new=GOOD)
        balancers.add("a2", old=GOOD, new=CallCounts(100, 50))
        balancers.look()
    assert balancers.failure


def test__shared_port__the_errors_and_the_ejection_of_the_old_process_do_not_count() -> None:
    balancers = Balancers()
    balancers.watch = CallMonitor()
    for version in (LocationVersion.BOTH, LocationVersion.BOTH, LocationVersion.NEW):
        balancers.add("a1", old=GOOD, new=BAD)
        balancers.look(NEW._replace(version=version), ejected=("new:1",))
    for _ in range(40):
        balancers.add("a1", old=GOOD, new=CallCounts())
        balancers.look(ejected=("new:1",))
    assert (balancers.has_doubt, balancers.failure) == (False, "")
    balancers.run(3, new=BAD)
    assert balancers.failure


@pytest.mark.parametrize("ejected", [("new:1",), ("new:1", "old:1")], ids=["the new one", "both"])
def test__ejected_process_without_further_calls__fails_soon_unless_the_old_version_is_ejected_too(
    ejected: tuple[str, ...],
) -> None:
    """Both are ejected if another agent of the service does not fail."""
    balancers = Balancers()
    balancers.run(10)
    for _ in range(12):
        balancers.look(ejected=ejected)
    assert bool(balancers.failure) == (len(ejected) == 1)


def test__ejected_process__holds_the_change_up__and_fails_it_even_without_an_old_version_to_blame() -> None:
    balancers = Balancers()
    for _ in range(round(MAX_SUSPECT_WAIT_S / POLL_INTERVAL_S)):
        balancers.look(ejected=("new:1", "old:1"))
        assert (balancers.has_doubt, balancers.failure) == (True, "")
    balancers.look(ejected=("new:1", "old:1"))
    assert balancers.failure == "its new process failed 5 of 5 calls of Web, and is ejected"


@pytest.mark.parametrize(
    ("calls", "remarks"), [(19, ["Web: the trial saw too few calls to judge: 19, and it takes 20"]), (20, [])]
)
def test__few_calls__are_remarked_on(calls, remarks) -> None:
    balancers = Balancers()
    balancers.run(1, new=CallCounts(calls, 0))
    assert list(balancers.watch.list_remarks()) == remarks


def test__two_processes_on_one_port__are_of_neither_version() -> None:
    change = Trial(new={"Web/1": "new", "Web/2": "new"}, last_good={"Web/1": "old", "Web/2": "old"})
    process = ProcessId(pid=7, start_ticks=1)
    first = Member(member_id="Web/1", state=MemberState.SERVING, fingerprint="old", port=1, process=process)
    second, successor = replace(first, member_id="Web/2", port=2), replace(first, member_id="Web/1+", fingerprint="new")
    found = failing_calls.list_processes_to_compare(change, [first, second, successor])
    assert found == [(second, LocationVersion.OLD), (successor, LocationVersion.BOTH)]


@settings(max_examples=examples(60), derandomize=True)
@given(
    phases=st.lists(st.tuples(st.sampled_from([0.0, 0.02, 0.1, 0.5, 1.0]), st.integers(1, 20)), max_size=5),
    calls=st.sampled_from([1, 5, 100]),
    late=st.sampled_from(["", "old", "new"]),
    seed=st.integers(0, 1000),
)
def test__versions_that_fail_alike__never_fail_the_change(
    phases: list[tuple[float, int]], calls: int, late: str, seed: int
) -> None:
    """Outages begin and end at any time, and the reports about one version come a look later."""
    balancers, chance, held = Balancers(), Random(seed), CallCounts()
    for rate, looks in phases:
        for _ in range(looks):
            now = {
                each: CallCounts(calls, sum(chance.random() < rate for _ in range(calls))) for each in ("old", "new")
            }
            if late:
                held, now[late] = now[late], held
            balancers.run(1, **now)
    assert not balancers.failure


@pytest.mark.parametrize(("failed_of_ten", "is_failed"), [(10, True), (1, False)])
def test__old_version_at_rest__counts_as_good(failed_of_ten, is_failed):
    watch, reasons = CallMonitor(), []
    for number in range(20):
        total = CallCounts(10 * number, failed_of_ten * number)
        poll = CallPoll((NEW,), (LocationCallCounts(service="Web", address="new:1", total=total, is_offered=True),))
        watch, failures = failing_calls.compare(watch, poll, 100 + number / 2, has_stopped_old=False, may_rest=True)
        reasons += failures.values()
    assert any(each.endswith("the old version is at rest") for each in reasons) == bool(reasons) == is_failed


@pytest.mark.parametrize(("address", "is_in_doubt"), [("new:1", True), ("old:1", False)])
def test__new_process_that_still_loads__keeps_the_trial_open(address: str, *, is_in_doubt: bool) -> None:
    poll = CallPoll((OLD, NEW), (LocationCallCounts(service="Web", address=address, is_loading=True),))
    assert failing_calls.compare(CallMonitor(), poll, 100, has_stopped_old=False)[0].is_in_doubt(100) == is_in_doubt
