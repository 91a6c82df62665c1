"""Reports the clients of a balancer's xDS control plane to operators.

Only a balancer that serves xDS needs this module.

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

MAX_REJECTION_REASON_CHARS = 1000
"""The maximum length of the reason that an xDS client gives for rejecting a resource.

It is large, because gRPC's validation errors name each wrong field.
"""
MAX_REPLY_CHARS = 500_000
"""The maximum number of characters in one host's list of xDS clients.

The answers of all hosts share one message of at most 4 MiB.
"""
_CLIENT_OVERHEAD_CHARS = 100
"""The estimated characters that each client adds to a reply, apart from its variable texts."""


class XdsClientReporter:
    """Lists the xDS clients of a balancer, and reports the resources that they reject."""

    def __init__(self, balancer: BalancerServer) -> None:
        """Create a reporter for a balancer server that has already been started."""
        self._balancer = balancer
        self._known_rejections = KnownRejections()

    def collect_new_rejections(self, rejections: Iterable[XdsRejected], now: float) -> list[LocationUpdateView]:
        """Return the resource rejections by xDS clients that have not been reported to the root yet."""
        self._known_rejections, found = select_new_rejections(self._known_rejections, rejections, now)
        return [_build_rejection_update(each) for each in found]

    def add_clients_to_request(self, request: ListXdsClients) -> ListXdsClients:
        """Return a copy of a list request with this balancer's xDS clients added, up to the size limit."""
        wanted = set(request.service_filter)
        if wanted:
            locations = [each.registration.location for each in self._balancer.build_status().locations]
            wanted |= {
                build_resource_name(each.scope, each.service_name) for each in locations if each.address in wanted
            }
        own = [
            _build_client_view(client)
            for client in self._balancer.list_xds_clients()
            if not wanted or {*wanted, WILDCARD} & {*client.services, *(each.resource for each in client.rejections)}
        ]
        found = sorted((*request.clients, *own), key=lambda one: (not one.rejections, one.connected_s))
        included = tuple(_select_clients_that_fit(found))
        return replace(
            request, clients=included, omitted_client_count=request.omitted_client_count + len(found) - len(included)
        )


def _build_client_view(client: XdsClient) -> XdsClient:
    # Envoy also names each service that it has found in this way.
    follows_all = WILDCARD in client.services
    return replace(
        client,
        node_id=_shorten_to_line(client.node_id),
        cluster=_shorten_to_line(client.cluster),
        user_agent=_shorten_to_line(client.user_agent),
        user_agent_version=_shorten_to_line(client.user_agent_version),
        services=(WILDCARD,) if follows_all else tuple(map(_shorten_to_line, client.services)),
        unserved=() if follows_all else tuple(map(_shorten_to_line, client.unserved)),
        rejections=tuple(map(_build_rejection_view, client.rejections)),
    )


def _build_rejection_view(rejection: Rejection) -> Rejection:
    reason = to_printable_line(rejection.reason, max_length=MAX_REJECTION_REASON_CHARS)
    return Rejection(kind=rejection.kind, resource=_shorten_to_line(rejection.resource), reason=reason)


def _shorten_to_line(text: str) -> str:
    return to_printable_line(text) if text else ""


def _select_clients_that_fit(clients: Iterable[XdsClient]) -> Iterator[XdsClient]:
    """Yield as many xDS clients as fit into the size limit of a reply.

    A client whose entry is too large for the remaining space is skipped, and later ones may still fit.
    """
    free_chars = MAX_REPLY_CHARS
    for one in clients:
        texts = (*one.services, *one.unserved, *(each.reason for each in one.rejections))
        size = _CLIENT_OVERHEAD_CHARS + sum(map(len, (one.node_id, one.cluster, one.user_agent, *texts)))
        if size <= free_chars:
            free_chars -= size
            yield one


def _build_rejection_update(update: NewRejection) -> LocationUpdateView:
    client, rejection = _build_client_view(update.client), _build_rejection_view(update.rejection)
    node = f"node {client.node_id}, " if client.node_id else ""
    others = (
        (
            f"; {update.other_rejecting_client_count} more "
            f"{'client' if update.other_rejecting_client_count == 1 else 'clients'}"
        )
        if update.other_rejecting_client_count
        else ""
    )
    return LocationUpdateView(
        service=rejection.resource or "xDS",
        address=f"client {client.address}",
        state=LocationEventState.REJECTED.value,
        detail=f"the {rejection.kind}: {rejection.reason} "
        f"({node}{client.user_agent} {client.user_agent_version}{others})",
    )
