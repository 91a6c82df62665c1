"""Steady calls on the stopped clock, as the clients of a simple tree report them to a balancer."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.traffic import ClientReport, TrafficTracker
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import ServiceSpec

REPORT_EVERY_S = 0.1


class SimpleTraffic:
    """Feeds a real `TrafficTracker`. Calls go to the members by their shares, and fail at even distances."""

    def __init__(self, *, calls_per_s: float, error_rate: Callable[[int], float], now: float) -> None:
        """Take the calls of each member with a full share, and the error rate by port."""
        self.counts = TrafficTracker(lambda service: ServiceSpec(name=service[1]))
        self._calls_per_s = calls_per_s
        self._error_rate = error_rate
        self._now = now
        self._members: dict[Location, Registration] = {}
        self._due = defaultdict[Location, float](float)
        self._failures_due = defaultdict[Location, float](float)

    def track_member(self, members: Mapping[Location, Registration], now: float) -> None:
        """Make the calls up to now, and go on with these members."""
        while self._now + REPORT_EVERY_S <= now:
            self._now += REPORT_EVERY_S
            for service in {(each.scope, each.service_name) for each in self._members}:
                shares = self.counts.find_shares(service)
                own = (each for each in self._members if each.service_name == service[1])
                calls = {each: self._call(each, shares.get(each, 1.0)) for each in own}
                self.counts.record_client_report(ClientReport("client", service, calls, {}), now=self._now)
            self.counts.advance(self._now)
        for location, registration in self._members.items():
            if members.get(location) != registration:
                self.counts.forget_member(registration, now=now)
        self._members = dict(members)
        for registration in members.values():
            self.counts.track_member(registration, is_usable=True, is_new=True, now=now)

    def _call(self, location: Location, share: float) -> CallCounts:
        ended, self._due[location] = divmod(self._due[location] + share * self._calls_per_s * REPORT_EVERY_S, 1)
        failing = self._failures_due[location] + ended * self._error_rate(location.port)
        failed, self._failures_due[location] = divmod(failing, 1)
        return CallCounts(int(ended), int(failed))
