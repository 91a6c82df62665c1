"""A store in the memory of one process, which stands in for etcd.

It behaves like etcd in everything that `core.store` promises; even the first revision of an empty store is 1. Its keys
are lost with the process.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import count, takewhile
from typing import assert_never

from quaestor_actors.core.store import (
    MAX_OPERATIONS,
    NO_LEASE,
    CompactedError,
    Condition,
    Delete,
    Deleted,
    HasLease,
    HasRevision,
    KeyValue,
    LeaseNotFoundError,
    LeaseState,
    Listing,
    Operation,
    Outcome,
    Put,
    StoreDeniedError,
    StoreUnavailableError,
    WatchBatch,
)

MAX_HISTORY_EVENTS = 10_000
"""The number of past changes that can be watched by default; older ones are compacted."""


@dataclass(slots=True, kw_only=True)
class _MemoryLease:
    ttl_s: float
    ends_at: float
    keys: set[str] = field(default_factory=set)


class MemoryStore:
    """An in-memory implementation of `core.store.Store`.

    After `close`, everything raises `StoreUnavailableError`.
    """

    def __init__(
        self, clock: Callable[[], float] = time.monotonic, *, max_history_events: int = MAX_HISTORY_EVENTS
    ) -> None:
        """Create an empty store.

        Args:
            clock: Monotonic seconds, by which leases end. Every call checks it, and a timer of the loop when a lease
                is due to end.
            max_history_events: The number of past changes that can be watched.
        """
        self._max_history_events = max_history_events
        self._clock = clock
        self._revision = 1
        self._entries: dict[str, KeyValue] = {}
        self._leases: dict[int, _MemoryLease] = {}
        self._lease_numbers = count(NO_LEASE + 1)
        self._history: deque[WatchBatch] = deque()
        self._history_event_count = 0
        self._oldest_revision = 1
        """The oldest revision from which a watch can start."""
        self._change_event = asyncio.Event()
        """The asyncio event that wakes the watches, which is set and replaced at every change."""
        self._lease_expiry_timer: asyncio.TimerHandle | None = None
        self._is_closed = False

    @property
    def address(self) -> str:
        """The description of this store that messages show in place of an address."""
        return "the memory of this process"

    async def range(self, prefix: str) -> Listing:
        """Return all keys with the prefix."""
        self._end_expired_leases()
        keys = sorted(key for key in self._entries if key.startswith(prefix))
        return Listing(revision=self._revision, entries=tuple(self._entries[key] for key in keys))

    async def put(self, key: str, value: str, *, lease: int = NO_LEASE) -> int:
        """Write a key, and return the revision.

        Raises:
            LeaseNotFoundError: the lease has ended; nothing was written.
        """
        return (await self.transact([Put(key=key, value=value, lease=lease)])).revision

    async def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        self._end_expired_leases()
        was_there = key in self._entries
        self._apply_operations([Delete(key=key)])
        return was_there

    async def transact(self, operations: Sequence[Operation], *, conditions: Sequence[Condition] = ()) -> Outcome:
        """Perform all operations at one revision if all conditions hold; otherwise none.

        Raises:
            StoreDeniedError: there are too many operations, or two have the same key.
            LeaseNotFoundError: the lease of a put has ended; nothing was done.
        """
        self._end_expired_leases()
        if len(operations) > MAX_OPERATIONS:
            raise StoreDeniedError(f"too many operations in a transaction: {len(operations)}, not {MAX_OPERATIONS}")
        if len({operation.key for operation in operations}) < len(operations):
            raise StoreDeniedError("a key is in two operations of one transaction")
        if not all(self._is_condition_met(condition) for condition in conditions):
            return Outcome(succeeded=False, revision=self._revision)
        for operation in operations:
            if isinstance(operation, Put) and operation.lease != NO_LEASE:
                self._require_lease(operation.lease)
        self._apply_operations(operations)
        return Outcome(succeeded=True, revision=self._revision)

    async def watch(self, prefix: str, *, from_revision: int) -> AsyncGenerator[WatchBatch]:
        """Yield all changes of keys with the prefix, from a revision on, past changes first.

        Raises:
            CompactedError: the store no longer has the revision, or the reader is too far behind.
        """
        self._end_expired_leases()
        following = from_revision
        pending = self._list_changes_since(following)
        yield WatchBatch(revision=self._revision)
        while True:
            if pending:
                following = pending[-1].revision + 1
            for batch in pending:
                if events := tuple(event for event in batch.events if event.key.startswith(prefix)):
                    yield WatchBatch(revision=batch.revision, events=events)
            pending = self._list_changes_since(following)
            if not pending:
                await self._change_event.wait()
                self._check_open()
                pending = self._list_changes_since(following)

    async def grant(self, ttl_s: float) -> LeaseState:
        """Create a lease."""
        self._end_expired_leases()
        lease = next(self._lease_numbers)
        self._leases[lease] = _MemoryLease(ttl_s=ttl_s, ends_at=self._clock() + ttl_s)
        self._set_lease_expiry_timer()
        return LeaseState(lease=lease, ttl_s=ttl_s, remaining_s=ttl_s)

    async def keep_alive(self, lease: int) -> float:
        """Renew a lease for its full time to live, and return that time in seconds.

        Raises:
            LeaseNotFoundError: the lease has ended.
        """
        self._end_expired_leases()
        found = self._require_lease(lease)
        found.ends_at = self._clock() + found.ttl_s
        return found.ttl_s

    async def lease_state(self, lease: int) -> LeaseState:
        """Return a lease's time to live and its remaining time.

        Raises:
            LeaseNotFoundError: the lease has ended.
        """
        self._end_expired_leases()
        found = self._require_lease(lease)
        return LeaseState(lease=lease, ttl_s=found.ttl_s, remaining_s=found.ends_at - self._clock())

    async def revoke(self, lease: int) -> None:
        """End a lease and delete its keys at one revision.

        Raises:
            LeaseNotFoundError: the lease has ended.
        """
        self._end_expired_leases()
        self._end_lease(lease)

    async def close(self) -> None:
        """Close the store. Its watches end."""
        self._is_closed = True
        if self._lease_expiry_timer is not None:
            self._lease_expiry_timer.cancel()
        self._change_event.set()

    def compact(self, revision: int) -> None:
        """Discard the history before a revision, so that no watch can start before it any more.

        The revision is at most the current one.
        """
        while self._history and self._history[0].revision < revision:
            self._history_event_count -= len(self._history.popleft().events)
        self._oldest_revision = max(self._oldest_revision, revision)

    def _end_expired_leases(self) -> None:
        """End all leases that have expired, without relying on the timer, which may be late."""
        self._check_open()
        now = self._clock()
        for lease in [lease for lease, found in self._leases.items() if found.ends_at <= now]:
            self._end_lease(lease)

    def _check_open(self) -> None:
        if self._is_closed:
            raise StoreUnavailableError("the store in memory is closed")

    def _require_lease(self, lease: int) -> _MemoryLease:
        found = self._leases.get(lease)
        if found is None:
            raise LeaseNotFoundError(f"there is no lease {lease:x}")
        return found

    def _end_lease(self, lease: int) -> None:
        keys = sorted(self._require_lease(lease).keys)
        self._apply_operations([Delete(key=key) for key in keys])
        del self._leases[lease]

    def _set_lease_expiry_timer(self) -> None:
        """Set the timer for the lease that expires next.

        If that lease was renewed meanwhile, the timer is set again.
        """
        if self._lease_expiry_timer is not None:
            self._lease_expiry_timer.cancel()
            self._lease_expiry_timer = None
        if self._leases:
            remaining_s = min(found.ends_at for found in self._leases.values()) - self._clock()
            self._lease_expiry_timer = asyncio.get_running_loop().call_later(remaining_s, self._on_lease_timer)

    def _on_lease_timer(self) -> None:
        self._end_expired_leases()
        self._set_lease_expiry_timer()

    def _is_condition_met(self, condition: Condition) -> bool:
        entry = self._entries.get(condition.key)
        match condition:
            case HasLease():
                return entry is not None and entry.lease == condition.lease
            case HasRevision():
                return condition.mod_revision == (0 if entry is None else entry.mod_revision)
            case _:
                assert_never(condition)

    def _apply_operations(self, operations: Iterable[Operation]) -> None:
        """Apply validated puts and deletes as one new revision.

        Without any change, the revision stays.
        """
        revision = self._revision + 1
        events: list[KeyValue | Deleted] = []
        for operation in operations:
            match operation:
                case Put():
                    events.append(self._put(operation, revision))
                case Delete():
                    if (old := self._entries.pop(operation.key, None)) is not None:
                        self._detach_from_lease(old)
                        events.append(Deleted(key=old.key, mod_revision=revision))
                case _:
                    assert_never(operation)
        if events:
            self._revision = revision
            self._record_batch(WatchBatch(revision=revision, events=tuple(events)))

    def _put(self, put: Put, revision: int) -> KeyValue:
        old = self._entries.get(put.key)
        if old is not None:
            self._detach_from_lease(old)
        if put.lease != NO_LEASE:
            self._leases[put.lease].keys.add(put.key)
        created = revision if old is None else old.create_revision
        entry = KeyValue(key=put.key, value=put.value, create_revision=created, mod_revision=revision, lease=put.lease)
        self._entries[put.key] = entry
        return entry

    def _detach_from_lease(self, entry: KeyValue) -> None:
        if entry.lease != NO_LEASE:
            self._leases[entry.lease].keys.remove(entry.key)

    def _record_batch(self, batch: WatchBatch) -> None:
        self._history.append(batch)
        self._history_event_count += len(batch.events)
        while self._history_event_count > self._max_history_events:
            self.compact(self._history[0].revision + 1)
        changed, self._change_event = self._change_event, asyncio.Event()
        changed.set()

    def _list_changes_since(self, revision: int) -> list[WatchBatch]:
        """Return the changes from a revision on.

        Raises:
            CompactedError: the store no longer has all of them.
        """
        if revision < self._oldest_revision:
            raise CompactedError(f"revision {revision} is compacted; the oldest one known is {self._oldest_revision}")
        return list(takewhile(lambda batch: batch.revision >= revision, reversed(self._history)))[::-1]
