"""Answers a supervisor that replaces members: whether the balancer offers a new process, and how many calls fail.

A new location need only be discoverable in the same ways as the locations that it replaces. So the supervisor does not
wait for a server that no balancer ever offers, such as a database without DNS, or a server on the `localhost` of
another host.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Sequence
from heapq import nsmallest

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.balancing.live_view import LiveLocation, LiveView, list_usable, select_tls_majority
from quaestor_actors.core.balancing.traffic import TrafficTracker
from quaestor_actors.core.location import Registration
from quaestor_actors.core.offer_question import (
    MAX_OLD_ADDRESSES,
    OTHER_HOSTS,
    REMOVED_MEMBERS,
    IsSuccessorOfferedQuery,
    LocationCallCounts,
    ServiceAddress,
)
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class PublishedLocations:
    """Tells what a balancer gives out by xDS and by DNS. None means that the protocol is off."""

    is_in_xds: Callable[[Registration], bool] | None = None
    has_dns_address: Callable[[Registration], bool] | None = None
    non_grpc_servers: Container[Registration] = ()
    """Only those that serve."""
    list_loading: Callable[[str], Sequence[str]] = lambda _: ()
    """Returns the addresses at which a service's queue has found that the member still loads."""


def find_objection(view: LiveView, question: IsSuccessorOfferedQuery, published: PublishedLocations) -> str:
    """Return why a new location cannot yet replace the old ones for clients, or "" if it can."""
    if not question.replaced:
        return ""
    loading = [each for each in published.list_loading(question.service) if each not in question.replaced]
    if loading and not question.is_rollback:
        return f"still gets status 503 from {question.service} at {loading[0]}"
    return _compare_ways(view, question, published)


def _compare_ways(view: LiveView, question: IsSuccessorOfferedQuery, published: PublishedLocations) -> str:
    service = "", question.service
    entries = {each.registration.location.address: each for each in view.services.get(service, {}).values()}
    usable = list_usable(view, service)
    listed = {each.registration for each in usable}
    majority = {each.registration for each in select_tls_majority(usable)}
    is_in_xds, has_dns_address = published.is_in_xds, published.has_dns_address

    def list_ways(entry: LiveLocation) -> Iterator[str]:
        registration = entry.registration
        if registration in listed:
            yield "DiscoverServices"
        if entry.is_offered and not question.is_rollback:
            yield "DiscoverTopServices"
        # While a service changes to or from TLS, xDS takes the new kind only when enough of the other kind have left.
        if is_in_xds and registration in listed and (registration not in majority or is_in_xds(registration)):
            yield "xDS"
        is_for_dns = registration in listed or registration in published.non_grpc_servers
        if has_dns_address and is_for_dns and has_dns_address(registration):
            yield "DNS"

    needed = [way for address in question.replaced if address in entries for way in list_ways(entries[address])]
    if not needed:
        return ""
    if (new := entries.get(question.address)) is None:
        return f"does not know {question.service} at {question.address}"
    current = list(list_ways(new))
    missing = [way for way in dict.fromkeys(needed) if way not in current]
    if not missing:
        return ""
    how = f" by {' and '.join(missing)}" if current else ""
    why = "its IP address is not known" if current and set(missing) <= {"xDS", "DNS"} else new.reason
    return f"does not offer {question.service} at {question.address}{how}: {why}"


def count_calls(
    view: LiveView,
    places: Sequence[ServiceAddress],
    traffic: TrafficTracker,
    add_figures: Callable[[LocationCallCounts], LocationCallCounts],
) -> tuple[LocationCallCounts, ...]:
    """Answer one supervisor. `add_figures` adds what a queue knows of a location."""
    names = {name for name, _ in places}
    known = {(name, at.address): entry for name in names for at, entry in view.services.get(("", name), {}).items()}
    own_hosts = {address.rpartition(":")[0] for _, address in places}

    def count(name: str, address: str) -> LocationCallCounts:
        if (entry := known.get((name, address))) is None:
            is_departed = address == REMOVED_MEMBERS
            total = traffic.describe_departed(("", name)) if is_departed else CallCounts()
            counts = LocationCallCounts(service=name, address=address, total=(total.ended, total.failed_calls))
            return add_figures(counts) if is_departed else counts
        errors = traffic.get_error_stats(location := entry.registration.location)
        cause = None if errors.ejection is None else errors.ejection.member_calls
        counts = LocationCallCounts(
            service=name,
            address=address,
            total=(errors.total_calls.ended, errors.total_calls.failed_calls),
            ejected_for=None if cause is None else (cause.ended, cause.failed_calls),
            is_from_server=traffic.counts_failures(location),
            has_affinity=traffic.has_affinity(("", name)),
            is_offered=entry.is_usable or entry.busy_candidate is not None,
            is_elsewhere=address.rpartition(":")[0] not in own_hosts,
        )
        return add_figures(counts)

    def expand(name: str, address: str) -> list[ServiceAddress]:
        if address != OTHER_HOSTS:
            return [(name, address)]
        others = (each for each in known if each[0] == name and each[1].rpartition(":")[0] not in own_hosts)
        return nsmallest(MAX_OLD_ADDRESSES, others)

    return tuple(count(*each) for place in places for each in expand(*place))
