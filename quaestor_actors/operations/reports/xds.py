"""The clients that get their services by xDS, and what they have."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from quaestor_actors.operations.advice import quaestor
from quaestor_actors.operations.queries.xds_clients import ask_xds_clients, xds_addresses
from quaestor_actors.operations.views.listing import ShownList
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.xds import XdsClientRow, clients_listing

KEY = "xds: {port: 18000}"


def xds_list(directory: Path, shown: ClusterStatus, services: Sequence[str]) -> ShownList[XdsClientRow]:
    """Return the list of `quaestor xds`.

    Args:
        directory: the runtime directory of the cluster, or of a balancer that runs alone.
        shown: its status.
        services: of the clients; none: all clients.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    found = ask_xds_clients(directory, shown, services)
    addresses = xds_addresses(shown)
    return clients_listing(
        found.rows,
        cluster=shown.tree.cluster,
        addresses=addresses,
        now=shown.now,
        notes=(*found.notes, *(() if found.rows else (_why_none(shown, addresses, services),))),
    )


def _why_none(shown: ClusterStatus, addresses: tuple[str, ...], services: Sequence[str]) -> str:
    if not addresses:
        return f"the cluster {shown.tree.cluster!r} serves no xDS: add `{KEY}` to loadBalancerConfig"
    of_them = f" of {', '.join(services)}" if services else ""
    return (
        f"no client{of_them} is connected to {' or '.join(addresses)}; "
        f"`{quaestor('xds-bootstrap')}` prints what gRPC clients need"
    )
