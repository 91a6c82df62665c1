"""Answers a supervisor's questions: whether the balancer offers a new process, and how many calls fail.

A new location need only be discoverable in the same ways as the locations that it replaces. So the supervisor does not
wait for a server that no balancer ever offers, such as a database without DNS, or a server on the `localhost` of
another host.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Sequence

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.live_view import (
    LiveLocation,
    LiveView,
    list_usable_entries,
    select_locations_in_majority_tls_mode,
)
from quaestor_actors.core.balancing.traffic import TrafficTracker
from quaestor_actors.core.location import Registration
from quaestor_actors.core.offer_question import (
    ADDRESS_KEY_FOR_REMOVED_MEMBERS,
    IsSuccessorOfferedQuery,
    LocationCallCounts,
    ServiceAddress,
)
from quaestor_actors.util.data_classes import dataclass

IsLocationPublishedCheck = Callable[[Registration], bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedLocations:
    """The checks that tell whether a balancer gives out a location by xDS or by DNS."""

    is_in_xds: IsLocationPublishedCheck | None = None
    """The predicate for whether xDS clients get a location, or None if xDS is off."""
    has_dns_address: IsLocationPublishedCheck | None = None
    """The predicate for whether DNS knows the IP address of a location, or None if DNS is off."""
    non_grpc_servers: Container[Registration] = ()
    """The serving servers that use a protocol other than gRPC."""


def collect_call_counts_per_location(
    view: LiveView, places: Sequence[ServiceAddress], traffic: TrafficTracker
) -> tuple[LocationCallCounts, ...]:
    """Return the calls that a balancer has counted for each pair of service and address."""
    known = {
        (name, each.registration.location.address): each.registration.location
        for name in {name for name, _ in places}
        if (service := view.services.get(("", name))) is not None
        for each in service.values()
    }

    def count_at_address(name: str, address: str) -> LocationCallCounts:
        if (location := known.get((name, address))) is None:
            total = (
                traffic.describe_departed(("", name)) if address == ADDRESS_KEY_FOR_REMOVED_MEMBERS else CallCounts()
            )
            return LocationCallCounts(service=name, address=address, total=(total.ended, total.failed_calls))
        errors = traffic.get_error_stats(location)
        return LocationCallCounts(
            service=name,
            address=address,
            total=(errors.total_calls.ended, errors.total_calls.failed_calls),
            ejected_for=None
            if errors.ejection is None
            else (errors.ejection.member_calls.ended, errors.ejection.member_calls.failed_calls),
            is_from_server=traffic.counts_failures(location),
            has_affinity=traffic.has_session_affinity(("", name)),
        )

    return tuple(count_at_address(*place) for place in places)


def explain_unsafe_replacement(view: LiveView, question: IsSuccessorOfferedQuery, protocols: PublishedLocations) -> str:
    """Return why a new location cannot yet replace the old ones for clients, or "" if it can."""
    if not question.replaced:
        return ""
    service = view.services.get(("", question.service))
    entries = {} if service is None else {each.registration.location.address: each for each in service.values()}
    usable = list_usable_entries(view, scope="", service_name=question.service)
    listed = {each.registration for each in usable}
    alike = {each.registration for each in select_locations_in_majority_tls_mode(usable)}
    is_in_xds, has_dns_address = protocols.is_in_xds, protocols.has_dns_address

    def list_discovery_methods(entry: LiveLocation) -> Iterator[str]:
        registration = entry.registration
        if registration in listed:
            yield "DiscoverServices"
        if entry.is_offered and not question.is_rollback:
            yield "DiscoverTopServices"
        # While a service changes to or from TLS, xDS takes the new kind only when enough of the other kind have left.
        if is_in_xds and registration in listed and (registration not in alike or is_in_xds(registration)):
            yield "xDS"
        is_for_dns = registration in listed or registration in protocols.non_grpc_servers
        if has_dns_address and is_for_dns and has_dns_address(registration):
            yield "DNS"

    needed = [
        way for address in question.replaced if address in entries for way in list_discovery_methods(entries[address])
    ]
    if not needed:
        return ""
    new = entries.get(question.address)
    if new is None:
        return f"does not know {question.service} at {question.address}"
    current = list(list_discovery_methods(new))
    missing = [way for way in dict.fromkeys(needed) if way not in current]
    if not missing:
        return ""
    how = f" by {' and '.join(missing)}" if current else ""
    is_address_missing = current and set(missing) <= {"xDS", "DNS"}
    why = "its IP address is not known" if is_address_missing else new.offer_status_reason
    return f"does not offer {question.service} at {question.address}{how}: {why}"
