"""`quaestor xds`: show the xDS clients, and the configuration that each has received."""

from __future__ import annotations

import click

from quaestor_actors.cli.options import cluster_option
from quaestor_actors.cli.shell_completion import complete_service_names
from quaestor_actors.cli.terminal.output_options import OutputOptions, add_output_options
from quaestor_actors.operations.queries.hosts import RunningCluster, find_running_cluster
from quaestor_actors.operations.queries.xds_clients import fetch_xds_listing, list_xds_addresses
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.transport.running_clusters import find_standalone_balancer


@click.command()
@click.argument("services", nargs=-1, metavar="[SERVICE]...", shell_complete=complete_service_names)
@cluster_option
@add_output_options
def xds(services: tuple[str, ...], name: str | None, output: OutputOptions) -> None:
    """Show the xDS clients, such as gRPC clients and Envoy, and what each has received.

    A client is `current`, is `behind`, or `rejects` what it gets. A client is behind until it accepts the newest
    version of everything. WHY shows the client's reason, and names services without a location. With SERVICE, the
    command shows only the clients of those services.

    Example: quaestor xds -w
    """
    output.show(lambda: fetch_xds_listing(*_find_xds_cluster(name), services))


def _find_xds_cluster(name: str | None) -> tuple[RunningCluster, ClusterStatus]:
    """A standalone balancer is chosen only if the cluster serves no xDS."""
    cluster = find_running_cluster(name)
    status = cluster.fetch_status()
    if name is None and not list_xds_addresses(status) and (alone := find_standalone_balancer(cluster.directory)):
        cluster = RunningCluster(alone)
        status = cluster.fetch_status()
    return cluster, status
