"""The state, events and effects of the registrar, which syncs service registrations with etcd.

The module `registrar` has the decision logic.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from types import MappingProxyType

from quaestor_actors.core import follower
from quaestor_actors.core.follower import KeyWatcherState, StoreOutage
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.registry.local_registry import FIRST_SNAPSHOT_TIMEOUT_S
from quaestor_actors.core.store import NO_LEASE
from quaestor_actors.core.store_requests import KeyWriteFailed, KeyWriteSucceeded, RevokeLease, WriteKeys
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrarSettings:
    """Settings of a registrar. Times are seconds."""

    ttl_s: float = 10.0
    """The lease's time to live: the store drops this machine's locations this long after its registrar is lost."""
    refresh_interval_s: float = 1.0
    """The seconds between two renewals of the lease, which also show whether the store answers."""
    first_listing_timeout_s: float = FIRST_SNAPSHOT_TIMEOUT_S
    vanished_location_grace_s: float = 3.0
    """The seconds for which other clusters' locations are still listed if they vanish just after an outage.

    Their owners had the outage, too.
    """
    tls: Mapping[str, ClientTls] = field(default_factory=lambda: MappingProxyType({}))
    """The TLS settings for the locations of other registrars, by service name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredLocation:
    """A service location with the revisions and the lease of its key in etcd."""

    location: Location
    incarnation: int
    """A number that changes when the key is deleted and created again, perhaps for another process."""
    create_revision: int
    mod_revision: int
    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LocationKeptAfterOutage:
    """Another cluster's location that vanished from etcd just after an outage, and is kept for a while."""

    registration: Registration
    expires_at: float


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrarState:
    """The registrar's state. Treat mappings as read-only; times are seconds of the caller's monotonic clock."""

    follower: KeyWatcherState = field(default_factory=KeyWatcherState)

    own_registrations: Mapping[str, Registration] = field(default_factory=dict)
    """The registrations of this machine, by key."""
    have_all_local_agents_registered: bool = False
    """Whether all agents of this machine have announced their registrations.

    Before that, only `deregistered_keys` are deleted from the store.
    """
    deregistered_keys: frozenset[str] = frozenset()
    """The keys that agents have deregistered while others had not announced their registrations yet."""
    registrations_until_etcd_answers: tuple[Registration, ...] = ()
    """The registrations that subscribers get until the store answers for the first time."""

    stored_locations: Mapping[str, StoredLocation] = field(default_factory=dict)
    """The locations in the store, by key."""
    has_listed_store_keys: bool = False
    """Whether the registrar has read the full list of keys from the store at least once."""
    kept_incarnations: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """The `create_revision` and the incarnation of each location for which the two differ, by etcd key.

    Normally they are equal, but a key that is created again after an outage keeps its old incarnation.

    A restarted registrar needs these entries, so that subscribers see the same incarnations.
    """
    has_warned_of_unknown_keys: bool = False
    """Whether a warning was logged about keys in the store that are no locations."""

    current_and_past_lease_ids: frozenset[int] = frozenset()
    """All leases that this registrar, and its predecessor here, have had."""
    previous_lease: int = NO_LEASE
    """The previous registrar's lease, which is revoked when no key is left under it."""

    keys_to_sync: frozenset[str] = frozenset()
    """Keys that may have to be written or deleted. Those to delete are added when all agents have registered."""
    last_write_by_key: Mapping[str, tuple[int, float]] = field(default_factory=dict)
    """The lease and the time of the last write of each recently written key."""
    forget_old_writes_at: float = 0.0
    """The time after which the next write removes the old entries of `last_write_by_key`."""
    is_writing: bool = False
    locations_being_deleted: Mapping[str, StoredLocation] = field(default_factory=dict)
    """The locations that the latest write asked etcd to delete, by key, as they were when it was sent."""
    has_last_write_succeeded: bool = True
    """Whether the last write has succeeded."""
    retry_failed_write_at: float = 0.0
    """The earliest time of the next write after a failure."""
    rewrite_deleted_keys_at: float | None = None
    """The earliest time at which a key that vanished just after being written may be written again."""

    post_outage_grace_ends_at: float = 0.0
    """The time until which other clusters' locations get a grace period if they vanish from the store."""
    vanished_locations: Mapping[Location, LocationKeptAfterOutage] = field(default_factory=dict)

    view: Mapping[Location, Registration] | None = None
    """The registrations that subscribers have been sent, or None before the first notification."""
    created_at: float = 0.0

    @property
    def knows_all_locations(self) -> bool:
        """Whether the agents and the store have answered, so that a location which the view lacks is not registered."""
        return self.have_all_local_agents_registered and self.has_listed_store_keys

    @property
    def lease(self) -> int:
        """The current lease, or `NO_LEASE`."""
        return NO_LEASE if self.follower.lease is None else self.follower.lease.number

    @property
    def last_error(self) -> StoreOutage | None:
        """The reason why the store cannot be used now, or None if it can."""
        return self.follower.outage


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnRegistrationsChanged:
    """The registrations of this machine have changed."""

    added_registrations: tuple[Registration, ...] = ()
    """The new registrations. One at a known location replaces the previous one."""
    removed_locations: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True)
class AllLocalRegistrationsReceived:
    """All agents of this machine have announced their registrations."""


Event = (
    follower.KeyWatcherEvent
    | OwnRegistrationsChanged
    | AllLocalRegistrationsReceived
    | KeyWriteSucceeded
    | KeyWriteFailed
)


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifySubscribers:
    """Send the registry's subscribers the registrations to add or replace, and the locations to remove."""

    is_snapshot: bool
    """Whether the added registrations are all there are, and replace everything that the subscribers know."""
    added_registrations: tuple[Registration, ...] = ()
    removed_locations: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class LogWarning:
    """Log a warning."""

    text: str


Effect = follower.KeyWatcherRequest | RevokeLease | WriteKeys | NotifySubscribers | LogWarning
