"""The clients of the balancers' xDS control planes, on all hosts of a cluster."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from quaestor_actors.actors.messages.operator import XdsClientsReply, XdsClientsRequest
from quaestor_actors.operations.queries.hosts import ask_hosts, hosts_of, why_not
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.operations.views.xds import XdsClientRow


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundClients:
    """The clients that the hosts have named."""

    rows: tuple[XdsClientRow, ...]
    notes: tuple[str, ...]
    """What is missing, for people."""


def xds_addresses(shown: ClusterStatus) -> tuple[str, ...]:
    """Return the addresses on which the balancers of a cluster serve xDS."""
    trees = (host.tree for host in hosts_of(shown).values())
    return tuple(tree.xds_address for tree in trees if tree is not None and tree.xds_address is not None)


def ask_xds_clients(directory: Path, shown: ClusterStatus, about: Iterable[str] = ()) -> FoundClients:
    """Return the clients of a cluster.

    Args:
        directory: the cluster's runtime directory.
        shown: its status. Only hosts that serve xDS are asked: earlier versions do not understand the request.
        about: as in `XdsClientsRequest`.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    request = XdsClientsRequest(request_id="", about=tuple(about))
    serving = [name for name, host in hosts_of(shown).items() if host.tree is not None and host.tree.xds_address]
    if not serving:
        return FoundClients(rows=(), notes=())
    hosts, answers = ask_hosts(directory, dict.fromkeys(serving, request))
    rows, notes = [], []
    for name in serving:
        reply = answers.get(name)
        if not isinstance(reply, XdsClientsReply):
            notes.append(f"left out: {why_not(hosts[name])}")
            continue
        rows += [XdsClientRow(host=name, client=client) for client in reply.clients]
        if reply.left_out:
            notes.append(f"{reply.left_out} more clients{f' on {name}' if name else ''} are left out; name a service")
    return FoundClients(rows=tuple(rows), notes=tuple(notes))
