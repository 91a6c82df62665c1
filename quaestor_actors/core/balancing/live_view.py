"""The balancer's in-memory view of every registered location, with its health and load.

Clients are answered from this view alone.

- `decide` takes an event and returns the next view and the effects to perform.
- `discover_shuffled_locations` returns usable locations in random order. `top_locations` finds the best ones.
- `is_service_known` says whether a client may be told that there are none.

The balancer offers a location while its health is serving and its last `ReportLoad` was answered in time with a
capacity above 0. `discover_shuffled_locations` also returns locations that serve but do not report their load. A
location that is too busy to answer is handed out only if its service has no other: a queue is better than no answer.

Views are immutable, so a reader on any thread sees a complete one. Events of an older incarnation of a location are
dropped.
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

_FULL_LOAD_REPORT = LoadReport(request_capacity=1, current_requests=1)
"""The load report that is assumed for a location that has always been too busy to send one."""


class OfferStatus(StrEnum):
    """Whether the balancer sends clients to a location."""

    PENDING = "pending"
    """The location's first health check or load report has not arrived yet."""
    OFFERED = "offered"
    WITHHELD = "withheld"


@dataclass(frozen=True, slots=True, kw_only=True)
class LiveLocation:
    """One registered location with its health and load. Times are seconds of the caller's monotonic clock."""

    registration: Registration
    health: Health | None = None
    """The result of the last health check; None until there is one."""
    health_detail: str = ""
    load_failure: str | None = None
    """Why the last `ReportLoad` failed; None if it succeeded or has not been called yet."""
    ranking_candidate: Candidate | None = None
    """The input for ranking the location: its last load report, without hand-outs.

    It is None unless the location serves and answers `ReportLoad`.
    """
    fallback_candidate_while_busy: Candidate | None = None
    """The input for ranking a location that is too busy to answer, or None if it is not busy.

    It is used only if its service offers no other location.
    """
    reports_no_load: bool = False
    """Whether the location serves but reports no load.

    `discover_shuffled_locations` can return such a location, but it cannot be ranked.
    """
    load_reported_at: float | None = None
    may_have_clients: bool = False
    """Whether clients may have got the location before this entry was made. It counts only while that is pending.

    They may have got it from an earlier balancer, or with an earlier incarnation.
    """

    @property
    def is_offered(self) -> bool:
        """Whether the balancer sends clients to the location."""
        return self.ranking_candidate is not None and self.ranking_candidate.report.request_capacity > 0

    @property
    def is_usable(self) -> bool:
        """Whether clients may be sent to the location, even if it reports no load and cannot be ranked."""
        return self.is_offered or self.reports_no_load

    @property
    def status(self) -> OfferStatus:
        """Whether the balancer sends clients to the location; `offer_status_reason` says why."""
        if self.is_usable:
            return OfferStatus.OFFERED
        awaits_load = self.health is Health.SERVING and self.ranking_candidate is None and self.load_failure is None
        if self.health is None or awaits_load:
            return OfferStatus.PENDING
        return OfferStatus.WITHHELD

    @property
    def offer_status_reason(self) -> str:
        """A readable explanation of why the location is offered, pending or withheld."""
        if self.health is None:
            return "waiting for the first health check"
        if self.health is not Health.SERVING:
            return self.health_detail if self.fallback_candidate_while_busy is None else f"busy: {self.health_detail}"
        if self.reports_no_load:
            return f"DiscoverTopServices leaves it out: {self.load_failure}"
        if self.load_failure is not None:
            return self.load_failure if self.fallback_candidate_while_busy is None else f"busy: {self.load_failure}"
        if self.ranking_candidate is None:
            return "waiting for the first load report"
        return "serving" if self.is_offered else "its request capacity is 0"

    def is_load_report_stale(self, max_age_s: float, *, now: float) -> bool:
        """Return whether the location's load report is too old to count."""
        return self.load_reported_at is not None and now >= self.load_reported_at + max_age_s

    def with_health(self, health: Health, detail: str) -> LiveLocation:
        """Return the entry updated with the result of a health check."""
        if health is Health.BUSY and self.health is Health.SERVING:
            # Its load report is more precise.
            return self
        if health is Health.SERVING:
            return replace(self, health=health, health_detail=detail)
        # Drop its load report: the next process at this address may be another one.
        busy = (
            Candidate(location=self.registration.location, report=_FULL_LOAD_REPORT) if health is Health.BUSY else None
        )
        return LiveLocation(
            registration=self.registration, health=health, health_detail=detail, fallback_candidate_while_busy=busy
        )

    def with_load_report(self, report: LoadReport, *, now: float) -> LiveLocation:
        """Return the entry updated with a new load report.

        If the report has not changed, the candidate object stays the same.
        """
        if self.health is not Health.SERVING:
            return self
        candidate = self.ranking_candidate
        if candidate is None or candidate.report != report:
            candidate = Candidate(location=self.registration.location, report=report)
        # Not replace(), which takes three times as long: this runs for each report.
        return LiveLocation(
            registration=self.registration,
            health=self.health,
            health_detail=self.health_detail,
            ranking_candidate=candidate,
            load_reported_at=now,
        )

    def with_load_failure(self, reason: str, *, is_busy: bool = False, is_refusal: bool = False) -> LiveLocation:
        """Return the entry updated with a failed `ReportLoad` call.

        The location is busy, refuses the call, or does not answer.
        """
        if self.health is not Health.SERVING:
            return self
        busy_candidate = self.ranking_candidate if self.is_offered else self.fallback_candidate_while_busy
        return replace(
            self,
            ranking_candidate=None,
            fallback_candidate_while_busy=busy_candidate if is_busy else None,
            load_failure=reason,
            reports_no_load=is_refusal,
        )


ServiceLocations = Mapping[Location, LiveLocation]
"""The entries of one scope and service, in no particular order."""


_NO_LOCATIONS: ServiceLocations = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class LiveView:
    """All registered locations by (scope, service name). Treat the mapping as read-only."""

    services: Mapping[tuple[str, str], ServiceLocations] = field(default_factory=dict)
    has_complete_list: bool = False
    """Whether a registry has sent its complete list. Before that, any service may have further locations."""

    def iter_entries(self) -> Iterator[LiveLocation]:
        """Yield every entry, service by service."""
        for service in self.services.values():
            yield from service.values()

    def find_live_location(self, registration: Registration) -> LiveLocation | None:
        """Return the entry with exactly this location and incarnation, or None if there is none."""
        entry = self.services.get(get_service_key(registration.location), _NO_LOCATIONS).get(registration.location)
        return entry if entry is not None and entry.registration == registration else None

    def find_registration(self, location: Location) -> Registration | None:
        """Return the registration of exactly this location, or None if there is none."""
        entry = self.services.get(get_service_key(location), _NO_LOCATIONS).get(location)
        return None if entry is None else entry.registration


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationListReplaced:
    """The event that gives the complete new list of registered locations.

    Of two incarnations of one location, the newer counts.
    """

    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationsAddedOrRemoved:
    """The registry has added or replaced some locations and removed others."""

    added_registrations: tuple[Registration, ...] = ()
    removed_locations: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthChanged:
    """A location's health check has a new result."""

    registration: Registration
    health: Health
    detail: str
    is_health_unknown: bool = False
    """Whether the server answers, but does not report its health."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadReported:
    """The location answered `ReportLoad`."""

    registration: Registration
    report: LoadReport


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadRequestFailed:
    """`ReportLoad` failed or was not answered in time."""

    registration: Registration
    reason: str
    is_server_busy: bool = False
    """Whether the server is alive, but too busy to answer."""
    reports_no_load: bool = False
    """Whether the server is alive, but does not report its load."""


Event = LocationListReplaced | LocationsAddedOrRemoved | HealthChanged | LoadReported | LoadRequestFailed


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectLocation:
    """Start watching the location's health."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class DisconnectLocation:
    """Stop watching this incarnation of the location and drop its connection."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class StartLoadMonitoring:
    """Start monitoring the location's load."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class StopLoadMonitoring:
    """Stop monitoring the location's load until it serves again."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationOffered:
    """The balancer sends clients to the location from now on."""

    registration: Registration


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationWithheld:
    """The balancer does not send clients to the location any more, or not yet."""

    registration: Registration
    reason: str


Effect = (
    ConnectLocation | DisconnectLocation | StartLoadMonitoring | StopLoadMonitoring | LocationOffered | LocationWithheld
)


def decide(view: LiveView, event: Event, *, now: float) -> tuple[LiveView, tuple[Effect, ...]]:
    """Apply an event to the view, and return the new view and the effects to perform in order."""
    if isinstance(event, LocationListReplaced):
        return _replace_all_locations(view, event)
    if isinstance(event, LocationsAddedOrRemoved):
        return _update_locations(view, event)
    before = view.find_live_location(event.registration)
    if before is None:
        return view, ()
    match event:
        case HealthChanged():
            # A server without health reports counts as serving if a supervisor has registered it, because the
            # supervisor does that only while it serves. A static registration proves nothing.
            serves = event.is_health_unknown and not event.registration.is_static
            after = before.with_health(Health.SERVING if serves else event.health, event.detail)
        case LoadReported():
            after = before.with_load_report(event.report, now=now)
        case LoadRequestFailed():
            after = before.with_load_failure(
                event.reason, is_busy=event.is_server_busy, is_refusal=event.reports_no_load
            )
        case _:
            assert_never(event)
    key = get_service_key(event.registration.location)
    services = copy_with(view.services, {key: copy_with(view.services[key], {after.registration.location: after})})
    updated = LiveView(services=services, has_complete_list=view.has_complete_list)
    return updated, _list_transition_effects(before, after)


def discover_shuffled_locations(
    view: LiveView,
    *,
    scope: str,
    service_name: str,
    max_count: int,
    shuffle: Callable[[list[Location]], None],
) -> tuple[Location, ...]:
    """Return the usable locations of a service in random order, or its busy ones if none is usable.

    The scope and the service name must match exactly.

    Args:
        view: The current view.
        scope: Partition of the registry.
        service_name: Name of the service.
        max_count: Maximum number of locations; 0 means all.
        shuffle: Shuffles a list in place.
    """
    locations = [
        each.registration.location for each in list_usable_entries(view, scope=scope, service_name=service_name)
    ]
    shuffle(locations)
    return tuple(locations[: max_count or None])


def list_usable_entries(view: LiveView, *, scope: str, service_name: str) -> list[LiveLocation]:
    """Return the locations of a service to which clients may be sent, or its busy ones if there are none.

    They are in no particular order.
    """
    entries = list(view.services.get((scope, service_name), _NO_LOCATIONS).values())
    usable = [each for each in entries if each.is_usable]
    return usable or [each for each in entries if each.fallback_candidate_while_busy is not None]


def is_service_known(view: LiveView, service: tuple[str, str]) -> bool:
    """Return whether the view has checked every location of a service that clients may be using.

    Until then, no protocol may answer that the service has no locations, however long that takes.
    """
    entries = view.services.get(service, _NO_LOCATIONS).values()
    return view.has_complete_list and not any(
        each.may_have_clients and each.status is OfferStatus.PENDING for each in entries
    )


def is_last_usable_location(view: LiveView, registration: Registration) -> bool:
    """Return whether this is the only location of its service to which clients are sent."""
    entry = view.find_live_location(registration)
    if entry is None or not entry.is_usable:
        return False
    others = (each for each in view.services[get_service_key(registration.location)].values() if each is not entry)
    return not any(each.is_usable for each in others)


def select_locations_in_majority_tls_mode(entries: Sequence[LiveLocation]) -> Sequence[LiveLocation]:
    """Return only the locations with TLS, or only those without, whichever are the majority.

    An xDS client uses either TLS or plain text for a whole service. So while a service switches between the two, the
    minority gets no calls.
    """
    with_tls = [each for each in entries if each.registration.location.use_tls]
    if not with_tls:
        return entries
    if len(with_tls) * 2 >= len(entries):
        return with_tls
    return [each for each in entries if not each.registration.location.use_tls]


def _replace_all_locations(view: LiveView, event: LocationListReplaced) -> tuple[LiveView, tuple[Effect, ...]]:
    wanted: dict[Location, Registration] = {}
    for registration in sorted(event.registrations, key=lambda each: each.incarnation):
        wanted[registration.location] = registration
    effects: list[Effect] = []
    for entry in view.iter_entries():
        successor = wanted.get(entry.registration.location)
        if successor != entry.registration:
            effects += _list_removal_effects(entry, successor)
    entries: dict[tuple[str, str], dict[Location, LiveLocation]] = {}
    for location, registration in wanted.items():
        known = view.find_live_location(registration)
        if known is None:
            effects.append(ConnectLocation(registration=registration))
        entries.setdefault(get_service_key(location), {})[location] = known or _create_entry(view, registration)
    services: dict[tuple[str, str], ServiceLocations] = {}
    for key, after in entries.items():
        before = view.services.get(key, _NO_LOCATIONS)
        services[key] = copy_with({}, after) if list_changed_keys(before, after) else before
    return LiveView(services=services, has_complete_list=True), tuple(effects)


def _update_locations(view: LiveView, event: LocationsAddedOrRemoved) -> tuple[LiveView, tuple[Effect, ...]]:
    effects: list[Effect] = []
    services: dict[tuple[str, str], ServiceLocations] = {}
    for key, locations in _group_by_service(event.removed_locations).items():
        service = view.services.get(key, _NO_LOCATIONS)
        gone = [entry for location in locations if (entry := service.get(location)) is not None]
        effects += [effect for entry in gone for effect in _list_removal_effects(entry, None)]
        services[key] = copy_with(service, {}, [entry.registration.location for entry in gone])
    new = {
        added.location: added for added in event.added_registrations if view.find_registration(added.location) != added
    }
    for key, locations in _group_by_service(new).items():
        service = services.get(key, view.services.get(key, _NO_LOCATIONS))
        replaced = [entry for location in locations if (entry := service.get(location)) is not None]
        effects += [
            effect for entry in replaced for effect in _list_removal_effects(entry, new[entry.registration.location])
        ]
        effects += [ConnectLocation(registration=new[location]) for location in locations]
        services[key] = copy_with(service, {location: _create_entry(view, new[location]) for location in locations})
    kept = {key: service for key, service in services.items() if any(service)}
    return replace(view, services=copy_with(view.services, kept, services.keys() - kept.keys())), tuple(effects)


def _create_entry(view: LiveView, registration: Registration) -> LiveLocation:
    is_new = view.has_complete_list and view.find_registration(registration.location) is None
    return LiveLocation(registration=registration, may_have_clients=not is_new)


def _group_by_service(locations: Iterable[Location]) -> dict[tuple[str, str], list[Location]]:
    found: dict[tuple[str, str], list[Location]] = {}
    for location in locations:
        found.setdefault(get_service_key(location), []).append(location)
    return found


def _list_removal_effects(entry: LiveLocation, successor: Registration | None) -> Iterator[Effect]:
    registration = entry.registration
    if entry.is_usable:
        reason = "no longer registered" if successor is None else "replaced by a newer incarnation"
        yield LocationWithheld(registration=registration, reason=reason)
    yield DisconnectLocation(registration=registration)


def _list_transition_effects(before: LiveLocation, after: LiveLocation) -> tuple[Effect, ...]:
    registration = after.registration
    effects: list[Effect] = []
    was_serving, serves = before.health is Health.SERVING, after.health is Health.SERVING
    if was_serving and not serves:
        effects.append(StopLoadMonitoring(registration=registration))
    if serves and not was_serving:
        effects.append(StartLoadMonitoring(registration=registration))
    if after.is_usable and not before.is_usable:
        effects.append(LocationOffered(registration=registration))
    if after.status is OfferStatus.WITHHELD and before.status is not OfferStatus.WITHHELD:
        effects.append(LocationWithheld(registration=registration, reason=after.offer_status_reason))
    return tuple(effects)


def get_service_key(location: Location) -> tuple[str, str]:
    """Return the scope and the name of a location's service."""
    return location.scope, location.service_name
