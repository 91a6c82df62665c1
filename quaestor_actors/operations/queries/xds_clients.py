"""Asks each host of a cluster which xDS clients are connected to its balancer."""

from __future__ import annotations

from collections.abc import Iterable

from quaestor_actors.actors.messages.operator import XdsClientsReply, XdsClientsRequest
from quaestor_actors.operations.queries.hosts import RunningCluster, explain_unreachable_host
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.xds import XdsClientRow
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class XdsClientReport:
    """The xDS clients that the hosts have reported."""

    rows: tuple[XdsClientRow, ...]
    warnings: tuple[str, ...]
    """The warnings that name the hosts or clients missing from the report."""


def list_xds_addresses(status: ClusterStatus) -> tuple[str, ...]:
    """Return the addresses on which the balancers of a cluster serve xDS."""
    trees = (host.tree for host in status.all_hosts)
    return tuple(tree.xds_address for tree in trees if tree is not None and tree.xds_address is not None)


def fetch_xds_clients(cluster: RunningCluster, status: ClusterStatus, about: Iterable[str] = ()) -> XdsClientReport:
    """Return the xDS clients of a cluster.

    Args:
        cluster: the running cluster.
        status: its status. Only hosts that serve xDS are asked.
        about: as in `XdsClientsRequest`.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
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
