"""Defines the requests that state machines send to etcd, and the events that carry etcd's answers.

`core.follower` creates the requests to hold a lease and to list and watch keys. The state machines that use it create
the writes. `adapters.etcd.store_thread` sends all requests to etcd.
"""

from __future__ import annotations

from quaestor_actors.core.store import NO_LEASE, Condition, Listing, Operation, WatchBatch
from quaestor_actors.util.data_classes import dataclass


def renewal_interval_s(ttl_s: float) -> float:
    return min(1.0, ttl_s / 5)


# Events


@dataclass(frozen=True, slots=True)
class ClockAdvanced:
    """Time has passed, so a state machine checks its deadlines."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseConfirmed:
    """etcd has granted or renewed the lease."""

    lease: int
    ttl_s: float
    """The seconds for which the store lets the lease last from now on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseGone:
    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseRequestFailed:
    reason: str
    is_refused: bool = False
    """Whether etcd has refused the request, as it will until an operator has corrected the cause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysListed:
    """The answer to `ListAllKeys`."""

    number: int
    listing: Listing


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyChangesReceived:
    number: int
    batch: WatchBatch


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysListedForConsistencyCheck:
    number: int
    listing: Listing | None
    """All keys in etcd, or None if etcd has not changed since the last check."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ListOrWatchFailed:
    """A listing or a check has failed, or the watch has ended."""

    number: int
    reason: str
    is_compacted: bool = False
    """Whether the store no longer has the revision from which the watch was to begin."""
    is_refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyWriteSucceeded:
    """etcd has performed all puts and deletions of a `WriteKeys`."""

    lease: int
    put_keys: tuple[str, ...]
    revision: int
    """The etcd revision at which the keys were put, or 0 if there were none to put."""
    removed_keys: tuple[str, ...]
    """The keys whose deletion was requested. Each is now gone, or has a lease of another process."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyWriteFailed:
    """A `WriteKeys` has failed, possibly after some or all of its changes."""

    keys: tuple[str, ...]
    reason: str
    expired_lease: int = NO_LEASE
    """The lease whose expiry made the write fail, or `NO_LEASE` for another cause."""
    is_refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionFinished:
    """etcd has answered, whether or not the conditions held. The keys and values arrive through the watch."""

    number: int
    has_succeeded: bool
    revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionFailed:
    """A transaction got an error instead of an answer, though etcd may have applied it."""

    number: int
    reason: str
    is_refused: bool = False
    """Whether etcd has refused the transaction, so that retrying does not help."""


# Requests


@dataclass(frozen=True, slots=True, kw_only=True)
class GrantLease:
    """Answered by `LeaseConfirmed` or `LeaseRequestFailed`."""

    ttl_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class KeepLeaseAlive:
    """Answered by `LeaseConfirmed`, `LeaseGone` or `LeaseRequestFailed`."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RevokeLease:
    """It has no answer: if it fails, the lease expires by itself."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListAllKeys:
    """Answered by `KeysListed` or `ListOrWatchFailed`. It ends the previous list or watch."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchKeys:
    """Answered by any number of `KeyChangesReceived`, and finally by `ListOrWatchFailed`. It ends the previous one."""

    number: int
    from_revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListKeysForConsistencyCheck:
    """Beside the watch with this number. Answered by `KeysListedForConsistencyCheck` or `ListOrWatchFailed`."""

    number: int
    last_checked_etcd_revision: int
    """If etcd is still at this one, the listing is skipped."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteKeys:
    """Deletes some keys, and then puts others under a lease. Answered by `KeyWriteSucceeded` or `KeyWriteFailed`."""

    lease: int
    puts: tuple[tuple[str, str], ...]
    removals: tuple[tuple[str, int], ...]
    """Pairs of a key to delete and a lease id. The key is deleted only if it still has that lease."""
    labels: str | None = None
    """The new value of the lease's key of labels. If etcd's user may not write that key, the rest still succeeds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeStore:
    """One conditional transaction. Answered by `TransactionFinished`, or by `TransactionFailed` after an error."""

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
