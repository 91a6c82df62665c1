"""A model of the live view under random events, including late ones and ones of old incarnations."""

from __future__ import annotations

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.live_view_story import LoadRequested, Story, registration
from support.profiles import examples

from quaestor_actors.core.balancing.live_view import (
    ConnectLocation,
    DisconnectLocation,
    Effect,
    Event,
    HealthChanged,
    LoadReported,
    LoadRequestFailed,
    LocationListReplaced,
    LocationOffered,
    LocationsAddedOrRemoved,
    LocationWithheld,
    OfferStatus,
    StartLoadMonitoring,
    StopLoadMonitoring,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.location import Registration
from quaestor_actors.core.member.state import Health


class AnyEvents(RuleBasedStateMachine):
    """Random events in any sequence, including late ones and ones of old incarnations."""

    ports = st.integers(1, 3)
    incarnations = st.integers(1, 3)

    @initialize()
    def begin(self) -> None:
        self.story = Story()
        self.registered: dict[int, int] = {}
        self.connected: set[Registration] = set()
        self.asking: set[Registration] = set()
        self.offered: set[Registration] = set()
        self.capacity: dict[Registration, int] = {}
        self.health: dict[Registration, Health] = {}
        self.busy: set[Registration] = set()
        self.unranked: set[Registration] = set()

    def happen(self, event: Event | LoadRequested) -> None:
        self.story.now += 0.5
        for effect in self.story.on(event):
            self.obey(effect)

    def obey(self, effect: Effect) -> None:
        one = effect.registration
        match effect:
            case ConnectLocation():
                self.connected.add(one)
            case DisconnectLocation():
                self.connected.remove(one)
                self.asking.discard(one)
            case StartLoadMonitoring():
                assert one in self.connected
                self.asking.add(one)
            case StopLoadMonitoring():
                self.asking.remove(one)
            case LocationOffered():
                assert one not in self.offered
                self.offered.add(one)
            case LocationWithheld():
                assert effect.reason
                self.offered.discard(one)

    @rule(registered=st.dictionaries(ports, incarnations))
    def relist(self, registered: dict[int, int]) -> None:
        wanted = self.register(registered)
        self.happen(LocationListReplaced(registrations=tuple(wanted)))

    @rule(added=st.dictionaries(ports, incarnations), removed=st.sets(ports))
    def update(self, added: dict[int, int], removed: set[int]) -> None:
        removed -= set(added)
        self.register({port: number for port, number in self.registered.items() if port not in removed} | added)
        self.happen(
            LocationsAddedOrRemoved(
                added=tuple(registration(port, incarnation=number) for port, number in added.items()),
                removed=tuple(registration(port).location for port in removed),
            )
        )

    def register(self, registered: dict[int, int]) -> set[Registration]:
        self.registered = registered
        wanted = {registration(port, incarnation=number) for port, number in registered.items()}
        self.capacity = {one: capacity for one, capacity in self.capacity.items() if one in wanted}
        self.health = {one: health for one, health in self.health.items() if one in wanted}
        self.busy &= wanted
        self.unranked &= wanted
        return wanted

    @rule(port=ports, incarnation=incarnations, health=st.sampled_from(Health))
    def judge(self, port: int, incarnation: int, health: Health) -> None:
        one = registration(port, incarnation=incarnation)
        # For a serving location, its load shows how busy it is.
        is_news = health is not Health.BUSY or self.health.get(one) is not Health.SERVING
        if self.registered.get(port) == incarnation and is_news:
            self.health[one] = health
            if health is not Health.SERVING:
                self.capacity.pop(one, None)
                self.busy.discard(one)
                self.unranked.discard(one)
            if health is Health.BUSY:
                self.busy.add(one)
        self.happen(HealthChanged(registration=one, health=health, detail=str(health)))

    @rule(port=ports, incarnation=incarnations)
    def ask(self, port: int, incarnation: int) -> None:
        self.happen(LoadRequested(registration=registration(port, incarnation=incarnation)))

    @rule(port=ports, incarnation=incarnations, capacity=st.integers(0, 2), current=st.integers(0, 2))
    def report(self, port: int, incarnation: int, capacity: int, current: int) -> None:
        one = registration(port, incarnation=incarnation)
        if self.health.get(one) is Health.SERVING:
            self.capacity[one] = capacity
            self.busy.discard(one)
            self.unranked.discard(one)
        report = LoadReport(request_capacity=capacity, current_requests=current)
        self.happen(LoadReported(registration=one, report=report))

    @rule(port=ports, incarnation=incarnations, kind=st.sampled_from(["hangs", "busy", "refuses"]))
    def fail(self, port: int, incarnation: int, kind: str) -> None:
        one = registration(port, incarnation=incarnation)
        is_busy, is_refusal = kind == "busy", kind == "refuses"
        if self.health.get(one) is Health.SERVING:
            could_work = self.capacity.pop(one, 0) > 0 or one in self.busy
            self.busy = self.busy | {one} if is_busy and could_work else self.busy - {one}
            self.unranked = self.unranked | {one} if is_refusal else self.unranked - {one}
        self.happen(
            LoadRequestFailed(registration=one, reason="no answer", is_busy=is_busy, reports_no_load=is_refusal)
        )

    @rule(count=st.integers(0, 3))
    def hand_out(self, count: int) -> None:
        found = self.story.top(count)
        there = len(self.offered or self.busy)
        assert len(found) == min(count or there, there)

    @invariant()
    def exactly_the_usable_are_offered(self) -> None:
        usable = {one for one, capacity in self.capacity.items() if capacity > 0}
        assert self.offered == usable
        assert sorted(self.story.all()) == sorted(one.location.port for one in usable | self.unranked or self.busy)

    @invariant()
    def effects_agree_with_the_view(self) -> None:
        entries = {entry.registration: entry for entry in self.story.view.iter_entries()}
        assert self.connected == set(entries)
        assert self.connected == {registration(port, incarnation=at) for port, at in self.registered.items()}
        assert self.asking == {one for one, entry in entries.items() if entry.health is Health.SERVING}
        for entry in entries.values():
            assert (entry.status is OfferStatus.OFFERED) == entry.is_offered
            assert entry.reason
            assert entry.candidate is None or self.story.count_hand_outs(entry.registration) >= 0


AnyEvents.TestCase.settings = settings(max_examples=examples(150), stateful_step_count=30)
test_any_events = AnyEvents.TestCase
