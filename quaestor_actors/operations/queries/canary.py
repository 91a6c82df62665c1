"""Fetches the events and loads of members since a canary began, to compare canaries with the others."""

from __future__ import annotations

from contextlib import suppress

from quaestor_actors.adapters.records.event_selection import ClusterEventReader
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.operations.views.canary import CanaryCohort, build_canary_cohorts
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.util.bounded import UnresponsiveError


def compare_canary_members(cluster: RunningCluster, status: ClusterStatus) -> list[CanaryCohort]:
    """Return the canaries and the other members of each agent that a canary changes, for comparison.

    Args:
        cluster: the running cluster.
        status: its status, with the loads.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    trees = status.current_trees
    agents = {name: tuple(each.agent for each in tree.agents if each.affected) for name, tree in trees.items()}
    since = {name: tree.change.at for name, tree in trees.items() if tree.change is not None and agents[name]}
    others = RemoteLogFetcher(cluster).fetch_events({name: agents[name] for name in since}, since)
    events = {name: reply.events for name, reply in others.items()}
    if (begun := since.get(status.own_host)) is not None:
        # `status` has a line for that.
        with suppress(UnresponsiveError):
            own = ClusterEventReader(require_log_directory(cluster.directory))
            events[status.own_host] = tuple(own.read_new_events(agents[status.own_host], since=begun))
    return build_canary_cohorts(trees, events, status.loads)
