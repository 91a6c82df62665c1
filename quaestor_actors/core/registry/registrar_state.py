"""The registrar's state, the events that it takes in, and the effects that it asks for; `registrar` has the rules."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType

from quaestor_actors.core import follower
from quaestor_actors.core.follower import Follower, Trouble
from quaestor_actors.core.location import ClientTls, Location, Registration
from quaestor_actors.core.store import NO_LEASE
from quaestor_actors.core.store_requests import Revoke, Write, WriteDone, WriteFailed


@dataclass(frozen=True, slots=True, kw_only=True)
class RegistrarRules:
    """Settings of a registrar. Times are seconds."""

    ttl_s: float = 10.0
    """How long the lease lasts: the store drops this machine's locations so long after its registrar was lost."""
    refresh_s: float = 1.0
    """How often the lease is kept alive, which also shows whether the store answers."""
    first_view_wait_s: float = 3.0
    """If the store has not answered by then, followers get a view without it."""
    hold_s: float = 3.0
    """Locations of others that vanish right after an outage stay in the view so long: their owners had it, too."""
    tls: Mapping[str, ClientTls] = field(default_factory=lambda: MappingProxyType({}))
    """How to connect to the locations of other registrars, by service name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stored:
    """A location as the store has it."""

    location: Location
    incarnation: int
    """It changes when the key is deleted and created again: the process behind it may be another one."""
    create_revision: int
    mod_revision: int
    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Held:
    """A location of others that vanished from the store right after an outage."""

    registration: Registration
    until: float


class StoreState(StrEnum):
    """The state of the connection to the store, for people."""

    CONNECTING = "connecting"
    """The store has not answered yet, and followers have no view."""
    FALLBACK = "fallback"
    """The store has never answered; followers have a view without it."""
    FOLLOWING = "following"
    DEGRADED = "degraded"
    """The store is lost; followers keep their last view."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Registrar:
    """The whole state. Treat mappings as read-only; times are seconds of the caller's monotonic clock."""

    follower: Follower = field(default_factory=Follower)

    own: Mapping[str, Registration] = field(default_factory=dict)
    """The registrations of this machine, by key."""
    is_complete: bool = False
    """Whether all owners have announced their registrations; before that, nothing is deleted."""
    fallback: tuple[Registration, ...] = ()
    """In the view until the store answers for the first time."""

    stored: Mapping[str, Stored] = field(default_factory=dict)
    """The locations in the store, by key."""
    has_listed: bool = False
    """Whether the store has ever answered with a list."""
    kept_incarnations: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """`create_revision` and incarnation, by key, of locations that kept an older incarnation; for a successor."""
    has_warned: bool = False
    """Whether people know that the store has keys that are no locations."""

    own_leases: frozenset[int] = frozenset()
    """All leases that this registrar, and its predecessor here, have had."""
    former: int = NO_LEASE
    """A predecessor's lease, to be revoked when no key is left under it."""

    dirty: frozenset[str] = frozenset()
    """Keys that may have to be written or deleted."""
    written: Mapping[str, tuple[int, float]] = field(default_factory=dict)
    """The lease and the time of the last write, by key; of recent writes only."""
    is_writing: bool = False
    removing: Mapping[str, Stored] = field(default_factory=dict)
    """The keys that the last write was to delete, as they were in the store then."""
    write_is_sound: bool = True
    """Whether the last write has succeeded."""
    write_at: float = 0.0
    """After a failure: the time of the next write."""
    rewrite_at: float | None = None
    """When a key may be written again that was written, and lost, a moment ago."""

    hold_until: float = 0.0
    """Locations of others that vanish before this time are held."""
    held: Mapping[Location, Held] = field(default_factory=dict)

    view: Mapping[Location, Registration] | None = None
    """The registrations that followers know; None: they know nothing yet."""
    created_at: float = 0.0

    @property
    def lease(self) -> int:
        """The present lease, or `NO_LEASE`."""
        return NO_LEASE if self.follower.lease is None else self.follower.lease.number

    @property
    def trouble(self) -> Trouble | None:
        """Why the store cannot be used at present."""
        return self.follower.trouble


# Events


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnChanged:
    """The registrations of this machine have changed."""

    added: tuple[Registration, ...] = ()
    """New ones; one at a known location replaces the one before it."""
    removed: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True)
class OwnComplete:
    """All owners have announced their registrations."""


Event = follower.Event | OwnChanged | OwnComplete | WriteDone | WriteFailed


# Effects


@dataclass(frozen=True, slots=True, kw_only=True)
class NotifyFollowers:
    """Send followers the registrations to add or replace, and the locations to remove."""

    whole: bool
    """Whether `added` replaces all that they know."""
    added: tuple[Registration, ...] = ()
    removed: tuple[Location, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Warn:
    """Log a warning."""

    text: str


Effect = follower.Request | Revoke | Write | NotifyFollowers | Warn
