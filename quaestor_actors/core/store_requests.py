"""The requests that a state machine makes to the shared store, and the events with which they are answered.

`core.follower` decides those about the lease, the list and the watch, and its owners decide the writes.
`adapters.etcd.store_thread` performs them.
"""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.core.store import NO_LEASE, Condition, Listing, Operation, WatchBatch


def compute_refresh_interval_s(ttl_s: float) -> float:
    """Return the time between two renewals of a lease: a second, or a fifth of a short lease."""
    return min(1.0, ttl_s / 5)


# Events


@dataclass(frozen=True, slots=True)
class ClockAdvanced:
    """Time has passed; a deadline may be over."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseHeld:
    """The store granted the lease, or kept it alive."""

    lease: int
    ttl_s: float
    """The seconds for which the store lets the lease last from now on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseGone:
    """The lease has ended."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseFailed:
    """The store gave no answer about the lease."""

    reason: str
    is_refused: bool = False
    """Whether the store refuses the request. It keeps refusing until an operator has corrected the cause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysListed:
    """The list of all keys has arrived."""

    number: int
    listing: Listing


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyChangesReceived:
    """The watch delivered changes."""

    number: int
    batch: WatchBatch


@dataclass(frozen=True, slots=True, kw_only=True)
class KeysChecked:
    """The answer to `CheckKeys`."""

    number: int
    listing: Listing | None
    """All keys; None if the store has not changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowingFailed:
    """The list or the check failed, or the watch ended."""

    number: int
    reason: str
    is_compacted: bool = False
    """Whether the store no longer has the revision from which the watch was to begin."""
    is_refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteDone:
    """A `WriteKeys` has succeeded."""

    lease: int
    """The lease under which the keys were put."""
    put_keys: tuple[str, ...]
    revision: int
    """The revision of the puts; 0 if there were none."""
    removed_keys: tuple[str, ...]
    """Keys that are no longer under one of our leases."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteFailed:
    """A `WriteKeys` has failed; the store may have made none, some or all of the changes."""

    keys: tuple[str, ...]
    reason: str
    expired_lease: int = NO_LEASE
    """The lease that has ended, if that is the reason."""
    is_refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreChanged:
    """A `ChangeStore` was performed, or its conditions did not hold; the watch delivers the current content."""

    number: int
    has_succeeded: bool
    revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeFailed:
    """A `ChangeStore` has failed; the store may have made the change all the same."""

    number: int
    reason: str
    is_refused: bool = False
    """Whether the store has refused the change, so that a repetition does not help."""


# Requests


@dataclass(frozen=True, slots=True, kw_only=True)
class GrantLease:
    """A request for a new lease, answered by `LeaseHeld` or `LeaseFailed`."""

    ttl_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class KeepLeaseAlive:
    """A request to renew a lease, answered by `LeaseHeld`, `LeaseGone` or `LeaseFailed`."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RevokeLease:
    """A request to end a lease. It has no answer: if it fails, the lease expires by itself."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListAllKeys:
    """A request to list all keys, answered by `KeysListed` or `FollowingFailed`.

    It ends the previous list or watch.
    """

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchKeys:
    """A request to watch the keys, answered by any number of `KeyChangesReceived`, and finally `FollowingFailed`.

    It ends the previous list or watch.
    """

    number: int
    from_revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckKeys:
    """A request to list all keys while the watch with this number continues.

    It is answered by `KeysChecked` or `FollowingFailed`.
    """

    number: int
    unless_revision: int
    """The revision at which nothing is listed, if the store still has it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteKeys:
    """A request to delete some keys, then put others under the lease; answered by `WriteDone` or `WriteFailed`."""

    lease: int
    puts: tuple[tuple[str, str], ...]
    """Keys and values, to be written under the lease."""
    removals: tuple[tuple[str, int], ...]
    """The keys to delete, each with the lease that it must be under."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeStore:
    """A request to change the store in one transaction.

    It is answered by `StoreChanged` or `ChangeFailed`; the latter if a put's lease has ended.
    """

    number: int
    operations: tuple[Operation, ...]
    conditions: tuple[Condition, ...]


StoreRequest = GrantLease | KeepLeaseAlive | RevokeLease | ListAllKeys | WatchKeys | CheckKeys | WriteKeys | ChangeStore
