"""Messages between the registry and the root, the agents and the balancers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import MappingProxyType

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import RegistryView
from quaestor_actors.core.etcd.space import SpaceRules
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.spec import HostSpec, StoreSpec

STATIC_OWNER = "static"
"""The owner of configured services that run outside of the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRegistry:
    """From the root: begin, and wait for the registrations of all these owners before informing followers."""

    identity: ActorIdentity
    awaited_owners: frozenset[str]
    static_registrations: tuple[Registration, ...] = ()
    """The services that run outside of the cluster. With a store, they count only until it has answered."""
    stores: tuple[StoreSpec, ...] = ()
    """The stores that other machines share. The registry uses the first that answers; if empty, its own memory."""
    tls: Mapping[str, ClientTls] = field(default_factory=lambda: MappingProxyType({}))
    """TLS settings for services on other machines, by service name."""
    directory: Path
    """The directory in which the lease is saved."""
    other_hosts: tuple[HostSpec, ...] = ()
    space_rules: SpaceRules = field(default_factory=SpaceRules)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnounceRegistrations:
    """From an owner: these are all of its registrations."""

    owner: str
    epoch: int
    """The epoch from `RegistryAvailable`. The last message of a dead owner may follow the first of its successor."""
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterLocations:
    """From an owner: these locations serve now."""

    owner: str
    epoch: int
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class DeregisterLocations:
    """From an owner: these locations no longer serve."""

    owner: str
    epoch: int
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowRegistry:
    """From the root: send this actor all registrations, and every change."""

    follower: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class ListRegistrations:
    """From the root: send an operator a RegistryReply."""

    request_id: str
    reply_to: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryChanged:
    """To a follower: registrations to add, replace or remove."""

    is_snapshot: bool
    """Whether `added` is complete, and replaces everything that the follower had."""
    added: tuple[Registration, ...]
    removed: tuple[Location, ...] = ()
    has_more_parts: bool = False
    """Whether more parts of the same change follow. The follower applies the change when it is complete."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryReported:
    """To the root: the state of the connection between the registry and its store."""

    view: RegistryView
