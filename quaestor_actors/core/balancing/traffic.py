"""Tracks the calls to each service, and reduces the share of members that fail or have just started.

A server that counts its own calls reports the counts with its load. Clients report their calls too, through the SDK's
channels or the load reports of xDS. Their counts are the only ones for servers that do not count. They also include
failures that the server's methods never see, such as a response that gRPC cannot encode. From the counts,
`core.balancing.ejection` decides which members to eject. A new member's share may grow in steps (slow start).

The state changes in place, because each load report changes the counts.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import field
from types import MappingProxyType
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import (
    ERROR_RATE_HALF_LIFE_S,
    SESSION_AFFINITY_EJECTION_MARGIN,
    CallCounts,
    EjectionTracker,
    MemberErrorStats,
    pick_member_by_share,
)
from quaestor_actors.core.balancing.live_view import get_service_key
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.orca import OrcaLoad, compute_weights
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.util.data_classes import dataclass

DEFAULT_REQUEST_CAPACITY = 4
"""The default number of concurrent calls at which a member is full.

It applies if neither the member nor its service names a capacity.
"""

SLOW_START_STEPS = 10
"""The number of steps in which a new member's share grows.

Each step causes an update for all clients.
"""

CLIENT_REPORT_TTL_S = 3.0
"""The seconds after a client's last report during which its running calls still count."""

DUPLICATE_FAILURE_REPORT_WINDOW_S = 5.0
"""The seconds within which a server's and a client's failure report count as the same failure."""

WITNESS_S = 5.0
"""The seconds for which one network's success at a member outweighs the failures that only another network reports."""

FAILURE_MEMORY_S = 60.0
"""The seconds for which a failure from one network confirms those that another reports."""

REMOVED_MEMBER_RETENTION_S = 600.0
"""The seconds for which the call counts of removed members are kept."""

ServiceKey = tuple[str, str]
"""A scope and a service name."""

_NO_SHARES: Mapping[Location, float] = MappingProxyType({})


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationEjected:
    """The location fails clearly more calls than its siblings, and gets hardly any from now on."""

    registration: Registration
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationRestored:
    """The event that a previously ejected location has its full share of the calls again."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class SharesChanged:
    """The shares of a service's members have changed, so its clients need an update."""

    service: ServiceKey


Effect = LocationEjected | LocationRestored | SharesChanged


def name_client(peer: str, own_name: str) -> str:
    """Return a client's name in reports: its network, which is gRPC's `peer` without the port, a slash and its own."""
    return f"{peer.rpartition(':')[0]}/{own_name}"


class ClientReport(NamedTuple):
    """One client's report about its calls to a service."""

    client: str
    """The result of `name_client`."""
    service: ServiceKey
    ended_calls: Mapping[Location, CallCounts]
    """The calls that have ended since the client's previous report, by location."""
    running_calls: Mapping[Location, int]
    counts_caller_errors_as_failures: bool = False
    """Whether the client counts every status but OK as a failure, even those that the caller caused."""


@dataclass(slots=True, kw_only=True)
class _MemberTraffic:
    registration: Registration
    is_usable: bool
    slow_start_at: float | None
    """The time at which the member's slow start began, or None if it is not in a slow start."""
    report: LoadReport | None = None
    self_reported_calls: CallCounts | None = None
    """The call counts that the member has reported itself, or None if it has reported none."""
    orca_load: OrcaLoad | None = None
    own_minus_client_reported_failures: int = 0
    """The number of failures that the member has reported, minus the number that its clients have."""
    last_one_sided_failure_report_at: float = -math.inf
    succeeded_at: dict[str, float] = field(default_factory=dict)
    failed_at: dict[str, float] = field(default_factory=dict)
    """When the last two networks reported a failed call here. `succeeded_at` has the same for successes."""

    def is_failure_local(self, network: str, calls: CallCounts, *, now: float) -> bool:
        """Record a client's calls, and return whether they fail only from its network."""
        for times, count in (
            (self.failed_at, calls.failed_calls),
            (self.succeeded_at, calls.ended - calls.failed_calls),
        ):
            if count > 0:
                times.pop(network, None)
                times[network] = now
                if len(times) > 2:  # noqa: PLR2004 - enough to know the latest of another network
                    del times[next(iter(times))]
        succeeded_at, failed_at = (
            max((at for other, at in times.items() if other != network), default=-math.inf)
            for times in (self.succeeded_at, self.failed_at)
        )
        return calls.failed_calls > 0 and now < succeeded_at + WITNESS_S and now >= failed_at + FAILURE_MEMORY_S

    def count_newly_reported_failures(self, failed: int, *, is_own: bool, now: float) -> int:
        """Record failures reported by the member or by a client, and return how many of them are new.

        A failure is not new if the other of the two has already reported it.
        """
        if not failed:
            return 0
        sign = 1 if is_own else -1
        before = (
            sign * self.own_minus_client_reported_failures
            if now < self.last_one_sided_failure_report_at + DUPLICATE_FAILURE_REPORT_WINDOW_S
            else 0
        )
        self.own_minus_client_reported_failures = sign * (before + failed)
        if before + failed > 0:
            self.last_one_sided_failure_report_at = now
        return max(0, failed + min(before, 0))


@dataclass(slots=True, kw_only=True)
class _ServiceTraffic:
    spec: ServiceSpec
    members: dict[Location, _MemberTraffic] = field(default_factory=dict)
    ejection_tracker: EjectionTracker[Location] = field(default_factory=EjectionTracker)
    shares: Mapping[Location, float] = field(default_factory=dict)
    shares_overriding_load_ranking: Mapping[Location, float] = field(default_factory=dict)
    """The shares of the members that get calls at random by their share, and not by their load.

    These are the members in `shares`, plus each member whose last calls have failed, with the normal share of 1.
    """
    is_failing: bool = False
    slow_start_locations: set[Location] = field(default_factory=set)
    ejected_locations: set[Location] = field(default_factory=set)
    """The ejected locations for which `LocationEjected` was already emitted."""
    client_reports: dict[str, tuple[float, Mapping[Location, int]]] = field(default_factory=dict)
    """The time and the running calls of each client's last report, the oldest first."""
    running_calls: Counter[Location] = field(default_factory=Counter)
    """The running calls of all clients together, by location."""
    orca_weights: Mapping[Location, float] | None = None
    """The cached weight of each member by its ORCA reports, or None if they must be computed again."""


class TrafficTracker:
    """Tracks the calls to the members of all services, and computes each member's share of the calls.

    Times are seconds of a monotonic clock. Another thread may call the read-only methods, except `find_orca_weight`.
    """

    def __init__(self, find_spec: Callable[[ServiceKey], ServiceSpec]) -> None:
        """Start without members."""
        self._find_service_spec = find_spec
        self._services: dict[ServiceKey, _ServiceTraffic] = {}
        self._services_needing_periodic_updates: set[ServiceKey] = set()
        """The services whose state changes with time, and so must be updated periodically."""
        self._removed_member_calls: dict[ServiceKey, tuple[float, CallCounts]] = {}

    @property
    def needs_ticks(self) -> bool:
        """Whether any service's state changes with time, so that `advance` must be called periodically."""
        return bool(self._services_needing_periodic_updates)

    def track_member(self, registration: Registration, *, is_usable: bool, is_new: bool, now: float) -> list[Effect]:
        """Start tracking a member that serves, or update whether it is usable.

        Args:
            registration: The member; it may be known already.
            is_usable: Whether clients may be sent to it.
            is_new: Whether it has just started. A balancer that starts does not know the age of the members.
            now: The time.
        """
        location = registration.location
        key = get_service_key(location)
        if (service := self._services.get(key)) is None:
            service = self._services[key] = _ServiceTraffic(spec=self._find_service_spec(key))
            if service.spec.affinity_key is not None:
                service.ejection_tracker.error_rate_margin = SESSION_AFFINITY_EJECTION_MARGIN
        if (member := service.members.get(location)) is None:
            slow_start_at = now if is_new and service.spec.slow_start_s else None
            service.members[location] = _MemberTraffic(
                registration=registration, is_usable=is_usable, slow_start_at=slow_start_at
            )
            if slow_start_at is not None:
                service.slow_start_locations.add(location)
        elif member.is_usable != is_usable:
            member.is_usable = is_usable
        else:
            return []
        return self._update_shares(key, service, now)

    def forget_member(self, registration: Registration, *, now: float) -> list[Effect]:
        """Stop tracking a member that no longer serves.

        The next process at its address starts without a history.
        """
        location = registration.location
        key = get_service_key(location)
        service = self._services.get(key)
        if service is None or service.members.pop(location, None) is None:
            return []
        self._record_removed_member(key, service.ejection_tracker.describe_member(location), now)
        service.ejection_tracker.forget_member(location)
        service.slow_start_locations.discard(location)
        service.ejected_locations.discard(location)
        service.orca_weights = None
        if service.members:
            return self._update_shares(key, service, now)
        del self._services[key]
        self._services_needing_periodic_updates.discard(key)
        return []

    def record_load_report(self, location: Location, report: LoadReport, *, now: float) -> list[Effect]:
        """Record a member's load report, and count the calls that have ended since its previous report."""
        key = get_service_key(location)
        service, member = self._find_member(location)
        if service is None or member is None:
            return []
        member.report = report
        before, failed = member.self_reported_calls, report.failed_requests
        member.self_reported_calls = None if failed is None else CallCounts(report.answered_requests + failed, failed)
        if before is None or member.self_reported_calls is None:
            return []
        calls = member.self_reported_calls.subtract(before)
        # Lower counts are those of a successor on the same port.
        if not calls.ended or not 0 <= calls.failed_calls <= calls.ended:
            return []
        known = calls.failed_calls - member.count_newly_reported_failures(calls.failed_calls, is_own=True, now=now)
        return self._record_calls(key, service, [(location, calls.subtract(CallCounts(known, known)))], now)

    def clear_load_report(self, location: Location) -> None:
        """Clear the stored load report of a member that refuses to report its load.

        An earlier process on its port may have sent the report.
        """
        _, member = self._find_member(location)
        if member is not None:
            member.report = member.self_reported_calls = None

    def record_client_report(self, report: ClientReport, *, now: float) -> list[Effect]:
        """Record a client's calls. For a member that counts its own calls, only additional failures count."""
        if (service := self._services.get(report.service)) is None:
            return []
        _forget_running_calls_of_client(service, report.client)
        if running := {
            each: count for each, count in report.running_calls.items() if count and each in service.members
        }:
            service.client_reports[report.client] = now, running
            service.running_calls.update(running)
            self._services_needing_periodic_updates.add(report.service)
        results, network = [], report.client.partition("/")[0]
        for location, (ended, failed) in report.ended_calls.items():
            member = service.members.get(location)
            if member is None or member.is_failure_local(network, CallCounts(ended, failed), now=now):
                continue
            if member.self_reported_calls is None:
                results.append((location, CallCounts(ended, min(failed, ended))))
            elif not report.counts_caller_errors_as_failures:
                unseen = member.count_newly_reported_failures(min(failed, ended), is_own=False, now=now)
                results.append((location, CallCounts(unseen, unseen)))
        return self._record_calls(report.service, service, results, now)

    def record_orca_load(self, location: Location, load: OrcaLoad | None) -> None:
        """Record a member's ORCA load report, or clear it if `load` is None.

        This is for members that send no load reports of their own.
        """
        service, member = self._find_member(location)
        if service is not None and member is not None:
            member.orca_load = (
                load if load is None or member.orca_load is None else member.orca_load.with_newer_report(load)
            )
            service.orca_weights = None

    def advance(self, now: float) -> list[Effect]:
        """Begin the due probations and slow start steps, and drop the expired reports of clients."""
        effects: list[Effect] = []
        for key in list(self._services_needing_periodic_updates):
            service = self._services[key]
            for client in [
                client for client, (at, _) in service.client_reports.items() if now >= at + CLIENT_REPORT_TTL_S
            ]:
                _forget_running_calls_of_client(service, client)
            service.ejection_tracker.advance(now)
            effects += self._update_shares(key, service, now)
        return effects

    def find_shares(self, service: ServiceKey) -> Mapping[Location, float]:
        """Return the share of each member of a service that gets fewer calls than its siblings.

        A share of 0 means no calls. At least one usable member has the full share of 1.
        """
        found = self._services.get(service)
        return _NO_SHARES if found is None else found.shares

    def is_failing(self, service: ServiceKey) -> bool:
        """Return whether the last calls have failed at every member of a service."""
        return (found := self._services.get(service)) is not None and found.is_failing

    def pick_member_by_share_not_load(
        self, service: ServiceKey, chance: Callable[[], float]
    ) -> tuple[Mapping[Location, float], Location | None]:
        """Draw by lot whether the next call goes to a member that is chosen by its share instead of its load.

        Return the shares of all such members, and the drawn member. That is None if the call goes to one of the other
        members.
        """
        found = self._services.get(service)
        if found is None or not (shares := found.shares_overriding_load_ranking):
            return _NO_SHARES, None
        return shares, pick_member_by_share(shares, others=max(0, len(found.members) - len(shares)), chance=chance())

    def get_error_stats(self, location: Location, *, now: float | None = None) -> MemberErrorStats:
        """Return the call counts, error rate and ejection of a member.

        If `now` is given and the member's last calls were long ago, the error rate is None.
        """
        service, _ = self._find_member(location)
        return MemberErrorStats() if service is None else service.ejection_tracker.describe_member(location, now=now)

    def list_ejected_members(self) -> list[Location]:
        """Return the ejected members of all services."""
        trackers = [service.ejection_tracker for service in tuple(self._services.values())]
        return [
            each for one in trackers for each in one.reduced_shares if one.describe_member(each).ejection is not None
        ]

    def describe_departed(self, service: ServiceKey) -> CallCounts:
        """Return the summed recent call counts of the members that were lately removed from a service."""
        return self._removed_member_calls.get(service, (0.0, CallCounts()))[1]

    def has_session_affinity(self, service: ServiceKey) -> bool:
        """Return whether a service has an affinity key, so that its members get different kinds of calls."""
        return self._find_service_spec(service).affinity_key is not None

    def counts_failures(self, location: Location) -> bool:
        """Return whether a member reports its own counts of answered and failed calls.

        If so, all balancers have the same counts for it, except for further failures that their own clients report.
        """
        _, member = self._find_member(location)
        return member is not None and member.self_reported_calls is not None

    def find_load_report(self, location: Location) -> LoadReport | None:
        """Return a member's own last load report."""
        _, member = self._find_member(location)
        return None if member is None else member.report

    def estimate_load(self, location: Location) -> LoadReport:
        """Return a member's own load report, or else one from its ORCA reports and from its clients."""
        service, member = self._find_member(location)
        if service is None or member is None:
            return LoadReport(request_capacity=DEFAULT_REQUEST_CAPACITY, current_requests=0)
        return member.report or LoadReport(
            known_load_rate=None if member.orca_load is None else member.orca_load.utilization,
            request_capacity=service.spec.request_capacity or DEFAULT_REQUEST_CAPACITY,
            current_requests=service.running_calls[location],
        )

    def is_full(self, location: Location) -> bool:
        """Return whether a member is at its request capacity, so that further calls would have to wait."""
        load = self.estimate_load(location)
        if load.known_load_rate is not None:
            return load.known_load_rate >= 1
        return load.current_requests >= load.request_capacity

    def find_orca_weight(self, location: Location) -> float | None:
        """Return a member's weight by its ORCA reports, or None if it sends none.

        An average member has a weight of about 1.
        """
        service, _ = self._find_member(location)
        if service is None:
            return None
        if service.orca_weights is None:
            loads = {each: member.orca_load for each, member in service.members.items() if member.orca_load is not None}
            service.orca_weights = compute_weights(loads)
        return service.orca_weights.get(location)

    def _find_member(self, location: Location) -> tuple[_ServiceTraffic | None, _MemberTraffic | None]:
        service = self._services.get(get_service_key(location))
        return service, None if service is None else service.members.get(location)

    def _record_calls(
        self, key: ServiceKey, service: _ServiceTraffic, results: list[tuple[Location, CallCounts]], now: float
    ) -> list[Effect]:
        ejections = service.ejection_tracker
        shares, suspects = ejections.reduced_shares, ejections.failing_members
        ejections.record_calls(results, now=now)
        return (
            []
            if ejections.reduced_shares is shares and ejections.failing_members is suspects
            else self._update_shares(key, service, now)
        )

    def _update_shares(self, key: ServiceKey, service: _ServiceTraffic, now: float) -> list[Effect]:
        ejections, effects = service.ejection_tracker, list[Effect]()
        for location in service.ejected_locations - ejections.reduced_shares.keys():
            service.ejected_locations.remove(location)
            effects.append(LocationRestored(registration=service.members[location].registration))
        for location in ejections.reduced_shares.keys() - service.ejected_locations:
            if (ejection := ejections.describe_member(location).ejection) is not None:
                service.ejected_locations.add(location)
                registration = service.members[location].registration
                effects.append(LocationEjected(registration=registration, reason=ejection.reason))
        shares = _compute_shares(service, now)
        service.shares_overriding_load_ranking = {**dict.fromkeys(ejections.failing_members, 1.0), **shares}
        is_failing = len(ejections.failing_members) == len(service.members)
        if (shares, is_failing) != (service.shares, service.is_failing):
            service.shares, service.is_failing = shares, is_failing
            effects.append(SharesChanged(service=key))
        if service.slow_start_locations or service.client_reports or ejections.reduced_shares:
            self._services_needing_periodic_updates.add(key)
        else:
            self._services_needing_periodic_updates.discard(key)
        return effects

    def _record_removed_member(self, key: ServiceKey, errors: MemberErrorStats, now: float) -> None:
        while (
            self._removed_member_calls
            and now >= next(iter(self._removed_member_calls.values()))[0] + REMOVED_MEMBER_RETENTION_S
        ):
            del self._removed_member_calls[next(iter(self._removed_member_calls))]
        if errors.total_calls.ended:
            at, before = self._removed_member_calls.pop(key, (now, CallCounts()))
            # Earlier departures fade like earlier calls, so that the sum describes the last version.
            factor = 0.5 ** ((now - at) / ERROR_RATE_HALF_LIFE_S)
            self._removed_member_calls[key] = (
                now,
                errors.recent_calls.add(CallCounts(round(before.ended * factor), round(before.failed_calls * factor))),
            )


def _compute_shares(service: _ServiceTraffic, now: float) -> dict[Location, float]:
    """Return the share of each member that gets fewer calls because of ejection or slow start.

    The shares are relative to the largest share of a usable member.
    """
    shares = dict(service.ejection_tracker.reduced_shares)
    step_s = service.spec.slow_start_s / SLOW_START_STEPS
    for location in list(service.slow_start_locations):
        member = service.members[location]
        # All members take their steps at the same times.
        steps = 1 + int(now // step_s - (member.slow_start_at or 0.0) // step_s)
        if steps >= SLOW_START_STEPS:
            service.slow_start_locations.remove(location)
            member.slow_start_at = None
        else:
            shares[location] = min(shares.get(location, 1.0), steps / SLOW_START_STEPS)
    usable = (location for location, member in service.members.items() if member.is_usable)
    if not shares or any(location not in shares for location in usable):
        return shares
    largest = max((share for each, share in shares.items() if service.members[each].is_usable), default=0.0)
    return {location: share / largest for location, share in shares.items() if share < largest}


def _forget_running_calls_of_client(service: _ServiceTraffic, client: str) -> None:
    if (known := service.client_reports.pop(client, None)) is not None:
        service.running_calls -= Counter(known[1])
