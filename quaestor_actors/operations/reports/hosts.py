"""Fetches the list of a cluster's hosts for `quaestor hosts`."""

from __future__ import annotations

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.views.hosts import HostRow, build_hosts_listing
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.status import ClusterStatus


def fetch_hosts_listing(cluster: RunningCluster) -> OutputListing[HostRow]:
    """Fetch the listing that `quaestor hosts` prints.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    if cluster.own_host:
        return build_hosts_listing(cluster.build_status(cluster.fetch_hosts()))
    # A single machine lists no hosts, so its cluster need not be asked.
    tree = TreeView(cluster=cluster.name, actors=(), agents=(), members=(), balancer_address=None)
    return build_hosts_listing(ClusterStatus(tree=tree, launcher_pid=None, now=0.0))
