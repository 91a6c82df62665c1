"""Messages between the root and a balancer."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import LocationView, XdsClientView
from quaestor_actors.core.spec import BalancerSpec


@dataclass(frozen=True, slots=True, kw_only=True)
class StartBalancer:
    """From the root: listen, and answer NOT_SERVING until the registry has sent its locations."""

    identity: ActorIdentity
    spec: BalancerSpec
    number: int
    """The number of this frontend among the `spec.frontends` that share the port, from 1."""
    directory: Path
    """The directory in which the frontends find each other."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerChanged:
    """To the root: the balancer's address, updates about its locations, and rejections."""

    address: str
    locations: tuple[LocationView, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ListLoads:
    """From the root: send an operator a LoadsReply about the locations at these addresses."""

    request_id: str
    reply_to: ActorAddress
    addresses: frozenset[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class ListXdsClients:
    """From the root, and from one frontend to the next: add your xDS clients; the last one answers the operator."""

    request_id: str
    reply_to: ActorAddress
    about: tuple[str, ...]
    """The services or addresses whose clients are wanted, as in `XdsClientsRequest`."""
    remaining_frontends: tuple[ActorAddress, ...]
    """The frontends that have not added their clients yet."""
    clients: tuple[XdsClientView, ...] = ()
    left_out: int = 0
