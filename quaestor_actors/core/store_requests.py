"""Defines the requests that state machines send to etcd, and the events that carry etcd's answers.

`core.follower` creates the requests to hold a lease and to list and watch keys. The state machines that use it create
the writes. `adapters.etcd.store_thread` sends all requests to etcd.
"""

from __future__ import annotations

from quaestor_actors.core.store import NO_LEASE, Condition, Listing, Operation, WatchBatch
from quaestor_actors.util.data_classes import dataclass


def compute_lease_renewal_interval_s(ttl_s: float) -> float:
    """Return the seconds between two renewals of a lease, which is a fifth of its TTL, and 1 at most."""
    return min(1.0, ttl_s / 5)


# Events


@dataclass(frozen=True, slots=True)
class ClockAdvanced:
    """The event that time has passed, so that a state machine checks its deadlines."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseConfirmed:
    """The event that etcd has granted or renewed the lease."""

    lease: int
    ttl_s: float
    """The seconds for which the store lets the lease last from now on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseGone:
    """The event that etcd no longer has the lease that was to be renewed."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseRequestFailed:
    """The event that a request to grant or renew the lease has failed or got no answer."""

    reason: str
    is_refused: bool = False
    """Whether etcd has refused the request, as it will until an operator has corrected the cause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysListed:
    """The event that carries etcd's listing of all keys, in answer to `ListAllKeys`."""

    number: int
    listing: Listing


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyChangesReceived:
    """The event that carries a batch of key changes from the etcd watch."""

    number: int
    batch: WatchBatch


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysListedForConsistencyCheck:
    """The event that carries etcd's current keys, for a consistency check of the local copy.

    It answers `ListKeysForConsistencyCheck`.
    """

    number: int
    listing: Listing | None
    """All keys in etcd, or None if etcd has not changed since the last check."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ListOrWatchFailed:
    """The event that listing or checking etcd's keys has failed, or that the watch on them has ended."""

    number: int
    reason: str
    is_compacted: bool = False
    """Whether the store no longer has the revision from which the watch was to begin."""
    is_refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyWriteSucceeded:
    """The event that etcd has performed all puts and deletions of a `WriteKeys` request."""

    lease: int
    """The lease under which the keys were put."""
    put_keys: tuple[str, ...]
    revision: int
    """The etcd revision at which the keys were put, or 0 if there were none to put."""
    removed_keys: tuple[str, ...]
    """The keys whose deletion was requested. Each is now gone, or has a lease of another process."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyWriteFailed:
    """The event that a `WriteKeys` request has failed, possibly after some or all of its changes."""

    keys: tuple[str, ...]
    reason: str
    expired_lease: int = NO_LEASE
    """The id of the lease whose expiry made the write fail, or `NO_LEASE` for another cause."""
    is_refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionFinished:
    """The event that etcd has answered a transaction, whether or not its conditions held.

    The event contains no keys or values; those arrive through the watch.
    """

    number: int
    has_succeeded: bool
    revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionFailed:
    """The event that a transaction got an error instead of an answer, though etcd may have applied it."""

    number: int
    reason: str
    is_refused: bool = False
    """Whether etcd has refused the transaction, so that retrying does not help."""


# Requests


@dataclass(frozen=True, slots=True, kw_only=True)
class GrantLease:
    """A request for a new lease, answered by `LeaseConfirmed` or `LeaseRequestFailed`."""

    ttl_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class KeepLeaseAlive:
    """A request to renew a lease, answered by `LeaseConfirmed`, `LeaseGone` or `LeaseRequestFailed`."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RevokeLease:
    """A request to revoke a lease.

    It has no answer: if it fails, the lease expires by itself.
    """

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListAllKeys:
    """A request to list all keys below the watched prefix.

    It is answered by `KeysListed` or `ListOrWatchFailed`.

    It ends the previous list or watch.
    """

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchKeys:
    """A request to watch the keys for changes from a given revision on.

    It is answered by any number of `KeyChangesReceived`, and finally by `ListOrWatchFailed`.

    It ends the previous list or watch.
    """

    number: int
    from_revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListKeysForConsistencyCheck:
    """A request to list all keys without ending the watch, to detect changes that the watch has lost.

    It carries the request id of that watch, and is answered by `KeysListedForConsistencyCheck` or `ListOrWatchFailed`.
    """

    number: int
    last_checked_etcd_revision: int
    """The revision of the last check. If etcd is still at this revision, the listing is skipped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteKeys:
    """A request to delete some keys in etcd, and then to write other keys attached to a given lease.

    It is answered by `KeyWriteSucceeded` or `KeyWriteFailed`.
    """

    lease: int
    puts: tuple[tuple[str, str], ...]
    """The keys and values to write under the lease."""
    removals: tuple[tuple[str, int], ...]
    """Pairs of a key to delete and a lease id. The key is deleted only if it still has that lease."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeStore:
    """A request to run one conditional transaction in etcd.

    It is answered by `TransactionFinished`, or by `TransactionFailed` after an error, such as a write under an expired
    lease.
    """

    number: int
    operations: tuple[Operation, ...]
    conditions: tuple[Condition, ...]


StoreRequest = (
    GrantLease
    | KeepLeaseAlive
    | RevokeLease
    | ListAllKeys
    | WatchKeys
    | ListKeysForConsistencyCheck
    | WriteKeys
    | ChangeStore
)
