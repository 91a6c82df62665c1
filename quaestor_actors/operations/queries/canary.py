"""What has happened to the members since a canary began, and how busy they are."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.records.event_log import ClusterEvents
from quaestor_actors.operations.queries.hosts import hosts_of
from quaestor_actors.operations.queries.records import logs_in, records_in
from quaestor_actors.operations.views.canary import Side, sides
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.util.bounded import UnresponsiveError


def compare(directory: Path, shown: ClusterStatus) -> list[Side]:
    """Return both sides of each agent that a canary changes.

    Args:
        directory: the cluster's runtime folder.
        shown: its status, with the loads.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    trees = {host.name: host.tree for host in hosts_of(shown).values() if host.is_current and host.tree is not None}
    agents = {name: tuple(each.agent for each in tree.agents if each.affected) for name, tree in trees.items()}
    since = {name: tree.change.at for name, tree in trees.items() if tree.change is not None and agents[name]}
    others = records_in(directory).ask_events({name: agents[name] for name in since}, since)
    events = {name: reply.events for name, reply in others.items()}
    if (begun := since.get(shown.own_host)) is not None:
        # `status` has a line for that.
        with suppress(UnresponsiveError):
            own = ClusterEvents(logs_in(directory))
            events[shown.own_host] = tuple(own.added(agents[shown.own_host], since=begun))
    return sides(trees, events, shown.loads)
