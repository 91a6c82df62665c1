"""The messages by which the root starts and queries a balancer, and the balancer reports changes."""

from __future__ import annotations

from pathlib import Path

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import LocationUpdateView
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.clients import XdsClient
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StartBalancer:
    """The root's first message to a balancer, which tells it to start listening.

    The balancer answers NOT_SERVING until the registry has sent its locations.
    """

    identity: ActorIdentity
    spec: BalancerSpec
    frontend_number: int
    """The number of this balancer process among those that share the port, from 1 to `spec.frontends`."""
    directory: Path
    """The directory in which the balancer processes that share a port find each other."""
    queue_balancers: tuple[str, ...] = ()
    """The addresses of the balancers of all hosts, in the order in which clients try them for a queue."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerChanged:
    """A balancer's report to the root of its address, changed locations and xDS rejections."""

    address: str
    locations: tuple[LocationUpdateView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ListXdsClients:
    """A request for the list of xDS clients, which the balancer processes extend and pass on in turn.

    The root sends it to the first one, and the last one answers the operator.
    """

    request_id: str
    reply_to: ActorAddress
    service_filter: tuple[str, ...]
    """The services or addresses whose clients are wanted, as in `XdsClientsRequest`."""
    remaining_frontends: tuple[ActorAddress, ...]
    """The addresses of the balancer processes that have not added their clients yet."""
    clients: tuple[XdsClient, ...] = ()
    omitted_client_count: int = 0
