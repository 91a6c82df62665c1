"""The messages by which the registry is started, gets registrations, and sends them to balancers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from types import MappingProxyType

from thespian.actors import ActorAddress

from quaestor_actors.actors.messages.supervision import ActorIdentity
from quaestor_actors.actors.messages.view import RegistryView
from quaestor_actors.core.etcd.agent import EtcdQuotaSettings
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.spec import HostSpec, StoreSpec
from quaestor_actors.util.data_classes import dataclass

STATIC_REGISTRATIONS_OWNER = "static"


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRegistry:
    identity: ActorIdentity
    awaited_agents: frozenset[str]
    """Subscribers get no snapshot until these have announced their registrations."""
    static_registrations: tuple[Registration, ...] = ()
    """Of the configured services outside the cluster. With a store, they apply only until that has answered."""
    stores: tuple[StoreSpec, ...] = ()
    """The registry uses the first that answers, or its own memory if there are none."""
    tls: Mapping[str, ClientTls] = field(default_factory=lambda: MappingProxyType({}))
    """For services on other machines, by service name."""
    directory: Path
    """For the file of its lease."""
    other_hosts: tuple[HostSpec, ...] = ()
    quota: EtcdQuotaSettings = field(default_factory=EtcdQuotaSettings)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnounceRegistrations:
    """Replaces all that the registry has for this owner."""

    owner: str
    connection: int
    """From the last `RegistryAvailable` that the sender has got."""
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterLocations:
    owner: str
    connection: int
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class DeregisterLocations:
    owner: str
    connection: int
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SubscribeToRegistry:
    follower: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryChanged:
    is_snapshot: bool
    """It replaces everything that the subscriber had."""
    added: tuple[Registration, ...]
    removed: tuple[Location, ...] = ()
    has_more_parts: bool = False
    """The subscriber applies a change when it has all parts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryStatusReported:
    view: RegistryView
