"""What the balancer knows of the calls of each service, and which members get less than their share because of it.

A server that counts its own calls reports them with its load. Clients report theirs, too: the SDK's channels, and the
load reports of xDS. They are the only figures for other servers. They also add the failures that no method sees, such
as a response that gRPC cannot encode. `core.balancing.ejection` judges them. A new member may also have a slow start.
The state changes in place, because each load report brings calls.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import (
    AFFINITY_MARGIN,
    HALF_LIFE_S,
    Calls,
    Ejections,
    MemberErrors,
    draw_member,
)
from quaestor_actors.core.balancing.live_view import service_of
from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.orca import OrcaLoad, find_weights
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.spec import ServiceSpec

DEFAULT_CAPACITY = 4
"""The number of calls with which a member is full, if neither it nor its service names another."""

SLOW_START_STEPS = 10
"""A new member's share grows in so many steps. Each is an update for all clients."""

CLIENT_SILENCE_S = 3.0
"""The running calls of a client count for this long after its last report."""

MATCHED_S = 5.0
"""A server and its client report the same failure within this time."""

DEPARTED_S = 600.0
"""For how long the calls of members that have left are kept."""

Service = tuple[str, str]
"""A scope and a name."""

_NO_SHARES: Mapping[Location, float] = MappingProxyType({})


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationEjected:
    """The location fails clearly more calls than its siblings, and gets hardly any from now on."""

    registration: Registration
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationRestored:
    """The location was ejected, and has its full share again."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class SharesChanged:
    """Clients have to hear of other shares."""

    service: Service


Effect = LocationEjected | LocationRestored | SharesChanged


class ClientReport(NamedTuple):
    """What one client has seen of a service."""

    client: str
    service: Service
    calls: Mapping[Location, Calls]
    """Those that have ended since its previous report."""
    running: Mapping[Location, int]
    has_caller_errors: bool = False
    """It counts every status but OK as a failure."""


@dataclass(slots=True, kw_only=True)
class _Member:
    registration: Registration
    is_usable: bool
    began_at: float | None
    """When its slow start began; None: it has none, or that is over."""
    report: LoadReport | None = None
    counted: Calls | None = None
    """Its own counts; None: it has reported none."""
    orca: OrcaLoad | None = None
    unmatched: int = 0
    """The failures that it has reported and its clients have not; negative: the other way round."""
    unmatched_at: float = -math.inf

    def match(self, failed: int, *, is_own: bool, now: float) -> int:
        """Take failures that it or a client reports, and return how many of them the other side has not reported."""
        if not failed:
            return 0
        sign = 1 if is_own else -1
        before = sign * self.unmatched if now < self.unmatched_at + MATCHED_S else 0
        self.unmatched = sign * (before + failed)
        if before + failed > 0:
            self.unmatched_at = now
        return max(0, failed + min(before, 0))


@dataclass(slots=True, kw_only=True)
class _Service:
    spec: ServiceSpec
    members: dict[Location, _Member] = field(default_factory=dict)
    ejections: Ejections[Location] = field(default_factory=Ejections)
    shares: Mapping[Location, float] = field(default_factory=dict)
    fixed_shares: Mapping[Location, float] = field(default_factory=dict)
    """The same with the suspects, which get their even share."""
    starting: set[Location] = field(default_factory=set)
    ejected: set[Location] = field(default_factory=set)
    """Those whose ejection was announced."""
    clients: dict[str, tuple[float, Mapping[Location, int]]] = field(default_factory=dict)
    """The time and the running calls of each client's last report, the oldest first."""
    running: Counter[Location] = field(default_factory=Counter)
    """The sum of these calls."""
    orca_weights: Mapping[Location, float] | None = None
    """None: they have to be computed."""


class Traffic:
    """The calls of all services. Times are seconds of a monotonic clock.

    Another thread may call the methods that change nothing, except `find_orca_weight`.
    """

    def __init__(self, find_spec: Callable[[Service], ServiceSpec]) -> None:
        """Start without members."""
        self._find_spec = find_spec
        self._services: dict[Service, _Service] = {}
        self._changing: set[Service] = set()
        """The services in which time alone changes something."""
        self._departed: dict[Service, tuple[float, Calls]] = {}

    @property
    def needs_time(self) -> bool:
        """Whether `advance` has to be called regularly."""
        return bool(self._changing)

    def follow(self, registration: Registration, *, is_usable: bool, is_new: bool, now: float) -> list[Effect]:
        """Follow a member that serves.

        Args:
            registration: The member; it may be known already.
            is_usable: Whether clients may be sent to it.
            is_new: Whether it has just started. A balancer that starts does not know the age of the members.
            now: The time.
        """
        location = registration.location
        key = service_of(location)
        if (service := self._services.get(key)) is None:
            service = self._services[key] = _Service(spec=self._find_spec(key))
            if service.spec.affinity_key is not None:
                service.ejections.margin = AFFINITY_MARGIN
        if (member := service.members.get(location)) is None:
            began_at = now if is_new and service.spec.slow_start_s else None
            service.members[location] = _Member(registration=registration, is_usable=is_usable, began_at=began_at)
            if began_at is not None:
                service.starting.add(location)
        elif member.is_usable != is_usable:
            member.is_usable = is_usable
        else:
            return []
        return self._update(key, service, now)

    def forget(self, registration: Registration, *, now: float) -> list[Effect]:
        """Drop a member that no longer serves: the next process at its address begins anew."""
        location = registration.location
        key = service_of(location)
        service = self._services.get(key)
        if service is None or service.members.pop(location, None) is None:
            return []
        self._note_departure(key, service.ejections.describe(location), now)
        service.ejections.forget(location)
        service.starting.discard(location)
        service.ejected.discard(location)
        service.orca_weights = None
        if service.members:
            return self._update(key, service, now)
        del self._services[key]
        self._changing.discard(key)
        return []

    def take_load_report(self, location: Location, report: LoadReport, *, now: float) -> list[Effect]:
        """Take a member's own report, with the calls that have ended since the previous one."""
        key = service_of(location)
        service, member = self._find(location)
        if service is None or member is None:
            return []
        member.report = report
        before, failed = member.counted, report.failed_requests
        member.counted = None if failed is None else Calls(report.answered_requests + failed, failed)
        if before is None or member.counted is None:
            return []
        calls = member.counted.minus(before)
        # Lower counts are those of a successor on the same port.
        if not calls.ended or not 0 <= calls.failed <= calls.ended:
            return []
        known = calls.failed - member.match(calls.failed, is_own=True, now=now)
        return self._record(key, service, [(location, calls.minus(Calls(known, known)))], now)

    def take_refusal(self, location: Location) -> None:
        """Take that a member does not report its load, although an earlier process on its port may have."""
        _, member = self._find(location)
        if member is not None:
            member.report = member.counted = None

    def take_client_report(self, report: ClientReport, *, now: float) -> list[Effect]:
        """Take the calls of a client. Of a member that counts its own, only failures can be news."""
        if (service := self._services.get(report.service)) is None:
            return []
        _drop_client(service, report.client)
        if running := {each: count for each, count in report.running.items() if count and each in service.members}:
            service.clients[report.client] = now, running
            service.running.update(running)
            self._changing.add(report.service)
        results = []
        for location, (ended, failed) in report.calls.items():
            if (member := service.members.get(location)) is None:
                continue
            if member.counted is None:
                results.append((location, Calls(ended, min(failed, ended))))
            elif not report.has_caller_errors:
                unseen = member.match(min(failed, ended), is_own=False, now=now)
                results.append((location, Calls(unseen, unseen)))
        return self._record(report.service, service, results, now)

    def take_orca(self, location: Location, load: OrcaLoad | None) -> None:
        """Take the ORCA report of a member without load reports; None: it sends no more."""
        service, member = self._find(location)
        if service is not None and member is not None:
            member.orca = load if load is None or member.orca is None else member.orca.followed_by(load)
            service.orca_weights = None

    def advance(self, now: float) -> list[Effect]:
        """Begin the probations and the steps of slow starts that are due, and forget silent clients."""
        effects: list[Effect] = []
        for key in list(self._changing):
            service = self._services[key]
            for client in [client for client, (at, _) in service.clients.items() if now >= at + CLIENT_SILENCE_S]:
                _drop_client(service, client)
            service.ejections.advance(now)
            effects += self._update(key, service, now)
        return effects

    def find_shares(self, service: Service) -> Mapping[Location, float]:
        """Return the members that get less than the share 1; 0: no calls. At least one usable member has 1."""
        found = self._services.get(service)
        return _NO_SHARES if found is None else found.shares

    def draw(self, service: Service, chance: Callable[[], float]) -> tuple[Mapping[Location, float], Location | None]:
        """Return the members whose load does not decide about their calls, and which of them gets the next one."""
        found = self._services.get(service)
        if found is None or not (shares := found.fixed_shares):
            return _NO_SHARES, None
        return shares, draw_member(shares, others=max(0, len(found.members) - len(shares)), chance=chance())

    def describe(self, location: Location, *, now: float | None = None) -> MemberErrors:
        """Return the errors of a member. With the time, the error rate of calls long ago is left out."""
        service, _ = self._find(location)
        return MemberErrors() if service is None else service.ejections.describe(location, now=now)

    def describe_departed(self, service: Service) -> Calls:
        """Return the calls of the members that have left lately, at their last error rates."""
        return self._departed.get(service, (0.0, Calls()))[1]

    def has_affinity(self, service: Service) -> bool:
        """Return whether the members of a service get different kinds of calls."""
        return self._find_spec(service).affinity_key is not None

    def counts_failures(self, location: Location) -> bool:
        """Return whether a member reports its own calls. Balancers then differ only by what their clients add."""
        _, member = self._find(location)
        return member is not None and member.counted is not None

    def find_report(self, location: Location) -> LoadReport | None:
        """Return a member's own last load report."""
        _, member = self._find(location)
        return None if member is None else member.report

    def estimate_load(self, location: Location) -> LoadReport:
        """Return a member's own load report, or else one from its ORCA reports and from its clients."""
        service, member = self._find(location)
        if service is None or member is None:
            return LoadReport(request_capacity=DEFAULT_CAPACITY, current_requests=0)
        return member.report or LoadReport(
            known_load_rate=None if member.orca is None else member.orca.utilization,
            request_capacity=service.spec.request_capacity or DEFAULT_CAPACITY,
            current_requests=service.running[location],
        )

    def is_full(self, location: Location) -> bool:
        """Return whether further calls would have to wait at a member."""
        load = self.estimate_load(location)
        if load.known_load_rate is not None:
            return load.known_load_rate >= 1
        return load.current_requests >= load.request_capacity

    def find_orca_weight(self, location: Location) -> float | None:
        """Return the weight of a member by its ORCA reports, about 1 for an average one; None: it sends none."""
        service, _ = self._find(location)
        if service is None:
            return None
        if service.orca_weights is None:
            loads = {each: member.orca for each, member in service.members.items() if member.orca is not None}
            service.orca_weights = find_weights(loads)
        return service.orca_weights.get(location)

    def _find(self, location: Location) -> tuple[_Service | None, _Member | None]:
        service = self._services.get(service_of(location))
        return service, None if service is None else service.members.get(location)

    def _record(
        self, key: Service, service: _Service, results: list[tuple[Location, Calls]], now: float
    ) -> list[Effect]:
        ejections = service.ejections
        shares, suspects = ejections.shares, ejections.suspects
        ejections.record(results, now=now)
        return [] if ejections.shares is shares and ejections.suspects is suspects else self._update(key, service, now)

    def _update(self, key: Service, service: _Service, now: float) -> list[Effect]:
        ejections, effects = service.ejections, list[Effect]()
        for location in service.ejected - ejections.shares.keys():
            service.ejected.remove(location)
            effects.append(LocationRestored(registration=service.members[location].registration))
        for location in ejections.shares.keys() - service.ejected:
            if (ejection := ejections.describe(location).ejection) is not None:
                service.ejected.add(location)
                registration = service.members[location].registration
                effects.append(LocationEjected(registration=registration, reason=ejection.reason))
        shares = _compute_shares(service, now)
        service.fixed_shares = {**dict.fromkeys(ejections.suspects, 1.0), **shares}
        if shares != service.shares:
            service.shares = shares
            effects.append(SharesChanged(service=key))
        if service.starting or service.clients or ejections.shares:
            self._changing.add(key)
        else:
            self._changing.discard(key)
        return effects

    def _note_departure(self, key: Service, errors: MemberErrors, now: float) -> None:
        while self._departed and now >= next(iter(self._departed.values()))[0] + DEPARTED_S:
            del self._departed[next(iter(self._departed))]
        if errors.total.ended:
            at, before = self._departed.pop(key, (now, Calls()))
            # Earlier departures fade like earlier calls, so that the sum describes the last version.
            factor = 0.5 ** ((now - at) / HALF_LIFE_S)
            self._departed[key] = (
                now,
                errors.recent.plus(Calls(round(before.ended * factor), round(before.failed * factor))),
            )


def _compute_shares(service: _Service, now: float) -> dict[Location, float]:
    """Return the shares below 1, compared with the largest share of a usable member."""
    shares = dict(service.ejections.shares)
    step_s = service.spec.slow_start_s / SLOW_START_STEPS
    for location in list(service.starting):
        member = service.members[location]
        # All members take their steps at the same times.
        steps = 1 + int(now // step_s - (member.began_at or 0.0) // step_s)
        if steps >= SLOW_START_STEPS:
            service.starting.remove(location)
            member.began_at = None
        else:
            shares[location] = min(shares.get(location, 1.0), steps / SLOW_START_STEPS)
    usable = (location for location, member in service.members.items() if member.is_usable)
    if not shares or any(location not in shares for location in usable):
        return shares
    largest = max((share for each, share in shares.items() if service.members[each].is_usable), default=0.0)
    return {location: share / largest for location, share in shares.items() if share < largest}


def _drop_client(service: _Service, client: str) -> None:
    if (known := service.clients.pop(client, None)) is not None:
        service.running -= Counter(known[1])
