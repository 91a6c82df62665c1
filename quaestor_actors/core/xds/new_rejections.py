"""Filters the resource rejections of xDS clients, so that only new ones are reported.

A client repeats a rejection with each version, and many clients may be alike.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field
from itertools import islice

from quaestor_actors.core.location import split_address
from quaestor_actors.core.xds.clients import Rejection, XdsClient, XdsRejected
from quaestor_actors.util.data_classes import dataclass

FORGET_REJECTION_AFTER_S = 600.0
"""After so long without a repetition, a rejection counts as new again."""
MAX_KNOWN_REJECTIONS = 1000
MAX_NEW_REJECTIONS_PER_PERIOD = 20
"""The reasons may vary, and rejections must not crowd out all other events."""
REJECTION_RATE_LIMIT_PERIOD_S = 60.0

RejectionKey = tuple[str, str, Rejection]
"""The identity of a rejection: the client's machine, its node ID, and what it rejects.

A client that connects again is still the same.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownRejections:
    """The rejections that were reported to the operator already."""

    last_seen_at: Mapping[RejectionKey, float] = field(default_factory=dict)
    """Ordered from oldest to latest."""
    report_times: tuple[float, ...] = ()
    """The times of the latest reports of new rejections."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NewRejection:
    """An xDS client's rejection of a resource that has not been reported to the operator yet."""

    client: XdsClient
    other_rejecting_client_count: int
    """The number of other clients that have sent the same rejection at the same time."""
    rejection: Rejection


def select_new_rejections(
    known: KnownRejections, rejected: Iterable[XdsRejected], now: float
) -> tuple[KnownRejections, list[NewRejection]]:
    """Return the new state, and the rejections that the operator has not been told of. `now` is monotonic."""
    last = {key: at for key, at in known.last_seen_at.items() if at > now - FORGET_REJECTION_AFTER_S}
    report_times = [at for at in known.report_times if at > now - REJECTION_RATE_LIMIT_PERIOD_S]
    new: dict[Rejection, list[XdsClient]] = {}
    for each in rejected:
        key = (split_address(each.client.address)[0], each.client.node_id, each.rejection)
        if last.pop(key, None) is None:
            if each.rejection not in new and len(report_times) + len(new) >= MAX_NEW_REJECTIONS_PER_PERIOD:
                # It counts as new when it comes again.
                continue
            new.setdefault(each.rejection, []).append(each.client)
        last[key] = now
    new_rejections = [
        NewRejection(client=clients[0], other_rejecting_client_count=len(clients) - 1, rejection=rejection)
        for rejection, clients in new.items()
    ]
    kept = dict(islice(last.items(), max(0, len(last) - MAX_KNOWN_REJECTIONS), None))
    return KnownRejections(
        last_seen_at=kept, report_times=(*report_times, *(now for _ in new_rejections))
    ), new_rejections
