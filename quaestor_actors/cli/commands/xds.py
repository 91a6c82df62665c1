"""`quaestor xds`: the clients that get their services by xDS, and what they have."""

from __future__ import annotations

from pathlib import Path

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import service_names
from quaestor_actors.cli.terminal.output_options import Output, output_options
from quaestor_actors.operations.queries.hosts import fetch_status_in, running_cluster
from quaestor_actors.operations.queries.xds_clients import xds_addresses
from quaestor_actors.operations.reports.xds import xds_list
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.transport.running_clusters import balancer_beside


@click.command()
@click.argument("services", nargs=-1, metavar="[SERVICE]...", shell_complete=service_names)
@cluster_option
@output_options
def xds(services: tuple[str, ...], name: str | None, output: Output) -> None:
    """Show the xDS clients, such as gRPC clients and Envoy, and what each has received.

    A client is `current`, is `behind`, or `rejects` what it gets. A client is behind until it accepts the newest
    version of everything. WHY shows the client's reason, and names services without a location. With SERVICE, the
    command shows only the clients of those services.

    Example: quaestor xds -w
    """
    output.show(lambda: xds_list(*_cluster_with_xds(name), services))


def _cluster_with_xds(name: str | None) -> tuple[Path, ClusterStatus]:
    """Return the cluster, or the balancer that runs alone beside it, if only that one serves xDS."""
    directory = running_cluster(name)
    shown = fetch_status_in(directory)
    if name is None and not xds_addresses(shown) and (alone := balancer_beside(directory)) is not None:
        return alone, fetch_status_in(alone)
    return directory, shown
