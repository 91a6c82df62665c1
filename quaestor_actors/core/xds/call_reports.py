"""What a client's report (LRS) says about the members of a service. Any client can send anything."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import Calls
from quaestor_actors.core.location import Location
from quaestor_actors.core.xds.localities import Service, index_by_locality

MAX_CALLS = 1_000_000
"""No client makes more calls to one member in one interval. A larger number is ignored."""

MAX_LOCALITIES = 10_000
"""So many localities with open calls are remembered for one client."""


class LocalityCalls(NamedTuple):
    """A client's calls to one locality since its last report."""

    locality: str
    succeeded: int
    failed: int
    running: int
    issued: int = 0


class AbandonedCalls:
    """Finds the calls that one Envoy has issued and never reports as ended: their callers have left.

    A caller whose deadline passes leaves, so a member that hangs has no other errors.
    """

    def __init__(self) -> None:
        """Start before the first report."""
        self._open: dict[tuple[str, str], tuple[int, int]] = {}
        """By service and locality: the calls without an end, and how many of them did not run at the last report."""

    def add_to(self, report: Mapping[str, Sequence[LocalityCalls]]) -> dict[str, list[LocalityCalls]]:
        """Return a report, by service, with the abandoned calls as further failures."""
        completed = {name: list(localities) for name, localities in report.items()}
        growth, running = Counter[tuple[str, str]](), Counter[tuple[str, str]]()
        for name, localities in report.items():
            for each in localities:
                growth[name, each.locality] += each.issued - each.succeeded - each.failed
                running[name, each.locality] += each.running
        before, self._open = self._open, {}
        for key in growth.keys() | before.keys():
            unended, missed = before.get(key, (0, 0))
            unended = max(unended + growth[key], running[key])
            # Envoy reads its counters one after the other, so a call must be missing from two reports.
            abandoned = min(unended - running[key], missed)
            if abandoned:
                completed.setdefault(key[0], []).append(LocalityCalls(key[1], 0, abandoned, 0))
            if unended > abandoned and len(self._open) < MAX_LOCALITIES:
                self._open[key] = unended - abandoned, unended - abandoned - running[key]
        return completed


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
