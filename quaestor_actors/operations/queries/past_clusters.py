"""How a cluster that does not run any more has ended, from the events that it has left."""

from __future__ import annotations

from contextlib import suppress

from quaestor_actors.adapters.records.event_log import ClusterEvents
from quaestor_actors.core.event import EventKind
from quaestor_actors.errors import NotRunningError, QuaestorError
from quaestor_actors.operations.queries.hosts import running_cluster
from quaestor_actors.operations.queries.records import log_directory_of
from quaestor_actors.operations.views.folding import cause
from quaestor_actors.operations.views.text import clock_time

_EVENTS = 100
"""The last ones of each writer; an orderly end writes a few for each agent after the reason."""


def how_it_ended(name: str | None) -> str:
    """Return when and why a cluster has ended, as a sentence; empty if it runs, or if that is not known.

    Args:
        name: of the cluster; None: the only one that has run here.
    """
    with suppress(NotRunningError):
        running_cluster(name)
        return ""
    try:
        directory = log_directory_of(name)
    except QuaestorError:
        return ""
    events = ClusterEvents(directory).added(count=_EVENTS)
    own = [event for event in events if event.kind is EventKind.CLUSTER]
    if not own:
        return ""
    if own[-1].after == "running":
        return f"{directory.name} was killed after {clock_time(events[-1].at)}, or the machine was"
    reason = next((event.reason for event in reversed(own) if event.after == "stopping"), own[-1].reason)
    return f"{directory.name} stopped at {clock_time(own[-1].at)}: {cause(reason)}"
