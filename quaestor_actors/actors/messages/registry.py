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
"""The owner name under which configured services that run outside of the cluster are registered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartRegistry:
    """The root's first message to the registry, with the agents whose registrations it must wait for.

    The registry sends the balancers no snapshot until these agents have announced their registrations.
    """

    identity: ActorIdentity
    agents_to_wait_for: frozenset[str]
    static_registrations: tuple[Registration, ...] = ()
    """The registrations of the configured services that run outside of the cluster.

    If the registry uses etcd, they apply only until etcd has answered.
    """
    stores: tuple[StoreSpec, ...] = ()
    """The etcd stores through which registrations are shared with other machines.

    The registry uses the first that answers, or its own memory if there are none.
    """
    tls: Mapping[str, ClientTls] = field(default_factory=lambda: MappingProxyType({}))
    """TLS settings for services on other machines, by service name."""
    directory: Path
    """The directory in which the registry saves its etcd lease."""
    other_hosts: tuple[HostSpec, ...] = ()
    etcd_space_rules: EtcdQuotaSettings = field(default_factory=EtcdQuotaSettings)


@dataclass(frozen=True, slots=True, kw_only=True)
class AnnounceRegistrations:
    """An agent's complete list of registrations, which replaces what the registry has for that agent."""

    owner: str
    registry_connection_number: int
    """The number from the last `RegistryAvailable` message that the sending supervisor received.

    The registry uses it to ignore a dead supervisor's messages, which may arrive after those of the new supervisor.
    """
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisterLocations:
    """An agent's request that the registry add locations that have begun to serve."""

    owner: str
    registry_connection_number: int
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class DeregisterLocations:
    """An agent's request that the registry remove locations that no longer serve."""

    owner: str
    registry_connection_number: int
    registrations: tuple[Registration, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class SubscribeToRegistry:
    """The root's request that the registry send an actor all registrations, and then every change."""

    follower: ActorAddress


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryChanged:
    """The registry's update to a subscriber, with the registrations to add, replace or remove."""

    is_snapshot: bool
    """Whether this update lists all registrations, and replaces everything that the subscriber had."""
    added_registrations: tuple[Registration, ...]
    removed_locations: tuple[Location, ...] = ()
    has_more_parts: bool = False
    """Whether more messages of the same change follow.

    The subscriber applies the change when it is complete.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistryStatusReported:
    """The registry's report to the root on the state of its connection to etcd."""

    view: RegistryView
