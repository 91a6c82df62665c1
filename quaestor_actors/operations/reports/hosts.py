"""Fetches the list of a cluster's hosts for `quaestor hosts`."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.operations.queries.hosts import fetch_status_of_all_hosts, read_own_host_name
from quaestor_actors.operations.views.hosts import HostRow, build_empty_hosts_listing, build_hosts_listing
from quaestor_actors.operations.views.listing import OutputListing


def fetch_hosts_listing(directory: Path) -> OutputListing[HostRow]:
    """Fetch the listing that `quaestor hosts` prints.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    return (
        build_hosts_listing(fetch_status_of_all_hosts(directory))
        if read_own_host_name(directory)
        else build_empty_hosts_listing(directory.name)
    )
