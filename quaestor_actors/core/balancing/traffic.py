"""Tracks the calls to each service, and reduces the share of members that fail or have just started.

A server that counts its own calls reports the counts with its load. Clients report their calls too, through the SDK's
channels or the load reports of xDS. Their counts are the only ones for servers that do not count. They also include
failures that the server's methods never see, such as a response that gRPC cannot encode. From the counts,
`ejection.py` decides which members to eject. A new member's share may grow in steps (slow start).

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
    AFFINITY_MARGIN,
    ERROR_RATE_HALF_LIFE_S,
    FAILURE_MEMORY_S,
    CallCounts,
    EjectionTracker,
    MemberErrorStats,
    pick_member_by_share,
)
from quaestor_actors.core.balancing.live_view import ServiceKey, get_service_key
from quaestor_actors.core.balancing.load import MAX_ORCA_VALUE, LoadReport, OrcaLoad
from quaestor_actors.core.balancing.timing import MAX_LONG_POLL_S
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import ServiceSpec
from quaestor_actors.util.data_classes import dataclass

DEFAULT_CAPACITY = 4
"""If neither the member nor its service names one. With a queue it is 1, because a server may not be thread-safe."""
SLOW_START_STEPS = 10
"""Each step causes an update for all clients."""
WITNESS_S = 5.0
"""Within this time, the reports of different sides describe the same moment.

So a server's and a client's report of a failure mean the same one. And one network's success at a member outweighs the
failures that only another network reports.
"""
DEPARTED_MEMORY_S = 600.0
ORCA_WEIGHT_BASE = 1.5
"""Weights are rounded to its powers, so that similar servers get equal ones."""
FULL_ORCA_WEIGHT = 0.1
"""That of a full server, compared with an idle one."""

Shares = Mapping[Location, float]
_NO_SHARES: Shares = MappingProxyType({})


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationEjected:
    registration: Registration
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationRestored:
    """An ejected location has its full share again."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class SharesChanged:
    service: ServiceKey


TrafficEffect = LocationEjected | LocationRestored | SharesChanged


def name_client(peer: str, own_name: str) -> str:
    """Return a client's name in reports: its network, which is gRPC's `peer` without the port, a slash and its own."""
    return f"{peer.rpartition(':')[0]}/{own_name}"


class ClientReport(NamedTuple):
    client: str
    """The result of `name_client`."""
    service: ServiceKey
    ended_calls: Mapping[Location, CallCounts]
    """Since the client's previous report."""
    running_calls: Mapping[Location, int]
    has_caller_errors: bool = False
    """The client counts every status but OK as a failure, even those that the caller has caused."""
    is_evidence: bool = True
    """False: the calls count only for the figures, and eject no member."""


class TrafficTracker:
    """Times are monotonic seconds. Another thread may ask the questions, except `find_orca_weight`."""

    def __init__(self, find_spec: Callable[[ServiceKey], ServiceSpec]) -> None:
        self._find_spec = find_spec
        self._services: dict[ServiceKey, _Service] = {}
        self._ticking: set[ServiceKey] = set()
        """The services whose state changes with time."""
        self._departed: dict[ServiceKey, tuple[float, CallCounts]] = {}
        self._uncollected: dict[ServiceKey, CallCounts] = {}

    def track_member(
        self, registration: Registration, *, is_usable: bool, is_new: bool, now: float
    ) -> list[TrafficEffect]:
        """Add a member that serves, or update whether it is usable.

        `is_new` means that it has just started. A balancer that starts does not know the age of the members.
        """
        location = registration.location
        key = get_service_key(location)
        if (service := self._services.get(key)) is None:
            service = self._services[key] = _Service(key, self._find_spec(key))
            if service.spec.affinity_key is not None:
                service.ejections.margin = AFFINITY_MARGIN
        if (member := service.members.get(location)) is None:
            service.members[location] = _Member(registration, is_usable, since=now)
            if is_new and service.spec.slow_start_s:
                service.in_slow_start.add(location)
        elif member.is_usable != is_usable:
            member.is_usable = is_usable
        else:
            return []
        return self._update_shares(service, now)

    def forget_member(self, registration: Registration, *, now: float) -> list[TrafficEffect]:
        """Let the next process at this location start without a history."""
        location = registration.location
        key = get_service_key(location)
        service = self._services.get(key)
        if service is None or service.members.pop(location, None) is None:
            return []
        self._record_departure(key, service.ejections.describe_member(location), now)
        service.ejections.forget_member(location)
        service.in_slow_start.discard(location)
        service.ejected.discard(location)
        service.orca_weights = None
        if service.members:
            return self._update_shares(service, now)
        del self._services[key]
        self._ticking.discard(key)
        return []

    def record_load_report(self, location: Location, report: LoadReport, *, now: float) -> list[TrafficEffect]:
        service, member = self._find(location)
        if service is None or member is None:
            return []
        member.report = report
        before, failed = member.own_counts, report.failed_requests
        member.own_counts = None if failed is None else CallCounts(report.answered_requests + failed, failed)
        if before is None or member.own_counts is None:
            return []
        calls = member.own_counts.subtract(before)
        # Lower counts are those of a successor on the same port.
        if not calls.ended or not 0 <= calls.failed_calls <= calls.ended:
            return []
        known = calls.failed_calls - member.count_new_failures(calls.failed_calls, is_own=True, now=now)
        return self._record_calls(service, [(location, calls.subtract(CallCounts(known, known)))], now)

    def clear_load_report(self, location: Location) -> None:
        """Drop the report of a member that refuses to send one. It may be that of an earlier process on its port."""
        _, member = self._find(location)
        if member is not None:
            member.report = member.own_counts = None

    def record_client_report(self, report: ClientReport, *, now: float) -> list[TrafficEffect]:
        """Record a client's calls. For a member that counts its own, only additional failures count."""
        if (service := self._services.get(report.service)) is None:
            return []
        service.forget_client(report.client)
        running = {each: count for each, count in report.running_calls.items() if count and each in service.members}
        if running:
            service.clients[report.client] = now, running
            service.running_calls.update(running)
            self._ticking.add(report.service)
        results, network = [], report.client.partition("/")[0]
        for location, (ended, failed) in report.ended_calls.items():
            member = service.members.get(location)
            if member is None or member.is_failure_local(network, ended, failed, now):
                continue
            if member.own_counts is None:
                results.append((location, CallCounts(ended, min(failed, ended))))
            elif not report.has_caller_errors:
                unseen = member.count_new_failures(min(failed, ended), is_own=False, now=now)
                results.append((location, CallCounts(unseen, unseen)))
        if not report.is_evidence:
            service.ejections.count_calls(results, now=now)
            return self._update_shares(service, now)
        return self._record_calls(service, results, now)

    def judge_streak(
        self, location: Location, *, has_failed: bool, is_evidence: bool, recent: Mapping[str, CallCounts], now: float
    ) -> list[TrafficEffect]:
        """Take the answers to a queue's calls in their order, after `record_client_report`.

        `recent` has the calls of the same kind, by address. Only a failure needs them.
        """
        service, member = self._find(location)
        if service is None or member is None:
            return []
        shares, members = service.ejections.reduced_shares, service.members.items() if has_failed else ()
        usable = {at: recent.get(at.address, CallCounts()) for at, one in members if one.is_usable}
        service.ejections.judge_streak(location, has_failed=has_failed, is_evidence=is_evidence, usable=usable, now=now)
        return [] if service.ejections.reduced_shares is shares else self._update_shares(service, now)

    def collect_calls(self) -> Mapping[ServiceKey, CallCounts]:
        """Return those that have been reported since the last time."""
        calls, self._uncollected = self._uncollected, {}
        return calls

    def record_orca_load(self, location: Location, load: OrcaLoad | None) -> None:
        service, member = self._find(location)
        if service is not None and member is not None:
            member.orca_load = load if load is None or member.orca_load is None else member.orca_load.merge(load)
            service.orca_weights = None

    @property
    def needs_ticks(self) -> bool:
        """Whether `advance` must be called periodically."""
        return bool(self._ticking)

    def advance(self, now: float) -> list[TrafficEffect]:
        """Begin the due probations and steps of slow start, and drop the expired reports of clients."""
        effects: list[TrafficEffect] = []
        for key in list(self._ticking):
            service = self._services[key]
            for client in [client for client, (at, _) in service.clients.items() if now >= at + MAX_LONG_POLL_S]:
                service.forget_client(client)
            service.ejections.advance(now)
            effects += self._update_shares(service, now)
        return effects

    def _record_calls(
        self, service: _Service, results: list[tuple[Location, CallCounts]], now: float
    ) -> list[TrafficEffect]:
        ejections = service.ejections
        shares, failing = ejections.reduced_shares, ejections.failing
        ejections.record_calls(results, now=now)
        for _, calls in results:
            if calls.ended:
                self._uncollected[service.key] = self._uncollected.get(service.key, CallCounts()).add(calls)
        if ejections.reduced_shares is shares and ejections.failing is failing:
            return []
        return self._update_shares(service, now)

    def _update_shares(self, service: _Service, now: float) -> list[TrafficEffect]:
        ejections, effects = service.ejections, list[TrafficEffect]()
        for location in service.ejected - ejections.reduced_shares.keys():
            service.ejected.remove(location)
            effects.append(LocationRestored(registration=service.members[location].registration))
        for location in ejections.reduced_shares.keys() - service.ejected:
            if (ejection := ejections.describe_member(location).ejection) is not None:
                service.ejected.add(location)
                registration = service.members[location].registration
                effects.append(LocationEjected(registration=registration, reason=ejection.reason))
        shares = service.compute_shares(now)
        service.fixed_shares = {**dict.fromkeys(ejections.failing, 1.0), **shares}
        is_failing = len(ejections.failing) == len(service.members)
        if (shares, is_failing) != (service.shares, service.is_failing):
            service.shares, service.is_failing = shares, is_failing
            effects.append(SharesChanged(service=service.key))
        if service.in_slow_start or service.clients or ejections.reduced_shares:
            self._ticking.add(service.key)
        else:
            self._ticking.discard(service.key)
        return effects

    def _record_departure(self, key: ServiceKey, errors: MemberErrorStats, now: float) -> None:
        while self._departed and now >= next(iter(self._departed.values()))[0] + DEPARTED_MEMORY_S:
            del self._departed[next(iter(self._departed))]
        if errors.total_calls.ended:
            at, before = self._departed.pop(key, (now, CallCounts()))
            # Earlier departures fade like earlier calls, so that the sum describes the last version.
            factor = 0.5 ** ((now - at) / ERROR_RATE_HALF_LIFE_S)
            faded = CallCounts(round(before.ended * factor), round(before.failed_calls * factor))
            self._departed[key] = now, errors.recent_calls.add(faded)

    # Questions

    def find_shares(self, key: ServiceKey) -> Shares:
        """Return the shares below 1, where 0 means no calls. At least one usable member has the full share."""
        service = self._services.get(key)
        return _NO_SHARES if service is None else service.shares

    def draw_member(self, key: ServiceKey, chance: Callable[[], float]) -> tuple[Shares, Location | None]:
        """Return the members that get calls by lot instead of by load, and the one that gets the next call, if any."""
        service = self._services.get(key)
        if service is None or not (shares := service.fixed_shares):
            return _NO_SHARES, None
        return shares, pick_member_by_share(shares, others=max(0, len(service.members) - len(shares)), chance=chance())

    def is_failing(self, key: ServiceKey) -> bool:
        """Return whether the last calls have failed at every member of a service."""
        return (service := self._services.get(key)) is not None and service.is_failing

    def get_error_stats(self, location: Location, *, now: float | None = None) -> MemberErrorStats:
        """With `now`, a member whose last calls were long ago has no error rate."""
        service, _ = self._find(location)
        return MemberErrorStats() if service is None else service.ejections.describe_member(location, now=now)

    def list_ejected(self) -> list[Location]:
        trackers = [service.ejections for service in tuple(self._services.values())]
        return [each for one in trackers for each in one.reduced_shares if one.describe_member(each).ejection]

    def describe_departed(self, key: ServiceKey) -> CallCounts:
        """Return the recent calls of all members that have lately left a service."""
        return self._departed.get(key, (0.0, CallCounts()))[1]

    def has_affinity(self, key: ServiceKey) -> bool:
        """Return whether sessions stick to members, which then get different kinds of calls."""
        return self._find_spec(key).affinity_key is not None

    def counts_failures(self, location: Location) -> bool:
        """If a member does, all balancers have the same counts, but for further failures that their clients report."""
        _, member = self._find(location)
        return member is not None and member.own_counts is not None

    def find_load_report(self, location: Location) -> LoadReport | None:
        _, member = self._find(location)
        return None if member is None else member.report

    def estimate_load(self, location: Location) -> LoadReport:
        """Return a member's own load report, or else one from its ORCA reports and from its clients."""
        service, member = self._find(location)
        if service is None or member is None:
            return LoadReport(request_capacity=DEFAULT_CAPACITY, current_requests=0)
        return member.report or LoadReport(
            known_load_rate=None if member.orca_load is None else member.orca_load.utilization,
            request_capacity=service.spec.request_capacity or (1 if service.spec.has_queue else DEFAULT_CAPACITY),
            current_requests=service.running_calls[location],
        )

    def is_full(self, location: Location) -> bool:
        load = self.estimate_load(location)
        if load.known_load_rate is not None:
            return load.known_load_rate >= 1
        return load.current_requests >= load.request_capacity

    def find_orca_weight(self, location: Location) -> float | None:
        """Return about 1 for an average member, and None for one that sends no ORCA reports."""
        service, _ = self._find(location)
        if service is None:
            return None
        if service.orca_weights is None:
            service.orca_weights = service.compute_orca_weights()
        return service.orca_weights.get(location)

    def _find(self, location: Location) -> tuple[_Service | None, _Member | None]:
        service = self._services.get(get_service_key(location))
        return service, None if service is None else service.members.get(location)


@dataclass(slots=True)
class _Service:
    key: ServiceKey
    spec: ServiceSpec
    members: dict[Location, _Member] = field(default_factory=dict)
    ejections: EjectionTracker[Location] = field(default_factory=EjectionTracker)
    shares: Shares = field(default_factory=dict)
    fixed_shares: Shares = field(default_factory=dict)
    """Of the members whose load does not count: `shares`, and 1 for each other member whose last calls have failed."""
    is_failing: bool = False
    in_slow_start: set[Location] = field(default_factory=set)
    ejected: set[Location] = field(default_factory=set)
    """Those for which `LocationEjected` was emitted."""
    clients: dict[str, tuple[float, Mapping[Location, int]]] = field(default_factory=dict)
    """The time and the running calls of each client's last report, the oldest first."""
    running_calls: Counter[Location] = field(default_factory=Counter)
    """Of all clients together."""
    orca_weights: Mapping[Location, float] | None = None
    """None if they must be computed again."""

    def forget_client(self, client: str) -> None:
        if (known := self.clients.pop(client, None)) is not None:
            self.running_calls -= Counter(known[1])

    def compute_shares(self, now: float) -> Shares:
        """Return the shares that ejection or slow start reduce, relative to the largest one of a usable member."""
        shares = dict(self.ejections.reduced_shares)
        step_s = self.spec.slow_start_s / SLOW_START_STEPS
        for location in list(self.in_slow_start):
            # All members take their steps at the same times.
            steps = 1 + int(now // step_s - self.members[location].since // step_s)
            if steps >= SLOW_START_STEPS:
                self.in_slow_start.remove(location)
            else:
                shares[location] = min(shares.get(location, 1.0), steps / SLOW_START_STEPS)
        usable = (location for location, member in self.members.items() if member.is_usable)
        if not shares or any(location not in shares for location in usable):
            return shares
        largest = max((share for location, share in shares.items() if self.members[location].is_usable), default=0.0)
        return {location: share / largest for location, share in shares.items() if share < largest}

    def compute_orca_weights(self) -> dict[Location, float]:
        """Weigh each member by its possible calls per second if all report their rates, else by its headroom."""
        loads = {each: member.orca_load for each, member in self.members.items() if member.orca_load is not None}
        if all(load.mean_calls_per_s >= 1 and load.mean_utilization >= 1 / MAX_ORCA_VALUE for load in loads.values()):
            weights = {each: load.mean_calls_per_s / load.mean_utilization for each, load in loads.items()}
        else:
            weights = {each: max(1 - load.mean_utilization, FULL_ORCA_WEIGHT) for each, load in loads.items()}
        mean, base = sum(weights.values()) / max(1, len(weights)), ORCA_WEIGHT_BASE
        return {each: base ** round(math.log(weight / mean, base)) for each, weight in weights.items()}


@dataclass(slots=True)
class _Member:
    registration: Registration
    is_usable: bool
    since: float
    report: LoadReport | None = None
    own_counts: CallCounts | None = None
    orca_load: OrcaLoad | None = None
    unmatched_failures: int = 0
    """Those that the member has reported, minus those that its clients have."""
    unmatched_at: float = -math.inf
    succeeded_at: dict[str, float] = field(default_factory=dict)
    failed_at: dict[str, float] = field(default_factory=dict)
    """When the last two networks reported a failed call here. `succeeded_at` has the same for successes."""

    def is_failure_local(self, network: str, ended: int, failed: int, now: float) -> bool:
        """Record a client's calls, and return whether they fail only from its network."""
        for times, count in ((self.failed_at, failed), (self.succeeded_at, ended - failed)):
            if count > 0:
                times.pop(network, None)
                times[network] = now
                if len(times) > 2:  # noqa: PLR2004 - enough to know the latest of another network
                    del times[next(iter(times))]
        succeeded_at = max((at for other, at in self.succeeded_at.items() if other != network), default=-math.inf)
        failed_at = max((at for other, at in self.failed_at.items() if other != network), default=-math.inf)
        return failed > 0 and now < succeeded_at + WITNESS_S and now >= failed_at + FAILURE_MEMORY_S

    def count_new_failures(self, failed: int, *, is_own: bool, now: float) -> int:
        """Record failures that the member or a client reports, and return how many the other side has not reported."""
        if not failed:
            return 0
        sign = 1 if is_own else -1
        before = sign * self.unmatched_failures if now < self.unmatched_at + WITNESS_S else 0
        self.unmatched_failures = sign * (before + failed)
        if before + failed > 0:
            self.unmatched_at = now
        return max(0, failed + min(before, 0))
