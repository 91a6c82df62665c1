"""Fetches the list of a cluster's hosts for `quaestor hosts`."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.operations.queries.hosts import fetch_status_of_all_hosts, read_own_host_name
from quaestor_actors.operations.views.hosts import HostRow, build_hosts_listing
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.status import ClusterStatus


def fetch_hosts_listing(directory: Path) -> OutputListing[HostRow]:
    """Fetch the listing that `quaestor hosts` prints.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    if read_own_host_name(directory):
        return build_hosts_listing(fetch_status_of_all_hosts(directory))
    # A single machine lists no hosts, so its cluster need not be asked.
    tree = TreeView(cluster=directory.name, actors=(), agents=(), members=(), balancer_address=None)
    return build_hosts_listing(ClusterStatus(tree=tree, launcher_pid=None, now=0.0))
