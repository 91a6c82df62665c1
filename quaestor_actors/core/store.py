"""The interface of the shared key-value store, modelled on etcd.

It has etcd's keys, revisions, leases, watches and transactions.

A store is one ordered history: each change has a greater revision than all changes before it. Keys that were written
under a lease vanish when the lease ends. `adapters.etcd.store` implements the interface, and `testing.store_contract`
has the tests that every implementation must pass.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from typing import Protocol

from quaestor_actors.errors import QuaestorError
from quaestor_actors.util.data_classes import dataclass

NO_LEASE = 0


class StoreError(QuaestorError):
    """An operation on a store failed; the message gives a human-readable reason."""


class StoreUnavailableError(StoreError):
    """The store did not answer in time, or has no quorum. A write may have taken effect or not."""


class StoreFullError(StoreUnavailableError):
    """The store is out of space, and refuses all changes until an operator has freed some."""


class StoreDeniedError(StoreError):
    """The store refuses the user or the request, until an operator has corrected the cause."""


class LeaseNotFoundError(StoreError):
    """The lease has expired, was revoked, or the store has lost its data."""


class CompactedError(StoreError):
    """The store has compacted away the revision from which a watch was to begin.

    List everything, and watch from there.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyValue:
    """A key in the store with its value, revisions and lease."""

    key: str
    value: str
    create_revision: int
    """The revision at which the key was created. It changes when the key is deleted and created again."""
    mod_revision: int
    """The revision at which the key was last changed."""
    lease: int = NO_LEASE


@dataclass(frozen=True, slots=True, kw_only=True)
class Listing:
    """All keys of the store that have a given prefix, as they were at one revision."""

    revision: int
    entries: tuple[KeyValue, ...]
    """The keys with their values, sorted by key."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Deleted:
    """A watch event for a key that was deleted, or whose lease has ended."""

    key: str
    mod_revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchBatch:
    """A batch of key changes that a watch delivers, in the order of their revisions.

    The changes of one transaction are always in the same batch.

    The first batch of a watch has no changes: it confirms the watch, and gives the store's current revision. If the
    watch's `from_revision` exceeds that revision by more than 1, the store has lost data.
    """

    revision: int
    events: tuple[KeyValue | Deleted, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class HasLease:
    """The transaction condition that a key exists and is attached to the given lease.

    With `NO_LEASE`, the key must be attached to none.
    """

    key: str
    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class HasRevision:
    """The transaction condition that a key was last changed at the given revision.

    With 0, the key must not exist.
    """

    key: str
    mod_revision: int


Condition = HasLease | HasRevision


@dataclass(frozen=True, slots=True, kw_only=True)
class Put:
    """The transaction operation that writes a key, and replaces its lease by the given one."""

    key: str
    value: str
    lease: int = NO_LEASE


@dataclass(frozen=True, slots=True, kw_only=True)
class Delete:
    """The transaction operation that deletes a key, if it exists."""

    key: str


Operation = Put | Delete


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """The result of a transaction."""

    succeeded: bool
    """Whether all conditions held, and the operations took effect."""
    revision: int
    """The store's revision after the transaction."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseState:
    """A lease's id with its granted and its remaining time to live."""

    lease: int
    ttl_s: float
    """The seconds for which the lease was granted."""
    remaining_s: float
    """The seconds until the lease ends, unless it is kept alive."""


MAX_OPERATIONS = 128
"""The maximum number of operations, and of conditions, in one transaction: etcd's default limit."""


class Store(Protocol):
    """A client of the shared key-value store, such as etcd.

    Every method may raise `StoreUnavailableError` or `StoreDeniedError`, besides the errors that it names.

    Call all methods on one asyncio loop. None of them waits longer than a few seconds, except `watch`.
    """

    @property
    def address(self) -> str:
        """The address of the server of the current or next call, for display."""

    async def range(self, prefix: str) -> Listing:
        """Return all keys that begin with the prefix, as of the newest revision (linearizable)."""

    async def put(self, key: str, value: str, *, lease: int = NO_LEASE) -> int:
        """Write a key, and return the revision.

        Raises:
            LeaseNotFoundError: the lease has ended; nothing was written.
        """

    async def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""

    async def transact(self, operations: Sequence[Operation], *, conditions: Sequence[Condition] = ()) -> Outcome:
        """Perform all operations atomically if all conditions hold, or else none of them.

        The operations take effect at one revision.

        Args:
            operations: At most `MAX_OPERATIONS`, each on another key.
            conditions: Without any, the operations are always performed.

        Raises:
            LeaseNotFoundError: the lease of a put has ended; nothing was done.
        """

    def watch(self, prefix: str, *, from_revision: int) -> AsyncGenerator[WatchBatch]:
        """Yield all changes of the keys with a prefix, starting at `from_revision`, which may be in the past.

        A watch continues until an error ends it, and does not resume by itself. Close it (`aclose`) to end it earlier.

        Raises:
            CompactedError: the store no longer has the revision.
        """

    async def grant(self, ttl_s: float) -> LeaseState:
        """Create a lease with a time to live of `ttl_s`, which the store may round up."""

    async def keep_alive(self, lease: int) -> float:
        """Renew a lease for its full time to live, and return that time in seconds.

        Success or failure must hold for the whole store, not just for one server that is out of date.

        Raises:
            LeaseNotFoundError: the lease has ended.
        """

    async def lease_state(self, lease: int) -> LeaseState:
        """Return the granted and the remaining time to live of a lease.

        Raises:
            LeaseNotFoundError: the lease has ended.
        """

    async def revoke(self, lease: int) -> None:
        """End a lease, and delete all keys that are attached to it in one atomic step.

        Raises:
            LeaseNotFoundError: the lease has ended.
        """

    async def close(self) -> None:
        """Close the connection to the store, which ends all watches."""
