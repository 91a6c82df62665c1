"""The clients of a balancer's xDS control plane, as operators see them. Only a balancer that serves xDS needs this.

User agents, names and reasons come from the clients. They may contain anything, and leave this module as short lines.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from quaestor_actors.actors.messages.balancer import ListXdsClients
from quaestor_actors.actors.messages.view import LocationView, RejectionView, XdsClientView
from quaestor_actors.adapters.balancing.balancer import Balancer
from quaestor_actors.adapters.connections.server_connection import brief
from quaestor_actors.core.xds.clients import Rejection, XdsClient, XdsRejected
from quaestor_actors.core.xds.names import resource_name
from quaestor_actors.core.xds.repeated import KnownRejections, RejectionNews, news_of
from quaestor_actors.core.xds.stream import ALL

LONGEST_REASON = 1000
"""Validation errors of gRPC name each wrong field."""
ROOM = 500_000
"""Letters in the answer of one host. The answers of all hosts travel in one message of at most 4 MiB."""
_CLIENT = 100
"""Letters for the fixed parts of a client."""


class XdsClients:
    """Answers questions about the clients, and reports what they reject."""

    def __init__(self, balancer: Balancer) -> None:
        """Take the balancer, which has been started."""
        self._balancer = balancer
        self._known = KnownRejections()

    def news(self, rejected: Iterable[XdsRejected], now: float) -> list[LocationView]:
        """Return the rejections that the root does not know yet."""
        self._known, found = news_of(self._known, rejected, now)
        return [_news_view(each) for each in found]

    def add_to(self, request: ListXdsClients) -> ListXdsClients:
        """Return a request with the clients of this balancer, as far as they fit."""
        wanted = set(request.about)
        if wanted:
            locations = [each.registration.location for each in self._balancer.status().locations]
            wanted |= {resource_name(each.scope, each.service_name) for each in locations if each.address in wanted}
        own = [
            _view(client)
            for client in self._balancer.xds_clients()
            if not wanted or {*wanted, ALL} & {*client.services, *(each.resource for each in client.rejections)}
        ]
        found = sorted((*request.clients, *own), key=lambda one: (not one.rejections, one.connected_s))
        shown = tuple(_fitting(found))
        return replace(request, clients=shown, left_out=request.left_out + len(found) - len(shown))


def _view(client: XdsClient) -> XdsClientView:
    # Envoy also names each service that it has found in this way.
    follows_all = ALL in client.services
    return XdsClientView(
        address=client.address,
        node_id=_line(client.node_id),
        cluster=_line(client.cluster),
        user_agent=_line(client.user_agent),
        user_agent_version=_line(client.user_agent_version),
        connected_s=client.connected_s,
        services=(ALL,) if follows_all else tuple(map(_line, client.services)),
        unserved=() if follows_all else tuple(map(_line, client.unserved)),
        is_current=client.is_current,
        rejections=tuple(map(_rejection_view, client.rejections)),
    )


def _rejection_view(rejection: Rejection) -> RejectionView:
    reason = brief(rejection.reason, most=LONGEST_REASON)
    return RejectionView(kind=rejection.kind, resource=_line(rejection.resource), reason=reason)


def _line(text: str) -> str:
    return brief(text) if text else ""


def _fitting(clients: Iterable[XdsClientView]) -> Iterator[XdsClientView]:
    """Yield the clients for which there is room; one that follows very many services leaves it to others."""
    room = ROOM
    for one in clients:
        texts = (*one.services, *one.unserved, *(each.reason for each in one.rejections))
        size = _CLIENT + sum(map(len, (one.node_id, one.cluster, one.user_agent, *texts)))
        if size <= room:
            room -= size
            yield one


def _news_view(news: RejectionNews) -> LocationView:
    client, rejection = _view(news.client), _rejection_view(news.rejection)
    node = f"node {client.node_id}, " if client.node_id else ""
    others = f"; {news.others} more {'client' if news.others == 1 else 'clients'}" if news.others else ""
    return LocationView(
        service=rejection.resource or "xDS",
        address=f"client {client.address}",
        state="rejected",
        detail=f"the {rejection.kind}: {rejection.reason} "
        f"({node}{client.user_agent} {client.user_agent_version}{others})",
    )
