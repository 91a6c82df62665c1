"""Derives the call counts of a service's members from the load reports (LRS) of xDS clients.

The reports are not trusted, because any client can send anything. gRPC reports every status but OK as an error. Envoy
leaves out the errors of callers, and also RESOURCE_EXHAUSTED.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from quaestor_actors.core.balancing.ejection import CallCounts
from quaestor_actors.core.location import Location
from quaestor_actors.core.xds.localities import XdsService, index_by_locality

MAX_CALLS_PER_REPORT = 1_000_000
"""More calls to one member are not plausible, and are ignored."""

MAX_TRACKED_LOCALITIES = 10_000
"""The limit is for each client."""


class LocalityCalls(NamedTuple):
    """A client's calls to one locality since its last report."""

    locality: str
    succeeded_calls: int
    failed_calls: int
    running_calls: int
    issued_calls: int = 0


class AbandonedCalls:
    """Detects calls that an Envoy proxy has started but never reports as ended, because the caller gave up.

    Callers of a hung member disconnect at their deadline, and Envoy reports no error for that. So such calls are the
    only sign that the member hangs.
    """

    def __init__(self) -> None:
        self._unended: dict[tuple[str, str], tuple[int, int]] = {}
        """Two counts for each service and locality, from the client's last load report.

        The first is of the calls that were started but not reported as ended. The second is of those among them that
        were not reported as running either, and so may have been abandoned.
        """

    def add_as_failed(self, report: Mapping[str, Sequence[LocalityCalls]]) -> dict[str, list[LocalityCalls]]:
        """Return a copy of a load report in which the abandoned calls count as failed."""
        completed = {name: list(localities) for name, localities in report.items()}
        growth, running = Counter[tuple[str, str]](), Counter[tuple[str, str]]()
        for name, localities in report.items():
            for each in localities:
                growth[name, each.locality] += each.issued_calls - each.succeeded_calls - each.failed_calls
                running[name, each.locality] += each.running_calls
        before, self._unended = self._unended, {}
        for key in growth.keys() | before.keys():
            unended, missed = before.get(key, (0, 0))
            unended = max(unended + growth[key], running[key])
            # Envoy reads its counters one after the other, so a call must be missing from two reports.
            abandoned = min(unended - running[key], missed)
            if abandoned:
                completed.setdefault(key[0], []).append(LocalityCalls(key[1], 0, abandoned, 0))
            if unended > abandoned and len(self._unended) < MAX_TRACKED_LOCALITIES:
                self._unended[key] = unended - abandoned, unended - abandoned - running[key]
        return completed


def attribute_calls(
    service: XdsService, reported: Iterable[LocalityCalls]
) -> tuple[dict[Location, CallCounts], dict[Location, int]]:
    """Convert a client's call counts by locality into the counts of ended and of running calls by member.

    Members that report their own failed calls to the balancer are left out.
    """
    members = index_by_locality(service)
    ended: dict[Location, CallCounts] = {}
    running: dict[Location, int] = {}
    for each in reported:
        member = members.get(each.locality)
        if member is None or member.counts_failures:
            continue
        # Envoy names a locality twice if its priority has changed.
        location = member.location
        calls = ended.get(location, CallCounts()).add(
            CallCounts(each.succeeded_calls + each.failed_calls, each.failed_calls)
        )
        if 0 < calls.ended <= MAX_CALLS_PER_REPORT:
            ended[location] = calls
        if 0 < (count := running.get(location, 0) + each.running_calls) <= MAX_CALLS_PER_REPORT:
            running[location] = count
    return ended, running
