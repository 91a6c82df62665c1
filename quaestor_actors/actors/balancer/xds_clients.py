"""Reports a balancer's xDS clients, and what they reject, to operators. Only a balancer that serves xDS loads this.

User agents, names and reasons come from the clients. They may contain anything, and leave this module as short lines.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from quaestor_actors.actors.messages.balancer import ListXdsClients
from quaestor_actors.actors.messages.view import LocationUpdateView
from quaestor_actors.adapters.balancing.balancer import BalancerServer
from quaestor_actors.adapters.connections.server_connection import to_printable_line
from quaestor_actors.core.states import LocationEventState
from quaestor_actors.core.xds.clients import Rejection, XdsClient, XdsRejected
from quaestor_actors.core.xds.names import build_resource_name
from quaestor_actors.core.xds.new_rejections import KnownRejections, NewRejection, select_new_rejections
from quaestor_actors.core.xds.stream import WILDCARD

MAX_REASON_CHARS = 1000
"""Large, because gRPC's validation errors name each wrong field."""
MAX_REPLY_CHARS = 500_000
"""For one host. The answers of all hosts share one message of at most 4 MiB."""
_CLIENT_OVERHEAD_CHARS = 100
"""An estimate of what a client adds to a reply, apart from its texts."""


class XdsClientReporter:
    def __init__(self, balancer: BalancerServer) -> None:
        self._balancer = balancer
        self._known = KnownRejections()

    def describe_new_rejections(self, rejections: Iterable[XdsRejected], now: float) -> list[LocationUpdateView]:
        self._known, new = select_new_rejections(self._known, rejections, now)
        return [_describe(each) for each in new]

    def add_clients(self, request: ListXdsClients) -> ListXdsClients:
        if wanted := set(request.service_filter):
            locations = [each.registration.location for each in self._balancer.build_status().locations]
            wanted |= {build_resource_name(at.scope, at.service_name) for at in locations if at.address in wanted}
        own = [
            _clean_client(client)
            for client in self._balancer.list_xds_clients()
            if not wanted or {*wanted, WILDCARD} & {*client.services, *(each.resource for each in client.rejections)}
        ]
        clients = sorted((*request.clients, *own), key=lambda each: (not each.rejections, each.connected_s))
        included = tuple(_select_fitting(clients))
        omitted = request.omitted_client_count + len(clients) - len(included)
        return replace(request, clients=included, omitted_client_count=omitted)


def _select_fitting(clients: Iterable[XdsClient]) -> Iterator[XdsClient]:
    """Skip a client that is too large for the rest of the reply. Later ones may still fit."""
    free_chars = MAX_REPLY_CHARS
    for client in clients:
        texts = (*client.services, *client.unserved, *(each.reason for each in client.rejections))
        size = _CLIENT_OVERHEAD_CHARS + sum(map(len, (client.node_id, client.cluster, client.user_agent, *texts)))
        if size <= free_chars:
            free_chars -= size
            yield client


def _describe(new: NewRejection) -> LocationUpdateView:
    client, rejection = _clean_client(new.client), _clean_rejection(new.rejection)
    node = f"node {client.node_id}, " if client.node_id else ""
    who = f"{node}{client.user_agent} {client.user_agent_version}"
    if others := new.other_rejecting_client_count:
        who += f"; {others} more {'client' if others == 1 else 'clients'}"
    return LocationUpdateView(
        service=rejection.resource or "xDS",
        address=f"client {client.address}",
        state=LocationEventState.REJECTED.value,
        detail=f"the {rejection.kind}: {rejection.reason} ({who})",
    )


def _clean_client(client: XdsClient) -> XdsClient:
    # Envoy also names each service that it has found in this way.
    follows_all = WILDCARD in client.services
    return replace(
        client,
        node_id=_clean(client.node_id),
        cluster=_clean(client.cluster),
        user_agent=_clean(client.user_agent),
        user_agent_version=_clean(client.user_agent_version),
        services=(WILDCARD,) if follows_all else tuple(map(_clean, client.services)),
        unserved=() if follows_all else tuple(map(_clean, client.unserved)),
        rejections=tuple(map(_clean_rejection, client.rejections)),
    )


def _clean_rejection(rejection: Rejection) -> Rejection:
    reason = to_printable_line(rejection.reason, max_length=MAX_REASON_CHARS)
    return Rejection(kind=rejection.kind, resource=_clean(rejection.resource), reason=reason)


def _clean(text: str) -> str:
    return to_printable_line(text) if text else ""
