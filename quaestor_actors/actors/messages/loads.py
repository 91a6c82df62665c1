"""The messages for querying members' loads and error rates, and the merging of balancers' answers.

It has its own module so that `quaestor status` starts faster.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from quaestor_actors.actors.messages.view import LoadView
from quaestor_actors.core.location import QueueLength, is_loopback
from quaestor_actors.core.service_report import ServiceReport
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util.data_classes import dataclass

ALL_EJECTED_ADDRESSES = "ejected"
"""The entry of `LoadsRequest.addresses` that stands for the addresses of all ejected or withheld locations."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadsRequest(WireMessage):
    request_id: str
    addresses: tuple[str, ...] = ()
    """Empty for the receiver's own members. A host asks another's balancer about its own."""
    needs_only_ejected: bool = False
    """Whether other hosts may leave out the locations and services without trouble, which saves traffic."""
    needs_services: bool = True
    needs_holders: bool = False
    history_of: str = ""
    """If it names a service, the reply has only that one's report."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LoadsReply(WireMessage):
    request_id: str
    loads: tuple[LoadView, ...]
    is_complete: bool = True
    """False if a balancer does not run at the moment, or is silent."""
    queues: tuple[QueueLength, ...] = ()
    """The queues of the answering host's own balancer."""
    services: tuple[ServiceReport, ...] = ()
    """Likewise. For `needs_only_ejected`, those with trouble at any balancer."""


def merge_loads(addresses: Iterable[str], answers: Mapping[str, Sequence[LoadView]]) -> tuple[LoadView, ...]:
    """Merge the answers of several hosts. The first one that knows a location gives its status and its load."""
    wanted = frozenset(addresses)
    found: dict[tuple[str, str, str], list[LoadView]] = {}
    own = next(iter(answers), "")
    for host, loads in answers.items():
        for each in loads:
            if each.address in wanted:
                named = replace(each, calls=tuple((host, ended, failed) for _, ended, failed in each.calls))
                if each.withheld_at is not None:
                    # On another host, a loopback address is another server.
                    is_same = host == own or not is_loopback(each.address.rpartition(":")[0].strip("[]"))
                    at = each.withheld_at if is_same else None
                    named = replace(named, withheld_at=at, withholding=f"on {host}, {each.withholding}")
                found.setdefault((each.scope, each.service, each.address), []).append(named)
    return tuple(map(_merge_location_loads, found.values()))


def _merge_location_loads(views: Sequence[LoadView]) -> LoadView:
    # A server tells every balancer the same. Each client reports to only one balancer, which may thus know of more
    # failures.
    from_server = [each for each in views if each.counts_failures]
    counted = [max(from_server, key=lambda each: round(each.error_rate or 0.0, 1))] if from_server else views
    ejecting = sorted((each for each in views if each.ejected_at is not None), key=lambda each: each.ejected_at or 0.0)
    first = ejecting[0] if ejecting else views[0]
    # An ejected member gets few calls. Compared with these, the earlier successes that other balancers have seen would
    # mislead.
    rated = ejecting or counted
    withholding = next((each for each in views if each.withheld_at is not None), views[0])
    return replace(
        views[0],
        counts_failures=counted[0].counts_failures,
        calls=tuple(calls for each in counted for calls in each.calls),
        error_rate=_average_error_rate(rated),
        recent_calls=sum(each.recent_calls for each in rated),
        ejected_at=first.ejected_at,
        ejection=first.ejection,
        withheld_at=withholding.withheld_at,
        withholding=withholding.withholding,
        takes_grpc_calls=any(each.takes_grpc_calls for each in views),
    )


def _average_error_rate(views: Iterable[LoadView]) -> float | None:
    rates = [(each.error_rate, max(1, each.recent_calls)) for each in views if each.error_rate is not None]
    total = sum(ended for _, ended in rates)
    return sum(rate * ended for rate, ended in rates) / total if total else None
