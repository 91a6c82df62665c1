"""The requests that a state machine makes to the shared store, and the events with which they are answered.

`core.follower` decides those about the lease, the list and the watch, and its owners decide the writes.
`adapters.etcd.store_thread` performs them.
"""

from __future__ import annotations

from dataclasses import dataclass

from quaestor_actors.core.store import NO_LEASE, Condition, Listing, Operation, WatchBatch


def refresh_pause_s(ttl_s: float) -> float:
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
    """How long the store lets the lease last from now on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseGone:
    """The lease has ended."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaseFailed:
    """The store gave no answer about the lease."""

    reason: str
    refused: bool = False
    """The store refuses the request; it will go on refusing until an operator has corrected the cause."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Listed:
    """The list of all keys has arrived."""

    number: int
    listing: Listing


@dataclass(frozen=True, slots=True, kw_only=True)
class Watched:
    """The watch delivered changes."""

    number: int
    batch: WatchBatch


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """The answer to `CheckKeys`."""

    number: int
    listing: Listing | None
    """None: the store has not changed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowingFailed:
    """The list or the check failed, or the watch ended."""

    number: int
    reason: str
    compacted: bool = False
    """The store no longer has the revision from which the watch was to begin."""
    refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteDone:
    """A `Write` has succeeded."""

    lease: int
    """The lease under which the keys were put."""
    put: tuple[str, ...]
    revision: int
    """The revision of the puts; 0 if there were none."""
    removed: tuple[str, ...]
    """Keys that are no longer under one of our leases."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteFailed:
    """A `Write` has failed; the store may have made none, some or all of the changes."""

    keys: tuple[str, ...]
    reason: str
    gone: int = NO_LEASE
    """The lease that has ended, if that is the reason."""
    refused: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreChanged:
    """A `ChangeStore` was performed, or its conditions did not hold; the watch delivers the present content."""

    number: int
    succeeded: bool
    revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeFailed:
    """A `ChangeStore` has failed; the store may have made the change all the same."""

    number: int
    reason: str
    refused: bool = False
    """Whether the store has refused it, so that a repetition does not help."""


# Requests


@dataclass(frozen=True, slots=True, kw_only=True)
class GrantLease:
    """Answer: LeaseHeld or LeaseFailed."""

    ttl_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class KeepAlive:
    """Answer: LeaseHeld, LeaseGone or LeaseFailed."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Revoke:
    """No answer: if the request fails, the lease ends by itself."""

    lease: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ListAll:
    """Answer: Listed or FollowingFailed. It ends the list or watch before it."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchKeys:
    """Answer: any number of Watched, and FollowingFailed at the end. It ends the list or watch before it."""

    number: int
    from_revision: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckKeys:
    """List all keys beside the watch with this number, which goes on. Answer: Checked or FollowingFailed."""

    number: int
    unless_revision: int
    """If the store still has this revision, nothing is listed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Write:
    """Delete some keys, then put others under the lease. Answer: WriteDone or WriteFailed."""

    lease: int
    puts: tuple[tuple[str, str], ...]
    """Keys and values, to be written under the lease."""
    removals: tuple[tuple[str, int], ...]
    """Keys, each with the lease under which it must be to be deleted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChangeStore:
    """Change the store in one transaction. Answer: StoreChanged or ChangeFailed; the latter if a put's lease ended."""

    number: int
    operations: tuple[Operation, ...]
    conditions: tuple[Condition, ...]


StoreRequest = GrantLease | KeepAlive | Revoke | ListAll | WatchKeys | CheckKeys | Write | ChangeStore
