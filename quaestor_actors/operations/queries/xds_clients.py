"""Asks each host of a cluster which xDS clients are connected to its balancer."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from quaestor_actors.actors.messages.operator import XdsClientsReply, XdsClientsRequest
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.xds import XdsClientRow, build_xds_clients_listing
from quaestor_actors.util.data_classes import dataclass

XDS_CONFIG_EXAMPLE = "xds: {port: 18000}"


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientReport:
    rows: tuple[XdsClientRow, ...]
    warnings: tuple[str, ...]
    """They name the hosts or clients that are missing."""


def fetch_xds_listing(
    cluster: RunningCluster, status: ClusterStatus, services: Sequence[str]
) -> OutputListing[XdsClientRow]:
    """List the clients of some services, or all clients. The cluster may be a balancer that runs alone."""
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


def list_xds_addresses(status: ClusterStatus) -> tuple[str, ...]:
    trees = (host.tree for host in status.all_hosts)
    return tuple(tree.xds_address for tree in trees if tree is not None and tree.xds_address is not None)


def fetch_xds_clients(cluster: RunningCluster, status: ClusterStatus, about: Iterable[str] = ()) -> XdsClientReport:
    """Only hosts that serve xDS are asked. `about` is as in `XdsClientsRequest`."""
    request = XdsClientsRequest(request_id="", about=tuple(about))
    serving = [host.name for host in status.all_hosts if host.tree is not None and host.tree.xds_address]
    if not serving:
        return XdsClientReport(rows=(), warnings=())
    hosts, answers = cluster.ask_hosts(dict.fromkeys(serving, request))
    rows, warnings = [], []
    for name in serving:
        reply = answers.get(name)
        if not isinstance(reply, XdsClientsReply):
            warnings.append(f"left out: {explain_unreachable_host(hosts[name])}")
            continue
        rows += [XdsClientRow(host=name, client=client) for client in reply.clients]
        if reply.left_out:
            warnings.append(
                f"{reply.left_out} more clients{f' on {name}' if name else ''} are left out; name a service"
            )
    return XdsClientReport(rows=tuple(rows), warnings=tuple(warnings))
