"""Answers requests for the best locations of a service from the live view, and counts each hand-out as load.

A location that was handed out counts as having one more request until its load report includes that request. So two
clients that ask at the same moment are sent to different locations. A client may never call, so a hand-out also ends
when the location reports that it is still idle. A silent location keeps it for longer, because it may hang.

The hand-outs and the order of the locations change in place, because each request changes them.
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
    Event,
    LiveLocation,
    LiveView,
    LoadReported,
    LoadRequestFailed,
    LocationListReplaced,
    LocationsAddedOrRemoved,
    ServiceLocations,
    decide,
    get_service_key,
)
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.load_schedule import CLIENT_ARRIVAL_S
from quaestor_actors.core.balancing.ranking import Candidate, IncrementalRanking, KeyedRanking, Ranking, RankingUpdate
from quaestor_actors.core.location import Location

HAND_OUT_LIFETIME_S = 1.0
"""The seconds after which a hand-out stops counting as load, whatever the location reports."""

_HAND_OUT_BUCKET_COUNT = 32
"""The number of time buckets in which the hand-outs of one lifetime are counted."""

_NO_SHARES: Mapping[Location, float] = MappingProxyType({})


@dataclass(slots=True)
class _HandOuts:
    """The hand-outs of a location that its load report does not include yet, counted in time buckets."""

    bucket_times: list[float] = field(default_factory=list)
    """The time of the first hand-out in each bucket, the oldest first."""
    bucket_counts: list[int] = field(default_factory=list)
    total: int = 0
    total_at_last_poll: int = 0
    """How many of them were made before the last call of `ReportLoad`, whose answer may include their requests."""
    last_at: float | None = None
    report_expires_at: float = math.inf
    """When the report by which the location was last ranked gets too old; infinity if it was too old then."""

    def add(self, lifetime_s: float, now: float) -> None:
        """Count a hand-out, and drop those whose lifetime is over."""
        times, self.last_at = self.bucket_times, now
        if not times or now >= times[-1] + lifetime_s / _HAND_OUT_BUCKET_COUNT:
            if times and times[0] <= now - lifetime_s:
                self.drop_oldest(sum(self.bucket_counts[: bisect_right(times, now - lifetime_s)]))
            times.append(now)
            self.bucket_counts.append(0)
        self.bucket_counts[-1] += 1
        self.total += 1

    def drop_oldest(self, number: int) -> None:
        """Drop the oldest `number` hand-outs, or all if there are fewer."""
        number, counts = min(number, self.total), self.bucket_counts
        self.total -= number
        self.total_at_last_poll = max(self.total_at_last_poll - number, 0)
        while counts and number >= counts[0]:
            number -= counts.pop(0)
            del self.bucket_times[0]
        if number:
            counts[0] -= number

    def drop_those_in_report(self, before: LoadReport, after: LoadReport) -> None:
        """Drop the hand-outs whose requests a changed load report includes."""
        if before.started_requests is not None and after.started_requests is not None:
            self.drop_oldest(max(after.started_requests - before.started_requests, 0))
        else:
            # Any change may mean that they arrived, but the answer cannot include hand-outs made after the call.
            self.drop_oldest(self.total_at_last_poll)

    def are_unused(self, report: LoadReport, now: float) -> bool:
        """Return whether a new report shows that the clients of these hand-outs have not called.

        Only an idle location shows that, because a busy one may have their requests in a queue that it does not count.
        """
        if not self.total or self.last_at is None or now < self.last_at + CLIENT_ARRIVAL_S:
            return False
        return report.started_requests is not None and not report.current_requests


@dataclass(slots=True)
class _RequestedService:
    """The hand-outs and the order of a service for whose best locations a client has asked."""

    hand_outs: defaultdict[Location, _HandOuts] = field(default_factory=lambda: defaultdict(_HandOuts))
    order: IncrementalRanking | None = None
    """The sorted locations, or None if the next request has to sort them all."""
    outdated_locations: set[Location] = field(default_factory=set)
    """The locations that have changed since `order` was updated.

    The next request ranks them. So an event costs no sorting, and an exception in a ranking fails only that request.
    """

    def mark_outdated(self, location: Location) -> None:
        """Have the next request rank a location again."""
        if self.order is not None:
            self.outdated_locations.add(location)
            if len(self.outdated_locations) > len(self.order):
                # Sorting all is no slower now, and removed locations do not pile up while nobody asks.
                self.order = None
                self.outdated_locations.clear()


class TopLocations:
    """Keeps the live view, and hands out the best locations of its services.

    Times are seconds of a monotonic clock, and must not decrease. The caller makes one call at a time. Any thread may
    read `view` and call `find_candidate`.
    """

    def __init__(
        self, ranking: Ranking, *, load_report_max_age_s: float, hand_out_lifetime_s: float = HAND_OUT_LIFETIME_S
    ) -> None:
        """Start with an empty view. A load report older than `load_report_max_age_s` does not count."""
        self.view = LiveView()
        self._ranking = ranking
        self._keyed_ranking = ranking if isinstance(ranking, KeyedRanking) else None
        self._report_max_age_s = load_report_max_age_s
        self._hand_out_lifetime_s = hand_out_lifetime_s
        self._requested_services = defaultdict[tuple[str, str], _RequestedService](_RequestedService)

    def apply_event(self, event: Event, *, now: float) -> tuple[Effect, ...]:
        """Apply an event to the view, and return the effects to perform in order."""
        before = self.view
        self.view, effects = decide(before, event, now=now)
        if isinstance(event, LocationListReplaced | LocationsAddedOrRemoved):
            for effect in effects:
                if isinstance(effect, DisconnectLocation):
                    self._forget_location(effect.registration.location)
        elif (service := self._requested_services.get(get_service_key(event.registration.location))) is not None:
            old, new = (each.find_live_location(event.registration) for each in (before, self.view))
            if old is not None and new is not None:
                self._follow_entry(service, old, new, event, now=now)
        return effects

    def record_load_poll(self, location: Location) -> None:
        """Record that a `ReportLoad` call to a location has begun. Its answer cannot include later hand-outs."""
        if (hand_outs := self._find_hand_outs(location)) is not None:
            hand_outs.total_at_last_poll = hand_outs.total

    def has_unreported_hand_outs(self, location: Location, *, now: float) -> bool:
        """Return whether a location has hand-outs that still count as load."""
        hand_outs = self._find_hand_outs(location)
        if hand_outs is None or not hand_outs.total:
            return False
        return now < hand_outs.bucket_times[-1] + self._hand_out_lifetime_s

    def discover_top(
        self,
        key: tuple[str, str],
        max_count: int,
        *,
        now: float,
        shares: Mapping[Location, float] = _NO_SHARES,
        drawn_location: Location | None = None,
    ) -> tuple[Location, ...]:
        """Return the best offered locations of a service, or its busy ones if it offers none, and count the hand-outs.

        Args:
            key: The scope and the name of the service, which must match exactly.
            max_count: Maximum number of locations; 0 means all.
            now: The time.
            shares: The locations that get a fixed share of the calls, whatever their load. They come last.
            drawn_location: The one of them that gets this call.
        """
        locations = self.view.services.get(key)
        if locations is None:
            return ()
        service = self._requested_services[key]
        count = max_count and max_count + len(shares)
        # For all locations, sorting is faster: the kept order would have to move every one of them afterwards.
        if count and self._keyed_ranking is not None:
            order = service.order
            if order is None or service.outdated_locations or now >= order.next_rerank_at:
                order = self._update_order(self._keyed_ranking, service, locations, now)
            if count == 1 and (first := order.find_best_candidate()) is not None:
                self._hand_out_best(service, order, first, now)
                return (first.location,)
            best: Sequence[Candidate] = order.list_best_candidates(count, now=now)
        else:
            updates = (self._build_ranking_update(service, locations, each, now) for each in locations)
            best = self._ranking.rank([each.candidate for each in updates if each.candidate is not None], now=now)
        if not best and (busy := self._list_busy_candidates(locations)):
            best = self._ranking.rank(busy, now=now)
        found = [each.location for each in best[: count or None]]
        if shares:
            found.sort(key=lambda each: (each != drawn_location, -shares.get(each, math.inf)))
            del found[max_count or len(found) :]
        self._count_hand_outs(service, found, now)
        return tuple(found)

    def record_remote_hand_outs(self, locations: Sequence[Location], *, now: float) -> None:
        """Count the hand-outs that another balancer process has made.

        The locations are of one service, and each occurs as often as it was handed out. Those that are not offered here
        are ignored.
        """
        if locations and (known := self.view.services.get(key := get_service_key(locations[0]))) is not None:
            offered = (each for each in locations if (entry := known.get(each)) is not None and entry.is_offered)
            self._count_hand_outs(self._requested_services[key], offered, now)

    def find_candidate(self, entry: LiveLocation) -> Candidate | None:
        """Return an entry's last load report with its hand-outs since then, or None if it cannot be ranked."""
        candidate = entry.ranking_candidate or entry.fallback_candidate_while_busy
        hand_outs = self._find_hand_outs(entry.registration.location)
        if candidate is None or hand_outs is None or hand_outs.last_at is None:
            return candidate
        return candidate.handed_out_to(hand_outs.total, now=hand_outs.last_at)

    def _find_hand_outs(self, location: Location) -> _HandOuts | None:
        service = self._requested_services.get(get_service_key(location))
        return None if service is None else service.hand_outs.get(location)

    def _forget_location(self, location: Location) -> None:
        key = get_service_key(location)
        if key not in self.view.services:
            self._requested_services.pop(key, None)
        elif (service := self._requested_services.get(key)) is not None:
            service.hand_outs.pop(location, None)
            service.mark_outdated(location)

    def _follow_entry(
        self, service: _RequestedService, before: LiveLocation, after: LiveLocation, event: Event, *, now: float
    ) -> None:
        """Update the hand-outs and the order after an event about one location."""
        location, old, new = after.registration.location, before.ranking_candidate, after.ranking_candidate
        # Most reports repeat the last one. They do not change the order, unless the last one was already too old.
        if old is not new or before.is_load_report_stale(self._report_max_age_s, now=now):
            service.mark_outdated(location)
        if (hand_outs := service.hand_outs.get(location)) is None:
            return
        if new is None and after.fallback_candidate_while_busy is None:
            del service.hand_outs[location]
        elif isinstance(event, LoadRequestFailed) or (old is None and new is not None):
            hand_outs.drop_oldest(hand_outs.total)
        elif isinstance(event, LoadReported) and hand_outs.are_unused(event.report, now):
            hand_outs.drop_oldest(hand_outs.total)
            service.mark_outdated(location)
        elif old is not None and new is not None and old is not new:
            hand_outs.drop_those_in_report(old.report, new.report)

    def _update_order(
        self, ranking: KeyedRanking, service: _RequestedService, locations: ServiceLocations, now: float
    ) -> IncrementalRanking:
        # The service has no order meanwhile, so that none is used again after the ranking has raised an exception.
        order, outdated, service.order = service.order, service.outdated_locations, None
        if order is None:
            order = IncrementalRanking(ranking)
            outdated.update(locations)
        if due := order.pop_locations_due_for_reranking(now=now):
            outdated.update(due)
        if outdated:
            updates = [self._build_ranking_update(service, locations, each, now) for each in outdated]
            outdated.clear()
            order.update(updates, now=now)
        service.order = order
        return order

    def _hand_out_best(
        self, service: _RequestedService, order: IncrementalRanking, best: Candidate, now: float
    ) -> None:
        hand_outs = service.hand_outs[best.location]
        hand_outs.add(self._hand_out_lifetime_s, now)
        candidate = Candidate(
            location=best.location,
            report=best.report,
            is_stale=best.is_stale,
            handed_out=hand_outs.total,
            last_handed_out_at=now,
        )
        valid_until = min(hand_outs.report_expires_at, hand_outs.bucket_times[-1] + self._hand_out_lifetime_s)
        try:
            order.replace_best_candidate(candidate, valid_until=valid_until, now=now)
        except Exception:
            # A user's ranking has failed, so the client gets no location.
            hand_outs.drop_oldest(1)
            service.order = None
            raise

    def _count_hand_outs(self, service: _RequestedService, locations: Iterable[Location], now: float) -> None:
        for location in locations:
            service.hand_outs[location].add(self._hand_out_lifetime_s, now)
            service.mark_outdated(location)

    def _list_busy_candidates(self, locations: ServiceLocations) -> list[Candidate]:
        """Return the locations that are too busy to report their load, with their last reports."""
        busy = (entry for entry in locations.values() if entry.fallback_candidate_while_busy is not None)
        return [candidate for entry in busy if (candidate := self.find_candidate(entry)) is not None]

    def _build_ranking_update(
        self, service: _RequestedService, locations: ServiceLocations, location: Location, now: float
    ) -> RankingUpdate:
        """Return a location's current ranking candidate, and the time until which it stays valid."""
        entry = locations.get(location)
        if entry is None or entry.ranking_candidate is None or entry.load_reported_at is None or not entry.is_offered:
            return RankingUpdate(location, None)
        stale_at = entry.load_reported_at + self._report_max_age_s
        is_stale, count, hand_outs = now >= stale_at, 0, service.hand_outs[location]
        valid_until = hand_outs.report_expires_at = math.inf if is_stale else stale_at
        # All expire with the last bucket. Earlier ones expire at the next hand-out, as each move costs time.
        if hand_outs.total and now < (expires_at := hand_outs.bucket_times[-1] + self._hand_out_lifetime_s):
            count, valid_until = hand_outs.total, min(valid_until, expires_at)
        report = entry.ranking_candidate.report
        candidate = Candidate(
            location=location, report=report, is_stale=is_stale, handed_out=count, last_handed_out_at=hand_outs.last_at
        )
        return RankingUpdate(location, candidate, valid_until)
