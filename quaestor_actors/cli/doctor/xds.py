"""The checks of `quaestor doctor` for xDS clients that reject a resource or ask for an unserved service."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from quaestor_actors.actors.messages.operator import XdsClientsReply, XdsClientsRequest
from quaestor_actors.core.diagnosis.problems import Finding, Severity
from quaestor_actors.core.xds.clients import XdsClient
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import RunningCluster


def check_xds(cluster: RunningCluster) -> Iterator[Finding]:
    """The cluster must serve xDS, and its root must answer."""
    try:
        reply = cluster.ask(XdsClientsRequest(request_id=""), XdsClientsReply)
    except NotRunningError as error:
        tree = shlex.join(("quaestor", "tree", "--cluster", cluster.name))
        yield Finding(
            check="xds",
            severity=Severity.ERROR,
            what=f"a balancer does not name its xDS clients: {error}",
            where=cluster.name,
            remedy=f"{tree} shows the balancers, with their pids",
        )
    else:
        yield from check_xds_clients(reply.clients, cluster.name)


def check_xds_clients(clients: Iterable[XdsClient], cluster: str) -> Iterator[Finding]:
    """Yield a finding for each resource that xDS clients reject, and each requested service without a location.

    A resource gets one finding for each reason of rejection.
    """
    found: dict[tuple[Severity, str, str], list[str]] = {}
    for client in clients:
        for each in client.rejections:
            what = f"rejects the {each.kind} {each.resource}, and keeps what it had before: {each.reason}"
            command = shlex.join(("quaestor", "xds", each.resource, "--cluster", cluster))
            remedy = f"{command} shows its version, which may be too old"
            found.setdefault((Severity.ERROR, what, remedy), []).append(client.address)
        for service in client.unserved:
            what = f"asks for {service}, which no healthy member serves"
            command = shlex.join(("quaestor", "registry", "list", "--cluster", cluster))
            remedy = f"{command} shows the registered services"
            found.setdefault((Severity.WARNING, what, remedy), []).append(client.address)
    for (severity, what, remedy), addresses in found.items():
        who = f"the xDS client {addresses[0]}"
        if len(addresses) > 1:
            who += f" and {len(addresses) - 1} more: each"
        yield Finding(check="xds", severity=severity, what=f"{who} {what}", where=cluster, remedy=remedy)
