"""Fetches the xDS clients of a cluster and their resources for `quaestor xds`."""

from __future__ import annotations

from collections.abc import Sequence

from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.xds_clients import fetch_xds_clients, list_xds_addresses
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.xds import XdsClientRow, build_xds_clients_listing

XDS_CONFIG_EXAMPLE = "xds: {port: 18000}"


def fetch_xds_listing(
    cluster: RunningCluster, status: ClusterStatus, services: Sequence[str]
) -> OutputListing[XdsClientRow]:
    """Fetch the listing that `quaestor xds` prints.

    Args:
        cluster: the running cluster, or a balancer that runs alone.
        status: its status.
        services: the services whose clients are listed, or empty for all clients.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    found = fetch_xds_clients(cluster, status, services)
    addresses = list_xds_addresses(status)
    return build_xds_clients_listing(
        found.rows,
        cluster=status.tree.cluster,
        addresses=addresses,
        now=status.now,
        remarks=(*found.warnings, *(() if found.rows else (_explain_no_clients(status, addresses, services),))),
    )


def _explain_no_clients(status: ClusterStatus, addresses: tuple[str, ...], services: Sequence[str]) -> str:
    if not addresses:
        return f"the cluster {status.tree.cluster!r} serves no xDS: add `{XDS_CONFIG_EXAMPLE}` to loadBalancerConfig"
    of_them = f" of {', '.join(services)}" if services else ""
    return (
        f"no client{of_them} is connected to {' or '.join(addresses)}; "
        f"`{format_advised_command('xds-bootstrap')}` prints what gRPC clients need"
    )
