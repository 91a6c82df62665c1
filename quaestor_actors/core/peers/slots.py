"""Makes a write to etcd take effect exactly once, even if it is retried because etcd did not answer.

An unanswered request may take effect at any later time, or never. So each write also changes a *guard key* (or write
slot) of the peers daemon, on the condition that this key is unchanged since the write began. However often the
request is sent, only one attempt can succeed. Concurrent writes use different guard keys.

If etcd refuses the last attempt, an earlier attempt may still arrive and succeed. To prevent that, the daemon *closes*
the write by changing only the guard key. If that fails, an earlier request has taken effect, and the key's value
tells whether it was the write.

A write whose outcome stays unknown must not overwrite a later write of the same member. So the daemon deletes that
write's guard key before it begins another write. Deleting works even in a full etcd, which refuses puts. This is why
a guard key is created before its first write.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from enum import StrEnum

from quaestor_actors.core.store import MAX_OPERATIONS, Condition, Delete, HasRevision, KeyValue, Operation, Outcome, Put
from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardKey:
    """An etcd key of the daemon, which one write at a time uses."""

    key: str
    revision: int = 0
    """The revision of the last change, or 0 if the key has yet to be created."""

    def is_lost(self, found: KeyValue | None) -> bool:
        """A key is lost if the lease has expired, or if etcd's data was replaced by an older copy."""
        return found is None or found.mod_revision < self.revision


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardKeys:
    """A daemon's reusable guard keys under one lease. Keys of a previous lease are ignored when they come back."""

    prefix: str
    """No other daemon uses it, not even a later one with the same lease."""
    lease: int
    free: tuple[GuardKey, ...] = ()
    retired: tuple[GuardKey, ...] = ()
    """The keys of writes whose outcome is unknown. They are not used again, and will be deleted."""
    last_number: int = 0

    def acquire(self) -> tuple[GuardKeys, GuardKey]:
        if self.free:
            return replace(self, free=self.free[:-1]), self.free[-1]
        return replace(self, last_number=self.last_number + 1), GuardKey(key=f"{self.prefix}{self.last_number + 1}")

    def release(self, guard: GuardKey) -> GuardKeys:
        return replace(self, free=(*self.free, guard)) if guard.key.startswith(self.prefix) else self

    def retire(self, guard: GuardKey) -> GuardKeys:
        return replace(self, retired=(*self.retired, guard)) if guard.key.startswith(self.prefix) else self

    def discard_free(self) -> GuardKeys:
        """If etcd has lost one key, it may have lost these, too."""
        return replace(self, free=())

    def plan_deletion(self) -> tuple[tuple[GuardKey, ...], tuple[Operation, ...]]:
        """Return the next batch of retired keys, and the operations that delete them."""
        batch = self.retired[:MAX_OPERATIONS]
        return batch, tuple(Delete(key=each.key) for each in batch)

    def forget(self, deleted: Collection[GuardKey]) -> GuardKeys:
        return replace(self, retired=tuple(each for each in self.retired if each not in deleted))


class WritePhase(StrEnum):
    """Each request stores its phase in the guard key, so reading that key shows which one succeeded."""

    WRITE = "write"
    CLOSE = "close"
    READ_GUARD = "look"


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteResult:
    guard: GuardKey
    revision: int
    """The etcd revision at which the write took effect, or 0 if it has not and never will."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardedWrite:
    operations: tuple[Operation, ...]
    conditions: tuple[Condition, ...]
    guard: GuardKey
    lease: int
    phase: WritePhase = WritePhase.WRITE
    is_in_doubt: bool = False
    """Whether etcd has not answered an earlier attempt of this write, which may still take effect."""

    def build_transaction(self) -> tuple[tuple[Operation, ...], tuple[Condition, ...]]:
        """Return the next transaction. The phase that reads the guard key has none."""
        own = HasRevision(key=self.guard.key, mod_revision=self.guard.revision)
        put = Put(key=self.guard.key, value=self.phase, lease=self.lease)
        if self.phase is WritePhase.CLOSE:
            return (put,), (own,)
        return (*self.operations, put), (own, *self.conditions)

    def on_no_answer(self) -> GuardedWrite:
        return replace(self, is_in_doubt=True)

    def on_answer(self, outcome: Outcome) -> GuardedWrite | WriteResult:
        if outcome.succeeded:
            guard = replace(self.guard, revision=outcome.revision)
            return WriteResult(guard=guard, revision=outcome.revision if self.phase is WritePhase.WRITE else 0)
        if not self.is_in_doubt:
            return WriteResult(guard=self.guard, revision=0)
        return replace(self, phase=WritePhase.READ_GUARD if self.phase is WritePhase.CLOSE else WritePhase.CLOSE)

    def on_error(self) -> GuardedWrite:
        return replace(self, phase=WritePhase.READ_GUARD)

    def on_guard_read(self, found: KeyValue | None) -> GuardedWrite | WriteResult | None:
        """Return None if etcd has lost the key, so that the write's outcome stays unknown."""
        if found is None or self.guard.is_lost(found):
            return None
        if found.mod_revision != self.guard.revision:
            guard = replace(self.guard, revision=found.mod_revision)
            return WriteResult(guard=guard, revision=found.mod_revision if found.value == WritePhase.WRITE else 0)
        return replace(self, phase=WritePhase.CLOSE) if self.is_in_doubt else WriteResult(guard=self.guard, revision=0)
