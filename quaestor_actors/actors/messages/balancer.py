"""The messages by which the root starts and queries a balancer, and the balancer reports changes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from pathlib import Path

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import LocationUpdateView
from quaestor_actors.core.spec import BalancerSpec
from quaestor_actors.core.xds.clients import XdsClient
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class StartBalancer:
    """The balancer listens at once, but answers NOT_SERVING until the registry has sent its locations."""

    identity: ActorIdentity
    spec: BalancerSpec
    frontend_number: int
    """From 1 to `spec.frontends`."""
    directory: Path
    """Where the frontends find each other."""
    log_directory: Path | None = None
    is_alone: bool = False
    """There is no store, so no other balancer has its members."""
    queue_balancers: Mapping[str, str] = field(default_factory=dict)
    """The hosts of all balancers that share their queues, by the balancers' sorted addresses."""
    host: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerChanged:
    address: str
    locations: tuple[LocationUpdateView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ListXdsClients:
    """Each frontend adds its clients and passes this on. The last one answers the operator."""

    request_id: str
    reply_to: ActorAddress
    service_filter: tuple[str, ...]
    """As `XdsClientsRequest.about`."""
    remaining_frontends: tuple[ActorAddress, ...]
    clients: tuple[XdsClient, ...] = ()
    omitted_client_count: int = 0
