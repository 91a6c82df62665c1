"""A live view with its own clock, to which a test applies events."""

from __future__ import annotations

from typing import NamedTuple

from quaestor_actors.core.balancing.live_view import (
    Effect,
    Event,
    HealthChanged,
    LiveView,
    LoadReported,
    LocationListReplaced,
    discover,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import LeastLoaded, Ranking
from quaestor_actors.core.balancing.top_locations import TopLocations
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.member.state import Health

RANKING = LeastLoaded(recently_used_timeout_s=5.0)
IDLE = LoadReport(request_capacity=1, current_requests=0)
HAND_OUT_LIFETIME_S = 5.0


class LoadRequested(NamedTuple):
    """The step of a story in which a call of `ReportLoad` begins."""

    registration: Registration


def registration(port: int, *, incarnation: int = 1, service: str = "Worker", scope: str = "") -> Registration:
    location = Location(scope=scope, service_name=service, host_name="localhost", port=port)
    return Registration(location=location, incarnation=incarnation)


class Story:
    """A view, its effects, and a clock."""

    def __init__(self, *registrations: Registration, ranking: Ranking = RANKING) -> None:
        self.top_locations = TopLocations(ranking, lifetime_s=HAND_OUT_LIFETIME_S, report_max_age_s=10.0)
        self.now = 0.0
        self.effects: list[Effect] = []
        self.on(LocationListReplaced(registrations=registrations))

    @property
    def view(self) -> LiveView:
        return self.top_locations.view

    def on(self, *events: Event | LoadRequested) -> tuple[Effect, ...]:
        self.effects = []
        for event in events:
            if isinstance(event, LoadRequested):
                self.top_locations.record_load_poll(event.registration.location)
            else:
                self.effects += self.top_locations.apply_event(event, now=self.now)
        return tuple(self.effects)

    def serve(self, *registrations: Registration, report: LoadReport = IDLE) -> None:
        for each in registrations:
            self.on(HealthChanged(registration=each, health=Health.SERVING, detail="serving"))
            self.on(LoadRequested(registration=each), LoadReported(registration=each, report=report))

    def top(self, count: int = 1, *, service: str = "Worker", scope: str = "") -> list[int]:
        return [each.port for each in self.top_locations.discover_top((scope, service), count, now=self.now)]

    def count_hand_outs(self, one: Registration) -> int:
        entry = self.view.find_entry(one)
        assert entry is not None
        candidate = self.top_locations.find_candidate(entry)
        assert candidate is not None
        return candidate.handed_out

    def all(self, *, service: str = "Worker", scope: str = "", count: int = 0) -> list[int]:
        found = discover(self.view, (scope, service), max_count=count, shuffle=lambda _locations: None)
        return [location.port for location in found]

    def reason(self, one: Registration) -> str:
        entry = self.view.find_entry(one)
        assert entry is not None
        return entry.reason
