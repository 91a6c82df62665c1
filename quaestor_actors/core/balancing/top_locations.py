"""Hands out the best locations of a service from the view of `live_view.py`, and counts each hand-out as load.

A location that was handed out has one more request until its load report includes that request. So two clients that
ask at the same moment get different locations. A client may never call, so a hand-out also ends when the location
reports that it is still idle. A silent location keeps it for longer, because it may hang.

A request takes the path `discover_top`, `_update_order` if anything has changed, `_hand_out_best`. A load report takes
`apply_event`, `_follow_entry`. Hand-outs and order change in place, because each request changes them.

Read `ranking.py` next, which says what "best" means.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType

from quaestor_actors.core.balancing.live_view import (
    DisconnectLocation,
    Effect,
    Entries,
    Event,
    LiveLocation,
    LiveView,
    LoadReported,
    LoadRequestFailed,
    RegistryEvent,
    ServiceKey,
    decide,
    get_service_key,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import Candidate, IncrementalRanking, KeyedRanking, Ranking, RankingUpdate
from quaestor_actors.core.balancing.timing import CLIENT_ARRIVAL_S
from quaestor_actors.core.location import Location

HAND_OUT_LIFETIME_S = 1.0
"""Then a hand-out stops counting as load, whatever the location reports."""

_BUCKETS_PER_LIFETIME = 32
_NO_SHARES: Mapping[Location, float] = MappingProxyType({})


class TopLocations:
    """Keeps the live view and the hand-outs. Times are monotonic seconds, and must not decrease.

    Make one call at a time. But any thread may read `view` and call `find_candidate`.
    """

    def __init__(self, ranking: Ranking, *, report_max_age_s: float, lifetime_s: float = HAND_OUT_LIFETIME_S) -> None:
        self.view = LiveView()
        self._ranking = ranking
        self._keyed_ranking = ranking if isinstance(ranking, KeyedRanking) else None
        self._report_max_age_s = report_max_age_s
        self._lifetime_s = lifetime_s
        self._services = defaultdict[ServiceKey, _Service](_Service)
        """Only those for which a client has asked."""

    # Requests

    def discover_top(
        self,
        key: ServiceKey,
        max_count: int,
        *,
        now: float,
        shares: Mapping[Location, float] = _NO_SHARES,
        drawn: Location | None = None,
    ) -> tuple[Location, ...]:
        """Hand out the best offered locations of a service, or else its busy ones. A `max_count` of 0 means all.

        The locations in `shares` get a fixed share of the calls, whatever their load. They come last, except for the
        one that is `drawn` for this call.
        """
        if (entries := self.view.services.get(key)) is None:
            return ()
        service = self._services[key]
        count = max_count and max_count + len(shares)
        # For all locations, sorting is faster: the kept order would have to move every one of them afterwards.
        if count and self._keyed_ranking is not None:
            order = service.order
            if order is None or service.outdated or now >= order.next_due_at:
                order = self._update_order(self._keyed_ranking, service, entries, now)
            if count == 1 and (first := order.find_best()) is not None:
                self._hand_out_best(service, order, first, now)
                return (first.location,)
            best: Sequence[Candidate] = order.list_best(count, now=now)
        else:
            updates = (self._build_update(service, entries, location, now) for location in entries)
            best = self._ranking.rank([each.candidate for each in updates if each.candidate is not None], now=now)
        if not best and (busy := self._list_busy(entries)):
            best = self._ranking.rank(busy, now=now)
        locations = [each.location for each in best[: count or None]]
        if shares:
            locations.sort(key=lambda each: (each != drawn, -shares.get(each, math.inf)))
            del locations[max_count or len(locations) :]
        self._hand_out(service, locations, now)
        return tuple(locations)

    def _update_order(
        self, ranking: KeyedRanking, service: _Service, entries: Entries, now: float
    ) -> IncrementalRanking:
        order, outdated = service.order, service.outdated
        # If the ranking raises an exception, its order must not be used again.
        service.order = None
        if order is None:
            order = IncrementalRanking(ranking)
            outdated.update(entries)
        if due := order.pop_due(now=now):
            outdated.update(due)
        if outdated:
            updates = [self._build_update(service, entries, location, now) for location in outdated]
            outdated.clear()
            order.update(updates, now=now)
        service.order = order
        return order

    def _build_update(self, service: _Service, entries: Entries, location: Location, now: float) -> RankingUpdate:
        """Join a location's last report with its hand-outs. The result is valid until either gets too old."""
        entry = entries.get(location)
        if entry is None or entry.candidate is None or entry.load_reported_at is None or not entry.is_offered:
            return RankingUpdate(location, None)
        report, hand_outs = entry.candidate.report, service.hand_outs[location]
        stale_at = entry.load_reported_at + self._report_max_age_s
        is_stale = now >= stale_at
        valid_until = hand_outs.report_stale_at = math.inf if is_stale else stale_at
        count = 0
        # All expire with the last bucket. Earlier ones expire at the next hand-out, as each move costs time.
        if hand_outs.total and now < (expires_at := hand_outs.times[-1] + self._lifetime_s):
            count, valid_until = hand_outs.total, min(valid_until, expires_at)
        candidate = Candidate(
            location=location, report=report, is_stale=is_stale, handed_out=count, last_handed_out_at=hand_outs.last_at
        )
        return RankingUpdate(location, candidate, valid_until)

    def _hand_out_best(self, service: _Service, order: IncrementalRanking, best: Candidate, now: float) -> None:
        hand_outs = service.hand_outs[best.location]
        hand_outs.add(self._lifetime_s, now)
        candidate = Candidate(
            location=best.location,
            report=best.report,
            is_stale=best.is_stale,
            handed_out=hand_outs.total,
            last_handed_out_at=now,
        )
        valid_until = min(hand_outs.report_stale_at, hand_outs.times[-1] + self._lifetime_s)
        try:
            order.replace_best(candidate, valid_until=valid_until, now=now)
        except Exception:
            # A user's ranking has failed, so the client gets no location.
            hand_outs.drop_oldest(1)
            service.order = None
            raise

    def _hand_out(self, service: _Service, locations: Iterable[Location], now: float) -> None:
        for location in locations:
            service.hand_outs[location].add(self._lifetime_s, now)
            service.mark_outdated(location)

    def _list_busy(self, entries: Entries) -> list[Candidate]:
        busy = (entry for entry in entries.values() if entry.busy_candidate is not None)
        return [candidate for entry in busy if (candidate := self.find_candidate(entry)) is not None]

    # Events

    def apply_event(self, event: Event, *, now: float) -> tuple[Effect, ...]:
        before = self.view
        self.view, effects = decide(before, event, now=now)
        if isinstance(event, RegistryEvent):
            for effect in effects:
                if isinstance(effect, DisconnectLocation):
                    self._forget(effect.registration.location)
        elif (service := self._services.get(get_service_key(event.registration.location))) is not None:
            old, new = before.find_entry(event.registration), self.view.find_entry(event.registration)
            if old is not None and new is not None:
                self._follow_entry(service, old, new, event, now)
        return effects

    def _follow_entry(
        self, service: _Service, before: LiveLocation, after: LiveLocation, event: Event, now: float
    ) -> None:
        location, old, new = after.registration.location, before.candidate, after.candidate
        # Most reports repeat the last one. They do not change the order, unless the last one was already too old.
        if old is not new or before.is_stale(self._report_max_age_s, now=now):
            service.mark_outdated(location)
        if (hand_outs := service.hand_outs.get(location)) is None:
            return
        if new is None and after.busy_candidate is None:
            del service.hand_outs[location]
        elif isinstance(event, LoadRequestFailed) or (old is None and new is not None):
            hand_outs.drop_oldest(hand_outs.total)
        elif isinstance(event, LoadReported) and hand_outs.are_unused(event.report, now):
            hand_outs.drop_oldest(hand_outs.total)
            service.mark_outdated(location)
        elif old is not None and new is not None and old is not new:
            hand_outs.drop_reported(old.report, new.report)

    def _forget(self, location: Location) -> None:
        key = get_service_key(location)
        if key not in self.view.services:
            self._services.pop(key, None)
        elif (service := self._services.get(key)) is not None:
            service.hand_outs.pop(location, None)
            service.mark_outdated(location)

    def record_load_poll(self, location: Location) -> None:
        """Record that a call of `ReportLoad` has begun. Its answer cannot include later hand-outs."""
        if (hand_outs := self._find_hand_outs(location)) is not None:
            hand_outs.before_poll = hand_outs.total

    def record_remote_hand_outs(self, locations: Sequence[Location], *, now: float) -> None:
        """Count another frontend's hand-outs of one service. A location occurs once for each."""
        if locations and (entries := self.view.services.get(key := get_service_key(locations[0]))) is not None:
            offered = (each for each in locations if (entry := entries.get(each)) is not None and entry.is_offered)
            self._hand_out(self._services[key], offered, now)

    # Questions

    def has_unreported_hand_outs(self, location: Location, *, now: float) -> bool:
        hand_outs = self._find_hand_outs(location)
        return hand_outs is not None and hand_outs.total > 0 and now < hand_outs.times[-1] + self._lifetime_s

    def find_candidate(self, entry: LiveLocation) -> Candidate | None:
        """Return an entry's last load report with its hand-outs since then, or None if it cannot be ranked."""
        candidate = entry.candidate or entry.busy_candidate
        hand_outs = self._find_hand_outs(entry.registration.location)
        if candidate is None or hand_outs is None or hand_outs.last_at is None:
            return candidate
        return candidate.handed_out_to(hand_outs.total, now=hand_outs.last_at)

    def _find_hand_outs(self, location: Location) -> _HandOuts | None:
        service = self._services.get(get_service_key(location))
        return None if service is None else service.hand_outs.get(location)


@dataclass(slots=True)
class _Service:
    hand_outs: defaultdict[Location, _HandOuts] = field(default_factory=lambda: defaultdict(_HandOuts))
    order: IncrementalRanking | None = None
    """None if the next request has to sort all locations."""
    outdated: set[Location] = field(default_factory=set)
    """The next request ranks them. So an event costs no sorting, and a ranking's exception fails only that request."""

    def mark_outdated(self, location: Location) -> None:
        if self.order is not None:
            self.outdated.add(location)
            if len(self.outdated) > len(self.order):
                # Sorting all is no slower now, and removed locations do not pile up while nobody asks.
                self.order = None
                self.outdated.clear()


@dataclass(slots=True)
class _HandOuts:
    """Those of one location that its load report does not include yet, counted in buckets of time."""

    times: list[float] = field(default_factory=list)
    """Of the first hand-out in each bucket, the oldest first."""
    counts: list[int] = field(default_factory=list)
    total: int = 0
    before_poll: int = 0
    """How many were made before the last call of `ReportLoad`, whose answer may include their requests."""
    last_at: float | None = None
    report_stale_at: float = math.inf
    """When the report by which the location was last ranked gets too old; infinity if it was too old then."""

    def add(self, lifetime_s: float, now: float) -> None:
        times = self.times
        self.last_at = now
        if not times or now >= times[-1] + lifetime_s / _BUCKETS_PER_LIFETIME:
            if times and times[0] <= now - lifetime_s:
                self.drop_oldest(sum(self.counts[: bisect_right(times, now - lifetime_s)]))
            times.append(now)
            self.counts.append(0)
        self.counts[-1] += 1
        self.total += 1

    def drop_oldest(self, number: int) -> None:
        number, counts = min(number, self.total), self.counts
        self.total -= number
        self.before_poll = max(self.before_poll - number, 0)
        while counts and number >= counts[0]:
            number -= counts.pop(0)
            del self.times[0]
        if number:
            counts[0] -= number

    def drop_reported(self, before: LoadReport, after: LoadReport) -> None:
        if before.started_requests is not None and after.started_requests is not None:
            self.drop_oldest(max(after.started_requests - before.started_requests, 0))
        else:
            # Any change may mean that they arrived, but the answer cannot include hand-outs made after the call.
            self.drop_oldest(self.before_poll)

    def are_unused(self, report: LoadReport, now: float) -> bool:
        """Return whether a new report shows that the clients have not called.

        Only an idle location shows that, because a busy one may have their requests in a queue that it does not count.
        """
        if not self.total or self.last_at is None or now < self.last_at + CLIENT_ARRIVAL_S:
            return False
        return report.started_requests is not None and not report.current_requests
