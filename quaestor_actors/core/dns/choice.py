"""Chooses the locations of a service for a DNS answer, with their order and weights."""

from __future__ import annotations

from collections.abc import Callable, Container

from quaestor_actors.core.balancing.live_view import LiveLocation, LiveView, list_usable
from quaestor_actors.core.location import Location, Registration
from quaestor_actors.util.data_classes import dataclass

MAX_LOCATIONS_PER_ANSWER = 100
"""No client tries more, and each may need a lookup of its host name."""

_MAX_SRV_WEIGHT = 10_000
"""The weight of the location with the most free capacity. HAProxy divides weights by 256."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WeightedLocation:
    location: Location
    weight: int
    """For the SRV record, from 1 to 10,000. It sets the location's share of the clients."""


def choose_locations(
    view: LiveView,
    service: tuple[str, str],
    *,
    non_grpc_servers: Container[Registration],
    shuffle: Callable[[list[LiveLocation]], None],
) -> tuple[WeightedLocation, ...]:
    """Return the locations of a service for a DNS answer, those with the most free capacity first.

    They are the usable locations, or the busy ones if there are no others. `non_grpc_servers` are the serving servers
    that do not use gRPC. `shuffle` lets equal locations take turns.
    """
    scope, service_name = service
    usable = list_usable(view, (scope, service_name))
    # A queue has made its own usable.
    others = (each for each in view.services[service].values() if not each.is_usable)
    usable += [each for each in others if each.registration in non_grpc_servers]
    shuffle(usable)
    usable.sort(key=_count_free, reverse=True)
    del usable[MAX_LOCATIONS_PER_ANSWER:]
    most = max(map(_count_free, usable), default=0.0)
    return tuple(
        WeightedLocation(
            location=each.registration.location,
            weight=max(round(_MAX_SRV_WEIGHT * _count_free(each) / most), 1) if most else 1,
        )
        for each in usable
    )


def _count_free(entry: LiveLocation) -> float:
    """Return how many more requests a location can take at the same time; 1 if that is unknown."""
    if entry.busy_candidate is not None:
        return 0.0
    if entry.candidate is None:
        return 1.0
    load = entry.candidate.load
    return max(entry.candidate.report.request_capacity * (1 - load), 0.0)
