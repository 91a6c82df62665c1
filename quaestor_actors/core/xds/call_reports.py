"""What a client's report (LRS) says about the members of a service. Any client can send anything."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import Calls
from quaestor_actors.core.location import Location
from quaestor_actors.core.xds.localities import Service, index_by_locality

MAX_CALLS = 1_000_000
"""No client makes more calls to one member in one interval. A larger number is ignored."""


class LocalityCalls(NamedTuple):
    """A client's calls to one locality since its last report."""

    locality: str
    succeeded: int
    failed: int
    running: int


def attribute_calls(
    service: Service, reported: Iterable[LocalityCalls]
) -> tuple[dict[Location, Calls], dict[Location, int]]:
    """Return the ended and the running calls of the members that do not count their own."""
    members = index_by_locality(service)
    ended: dict[Location, Calls] = {}
    running: dict[Location, int] = {}
    for each in reported:
        member = members.get(each.locality)
        if member is None or member.counts_failures:
            continue
        # Envoy names a locality twice if its priority has changed.
        location = member.location
        calls = ended.get(location, Calls()).plus(Calls(each.succeeded + each.failed, each.failed))
        if 0 < calls.ended <= MAX_CALLS:
            ended[location] = calls
        if 0 < (count := running.get(location, 0) + each.running) <= MAX_CALLS:
            running[location] = count
    return ended, running
