"""After any events, the kept order of a live view equals a new sort."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule
from support.live_view_story import IDLE, LoadRequested, Story, registration
from support.profiles import examples

from quaestor_actors.core.balancing.live_view import (
    Event,
    HealthChanged,
    LoadReported,
    LoadRequestFailed,
    LocationListReplaced,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import Candidate, LeastLoaded
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Health

KEPT = LeastLoaded(recently_used_timeout_s=5.0, seed=3)


class Sorting:
    """The same order, but not a `KeyedRanking`, so each request sorts the candidates."""

    def rank(self, candidates: Sequence[Candidate], *, now: float) -> Sequence[Candidate]:
        return KEPT.rank(candidates, now=now)


PORTS = range(1, 7)
some_ports = st.sampled_from(PORTS)
reports = st.builds(
    LoadReport,
    request_capacity=st.integers(0, 3),
    current_requests=st.integers(0, 3),
    known_load_rate=st.sampled_from([None, None, 0.0, 0.5, 1.0]),
)


class AnyInterleaving(RuleBasedStateMachine):
    @initialize()
    def begin(self) -> None:
        self.incarnations = dict.fromkeys(PORTS, 1)
        self.story = Story(*map(self.one, PORTS), ranking=KEPT)
        self.sorting = Story(*map(self.one, PORTS), ranking=Sorting())
        for port in PORTS:
            self.serve(port, IDLE)

    def on(self, event: Event | LoadRequested) -> None:
        assert self.story.on(event) == self.sorting.on(event)

    def one(self, port: int) -> Registration:
        one = registration(port, incarnation=self.incarnations[port])
        return replace(one, location=replace(one.location, host_name=f"host{port % 3}"))

    @rule(ports=st.sets(some_ports), restarted=some_ports)
    def relist(self, ports: set[int], restarted: int) -> None:
        self.incarnations[restarted] += 1
        self.on(LocationListReplaced(registrations=tuple(map(self.one, ports))))

    @rule(port=some_ports, report=reports)
    def serve(self, port: int, report: LoadReport) -> None:
        for story in (self.story, self.sorting):
            story.serve(self.one(port), report=report)

    @rule(port=some_ports, report=reports)
    def report(self, port: int, report: LoadReport) -> None:
        self.on(LoadReported(registration=self.one(port), report=report))

    @rule(port=some_ports)
    def renew(self, port: int) -> None:
        entry = self.story.view.find_entry(self.one(port))
        if entry is not None and entry.candidate is not None:
            self.on(LoadReported(registration=self.one(port), report=entry.candidate.report))

    @rule(port=some_ports)
    def ask(self, port: int) -> None:
        self.on(LoadRequested(registration=self.one(port)))

    @rule(port=some_ports, health=st.sampled_from(Health))
    def judge(self, port: int, health: Health) -> None:
        self.on(HealthChanged(registration=self.one(port), health=health, detail="seen"))

    @rule(port=some_ports)
    def fail(self, port: int) -> None:
        self.on(LoadRequestFailed(registration=self.one(port), reason="no answer"))

    @rule(seconds=st.sampled_from([0.1, 1.0, 4.9, 5.0, 9.9, 10.0]))
    def grow_old(self, seconds: float) -> None:
        self.story.now = self.sorting.now = self.story.now + seconds

    @rule(count=st.sampled_from([1, 1, 1, 2, 9, 0]), times=st.integers(1, 8))
    def hand_out(self, count: int, times: int) -> None:
        for _ in range(times):
            assert self.story.top(count) == self.sorting.top(count)


AnyInterleaving.TestCase.settings = settings(max_examples=examples(100), stateful_step_count=40)
test_any_interleaving = AnyInterleaving.TestCase
