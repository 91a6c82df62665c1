"""The balancer's view of every registered location, with its health and load. Clients are answered from it alone.

`adapters/balancing/balancer.py` passes each event to `decide`, and performs the effects. A new location takes this way:

    the registry adds it    LocationsAddedOrRemoved  ->  ConnectLocation
    it serves               HealthChanged            ->  StartLoadMonitoring
    it has capacity         LoadReported             ->  LocationOffered

When its process dies, `HealthChanged` withholds it, usually before the registry knows. A location that is too busy to
answer gets clients only if its service has no other: a queue is better than no answer.

Views are immutable, so a reader on any thread sees a complete one. `top_locations.py` hands out the best of the
offered locations.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from enum import StrEnum
from typing import assert_never

from quaestor_actors.core.balancing.load import LoadReport
from quaestor_actors.core.balancing.ranking import Candidate
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.core.member.state import Health
from quaestor_actors.core.sharded_map import copy_with, list_changed_keys
from quaestor_actors.util.data_classes import dataclass

ServiceKey = tuple[str, str]
"""A scope and a service name."""

_FULL = LoadReport(request_capacity=1, current_requests=1)
"""Assumed for a location that has always been too busy to report its load."""


def get_service_key(location: Location) -> ServiceKey:
    return location.scope, location.service_name


class OfferStatus(StrEnum):
    PENDING = "pending"
    """The first health check or load report has not arrived yet."""
    OFFERED = "offered"
    WITHHELD = "withheld"


@dataclass(frozen=True, slots=True, kw_only=True)
class LiveLocation:
    """An entry of the view: one incarnation of a location. Times are monotonic seconds."""

    registration: Registration
    health: Health | None = None
    health_detail: str = ""
    load_failure: str | None = None
    """Why the last `ReportLoad` failed."""
    candidate: Candidate | None = None
    """The last load report, without hand-outs. None unless the location serves and reports its load in time."""
    busy_candidate: Candidate | None = None
    """Takes the place of `candidate` while the location is too busy to answer."""
    reports_no_load: bool = False
    load_reported_at: float | None = None
    withheld_since: float | None = None
    """Unless that is only because it is too busy to answer."""
    may_have_clients: bool = False
    """From an earlier balancer, or an earlier incarnation. It counts only while the entry is pending."""

    @property
    def is_offered(self) -> bool:
        return self.candidate is not None and self.candidate.report.request_capacity > 0

    @property
    def is_usable(self) -> bool:
        """Whether clients may be sent here, even if the location reports no load, and so cannot be ranked."""
        return self.is_offered or self.reports_no_load

    @property
    def is_unreached(self) -> bool:
        """Whether no answer comes from it. One that is busy, or says that it does not serve, is reached."""
        is_silent = self.load_failure is not None and not self.reports_no_load and self.busy_candidate is None
        return is_silent or self.health in {Health.TIMEOUT, Health.UNREACHABLE}

    @property
    def status(self) -> OfferStatus:
        if self.is_usable:
            return OfferStatus.OFFERED
        awaits_load = self.health is Health.SERVING and self.candidate is None and self.load_failure is None
        return OfferStatus.PENDING if self.health is None or awaits_load else OfferStatus.WITHHELD

    @property
    def reason(self) -> str:
        if self.health is None:
            return "waiting for the first health check"
        if self.health is not Health.SERVING:
            return self.health_detail if self.busy_candidate is None else f"busy: {self.health_detail}"
        if self.reports_no_load:
            return f"DiscoverTopServices leaves it out: {self.load_failure}"
        if self.load_failure is not None:
            return self.load_failure if self.busy_candidate is None else f"busy: {self.load_failure}"
        if self.candidate is None:
            return "waiting for the first load report"
        return "serving" if self.is_offered else "its request capacity is 0"

    def is_stale(self, max_age_s: float, *, now: float) -> bool:
        return self.load_reported_at is not None and now >= self.load_reported_at + max_age_s

    def with_health(self, health: Health, detail: str) -> LiveLocation:
        if health is Health.BUSY and self.health is Health.SERVING:
            # Its load report is more precise.
            return self
        if health is Health.SERVING:
            return replace(self, health=health, health_detail=detail)
        # Drop its load report: the next process at this address may be another one.
        busy = Candidate(location=self.registration.location, report=_FULL) if health is Health.BUSY else None
        return LiveLocation(registration=self.registration, health=health, health_detail=detail, busy_candidate=busy)

    def with_load_report(self, report: LoadReport, *, now: float) -> LiveLocation:
        """Keep the same `candidate` if the report is unchanged, so that `is` finds the changes."""
        if self.health is not Health.SERVING:
            return self
        candidate = self.candidate
        if candidate is None or candidate.report != report:
            candidate = Candidate(location=self.registration.location, report=report)
        # Not replace(), which takes three times as long: this runs for each report.
        return LiveLocation(
            registration=self.registration,
            health=self.health,
            health_detail=self.health_detail,
            candidate=candidate,
            load_reported_at=now,
        )

    def with_load_failure(self, reason: str, *, is_busy: bool, reports_no_load: bool) -> LiveLocation:
        if self.health is not Health.SERVING:
            return self
        last = self.candidate if self.is_offered else self.busy_candidate
        busy = last if is_busy else None
        return replace(self, candidate=None, busy_candidate=busy, load_failure=reason, reports_no_load=reports_no_load)


Entries = Mapping[Location, LiveLocation]
"""Those of one service, in no particular order."""

_NO_ENTRIES: Entries = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class LiveView:
    services: Mapping[ServiceKey, Entries] = field(default_factory=dict)
    has_complete_list: bool = False
    """Until a registry has sent that, any service may have further locations."""

    def iter_entries(self) -> Iterator[LiveLocation]:
        for entries in self.services.values():
            yield from entries.values()

    def find_entry(self, registration: Registration) -> LiveLocation | None:
        """Return None also if the view has another incarnation of the location."""
        entry = self.services.get(get_service_key(registration.location), _NO_ENTRIES).get(registration.location)
        return entry if entry is not None and entry.registration == registration else None

    def find_registration(self, location: Location) -> Registration | None:
        entry = self.services.get(get_service_key(location), _NO_ENTRIES).get(location)
        return None if entry is None else entry.registration


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationListReplaced:
    registrations: tuple[Registration, ...]
    """Of two incarnations of one location, the newer counts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationsAddedOrRemoved:
    added: tuple[Registration, ...] = ()
    """One at a known location replaces the previous one."""
    removed: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthChanged:
    registration: Registration
    health: Health
    detail: str
    is_unknown: bool = False
    """The server answers, but does not report its health."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadReported:
    registration: Registration
    report: LoadReport


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadRequestFailed:
    """`ReportLoad` has failed or timed out. With either flag, the server is known to be alive."""

    registration: Registration
    reason: str
    is_busy: bool = False
    reports_no_load: bool = False


RegistryEvent = LocationListReplaced | LocationsAddedOrRemoved
LocationEvent = HealthChanged | LoadReported | LoadRequestFailed
Event = RegistryEvent | LocationEvent


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectLocation:
    """Start watching its health."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class DisconnectLocation:
    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class StartLoadMonitoring:
    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class StopLoadMonitoring:
    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationOffered:
    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationWithheld:
    """It gets no clients any more, or not yet."""

    registration: Registration
    reason: str


Effect = (
    ConnectLocation | DisconnectLocation | StartLoadMonitoring | StopLoadMonitoring | LocationOffered | LocationWithheld
)


# Decisions


def decide(view: LiveView, event: Event, *, now: float) -> tuple[LiveView, tuple[Effect, ...]]:
    """Return the next view, and the effects in their order. An event about an older incarnation is dropped."""
    if isinstance(event, LocationListReplaced):
        return _replace_list(view, event)
    if isinstance(event, LocationsAddedOrRemoved):
        return _change_list(view, event)
    if (before := view.find_entry(event.registration)) is None:
        return view, ()
    match event:
        case HealthChanged():
            # A server without health reports counts as serving if a supervisor has registered it, because the
            # supervisor does that only while it serves. A static registration proves nothing.
            serves = event.is_unknown and not event.registration.is_static
            after = before.with_health(Health.SERVING if serves else event.health, event.detail)
        case LoadReported():
            after = before.with_load_report(event.report, now=now)
        case LoadRequestFailed():
            after = before.with_load_failure(event.reason, is_busy=event.is_busy, reports_no_load=event.reports_no_load)
        case _:
            assert_never(event)
    if (since := _find_withheld_since(before, after, now)) != after.withheld_since:
        after = replace(after, withheld_since=since)
    key = get_service_key(event.registration.location)
    entries = copy_with(view.services[key], {after.registration.location: after})
    services = copy_with(view.services, {key: entries})
    return LiveView(services=services, has_complete_list=view.has_complete_list), _list_effects(before, after)


def _find_withheld_since(before: LiveLocation, after: LiveLocation, now: float) -> float | None:
    """A new connection does not begin the time anew."""
    if after.is_usable or after.busy_candidate is not None:
        return None
    return now if before.withheld_since is None and after.status is OfferStatus.WITHHELD else before.withheld_since


def _list_effects(before: LiveLocation, after: LiveLocation) -> tuple[Effect, ...]:
    registration = after.registration
    effects: list[Effect] = []
    served, serves = before.health is Health.SERVING, after.health is Health.SERVING
    if served and not serves:
        effects.append(StopLoadMonitoring(registration=registration))
    if serves and not served:
        effects.append(StartLoadMonitoring(registration=registration))
    if after.is_usable and not before.is_usable:
        effects.append(LocationOffered(registration=registration))
    if after.status is OfferStatus.WITHHELD and before.status is not OfferStatus.WITHHELD:
        effects.append(LocationWithheld(registration=registration, reason=after.reason))
    return tuple(effects)


def _change_list(view: LiveView, event: LocationsAddedOrRemoved) -> tuple[LiveView, tuple[Effect, ...]]:
    effects: list[Effect] = []
    changed: dict[ServiceKey, Entries] = {}
    for key, locations in _group_by_service(event.removed).items():
        entries = view.services.get(key, _NO_ENTRIES)
        gone = [entry for location in locations if (entry := entries.get(location)) is not None]
        for entry in gone:
            effects += _disconnect(entry, is_replaced=False)
        changed[key] = copy_with(entries, {}, [entry.registration.location for entry in gone])

    new = {each.location: each for each in event.added if not each.repeats(view.find_registration(each.location))}
    for key, locations in _group_by_service(new).items():
        entries = changed.get(key, view.services.get(key, _NO_ENTRIES))
        unknown = [location for location in locations if view.find_entry(new[location]) is None]
        for entry in filter(None, map(entries.get, unknown)):
            effects += _disconnect(entry, is_replaced=True)
        effects += [ConnectLocation(registration=new[location]) for location in unknown]
        changed[key] = copy_with(entries, {location: _build_entry(view, new[location]) for location in locations})

    kept = {key: entries for key, entries in changed.items() if any(entries)}
    return replace(view, services=copy_with(view.services, kept, changed.keys() - kept.keys())), tuple(effects)


def _replace_list(view: LiveView, event: LocationListReplaced) -> tuple[LiveView, tuple[Effect, ...]]:
    effects: list[Effect] = []
    wanted = {each.location: each for each in sorted(event.registrations, key=lambda each: each.incarnation)}
    for entry in view.iter_entries():
        if (successor := wanted.get(entry.registration.location)) != entry.registration:
            effects += _disconnect(entry, is_replaced=successor is not None)

    listed: dict[ServiceKey, dict[Location, LiveLocation]] = {}
    for location, registration in wanted.items():
        if view.find_entry(registration) is None:
            effects.append(ConnectLocation(registration=registration))
        listed.setdefault(get_service_key(location), {})[location] = _build_entry(view, registration)

    services: dict[ServiceKey, Entries] = {}
    for key, after in listed.items():
        before = view.services.get(key, _NO_ENTRIES)
        services[key] = copy_with({}, after) if list_changed_keys(before, after) else before
    return LiveView(services=services, has_complete_list=True), tuple(effects)


def _build_entry(view: LiveView, registration: Registration) -> LiveLocation:
    if (known := view.find_entry(registration)) is not None:
        return known if registration.repeats(known.registration) else replace(known, registration=registration)
    is_new = view.has_complete_list and view.find_registration(registration.location) is None
    return LiveLocation(registration=registration, may_have_clients=not is_new)


def _disconnect(entry: LiveLocation, *, is_replaced: bool) -> Iterator[Effect]:
    if entry.is_usable:
        reason = "replaced by a newer incarnation" if is_replaced else "no longer registered"
        yield LocationWithheld(registration=entry.registration, reason=reason)
    yield DisconnectLocation(registration=entry.registration)


def _group_by_service(locations: Iterable[Location]) -> dict[ServiceKey, list[Location]]:
    groups: dict[ServiceKey, list[Location]] = {}
    for location in locations:
        groups.setdefault(get_service_key(location), []).append(location)
    return groups


# Answers for clients


def discover(
    view: LiveView, service: ServiceKey, *, max_count: int, shuffle: Callable[[list[Location]], None]
) -> tuple[Location, ...]:
    """Return usable locations in random order. A `max_count` of 0 means all."""
    locations = [each.registration.location for each in list_usable(view, service)]
    shuffle(locations)
    return tuple(locations[: max_count or None])


def list_usable(view: LiveView, service: ServiceKey) -> list[LiveLocation]:
    """Return the usable entries of a service, or else its busy ones."""
    entries = list(view.services.get(service, _NO_ENTRIES).values())
    usable = [each for each in entries if each.is_usable]
    return usable or [each for each in entries if each.busy_candidate is not None]


def is_service_known(view: LiveView, service: ServiceKey) -> bool:
    """Return whether every location of a service that clients may be using has been checked.

    Until then, no protocol may answer that the service has no locations, however long that takes.
    """
    entries = view.services.get(service, _NO_ENTRIES).values()
    unchecked = (each.may_have_clients and each.status is OfferStatus.PENDING for each in entries)
    return view.has_complete_list and not any(unchecked)


def is_cut_off(view: LiveView, service: ServiceKey) -> bool:
    """Return whether the balancer fails to reach at least half of a service's locations, or may not know them."""
    entries = view.services.get(service, _NO_ENTRIES).values()
    return not view.has_complete_list or 2 * sum(each.is_unreached for each in entries) >= len(entries) > 0


def is_last_usable(view: LiveView, registration: Registration) -> bool:
    entry = view.find_entry(registration)
    if entry is None or not entry.is_usable:
        return False
    entries = view.services[get_service_key(registration.location)].values()
    return not any(each.is_usable for each in entries if each is not entry)


def select_tls_majority(entries: Sequence[LiveLocation]) -> Sequence[LiveLocation]:
    """Return the entries with TLS or those without, whichever are more.

    An xDS client uses one of the two for a whole service. So while a service switches, the minority gets no calls.
    """
    with_tls = [each for each in entries if each.registration.location.use_tls]
    if not with_tls:
        return entries
    if len(with_tls) * 2 >= len(entries):
        return with_tls
    return [each for each in entries if not each.registration.location.use_tls]
