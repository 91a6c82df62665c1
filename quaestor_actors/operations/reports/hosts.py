"""The hosts of a cluster, as this host knows them."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.operations.queries.hosts import fetch_every_host, own_host
from quaestor_actors.operations.views.hosts import HostRow, hosts_listing, no_hosts_listing
from quaestor_actors.operations.views.listing import ShownList


def hosts_list(directory: Path) -> ShownList[HostRow]:
    """Return the list of `quaestor hosts`.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    return hosts_listing(fetch_every_host(directory)) if own_host(directory) else no_hosts_listing(directory.name)
