"""The selection of events from a list, with which tests compare the selection from files."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quaestor_actors.adapters.records.event_log import matches_event_filter
from quaestor_actors.core.event import Event


def filter_events(
    events: Iterable[Event],
    selectors: Sequence[str],
    *,
    since: float = 0.0,
    until: float | None = None,
    count: int | None = None,
) -> list[Event]:
    """Return the events that match the selectors and the period, limited to the newest `count`.

    Args:
        events: the oldest first.
        selectors: members, agents or actors; none: all.
        since: seconds since the epoch; earlier events are left out.
        until: likewise; later events are left out.
        count: the number of newest events to return; None: all.
    """
    found = [event for event in events if matches_event_filter(event, selectors, since, until)]
    return found if count is None else found[max(0, len(found) - count) :]
