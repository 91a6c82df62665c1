"""Lets a write take effect exactly once, although etcd may fail to answer it.

A request that was not answered may take effect at any later time, or never. So each write also changes a key of the
daemon, its *slot*, on the condition that nobody has changed that since the write began. The same request can then be
sent again: only one of them succeeds. Writes that are under way together have different slots.

If the write is refused at last, an earlier request may still be on its way, and may no longer be refused when it
arrives. So the daemon then *closes* the write: it changes the slot alone. If that fails, an earlier request has taken
effect, and the slot tells whether that was the write.

A write whose outcome stays unknown must not undo a later one of the same member. So the daemon deletes its slot before
it begins another write. That needs no put, which a full etcd refuses. For this, a slot exists before its first write.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from enum import StrEnum

from quaestor_actors.core.store import MAX_OPERATIONS, Condition, Delete, HasRevision, KeyValue, Operation, Outcome, Put


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteSlot:
    """An etcd key that each write also changes, so that a retried write takes effect only once.

    The key belongs to the daemon, and one write at a time uses it.
    """

    key: str
    revision: int = 0
    """The etcd revision of the slot's last change, or 0 if its key has yet to be created."""

    def is_lost(self, found: KeyValue | None) -> bool:
        """Return whether etcd has lost the last change of the slot's key.

        That happens if the lease has ended, or etcd's data is an older copy.
        """
        return found is None or found.mod_revision < self.revision


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteSlotPool:
    """The pool of write slots that a peers daemon has under one lease."""

    prefix: str
    """The key prefix of these slots. No other daemon uses it, not even a successor with the same lease."""
    lease: int
    free_slots: tuple[WriteSlot, ...] = ()
    unresolved_slots: tuple[WriteSlot, ...] = ()
    """The slots of writes whose outcome is unknown. They are not used again."""
    last_slot_number: int = 0

    def acquire(self) -> tuple[WriteSlotPool, WriteSlot]:
        """Take a slot for a write, and return the updated pool and the slot."""
        if self.free_slots:
            return replace(self, free_slots=self.free_slots[:-1]), self.free_slots[-1]
        return replace(self, last_slot_number=self.last_slot_number + 1), WriteSlot(
            key=f"{self.prefix}{self.last_slot_number + 1}"
        )

    def release(self, slot: WriteSlot) -> WriteSlotPool:
        """Return the pool with the slot free again, after a write whose outcome is known.

        The slot may belong to the previous lease.
        """
        return replace(self, free_slots=(*self.free_slots, slot)) if slot.key.startswith(self.prefix) else self

    def abandon(self, slot: WriteSlot) -> WriteSlotPool:
        """Return the pool with the slot set aside, after a write whose outcome is unknown.

        The slot may belong to the previous lease.
        """
        return (
            replace(self, unresolved_slots=(*self.unresolved_slots, slot)) if slot.key.startswith(self.prefix) else self
        )

    def discard_free_slots(self) -> WriteSlotPool:
        """Return the pool without its free slots. When one slot is lost, the other free ones may be, too."""
        return replace(self, free_slots=())

    def plan_unresolved_slot_deletion(self) -> tuple[tuple[WriteSlot, ...], tuple[Operation, ...]]:
        """Return the next batch of unresolved slots, and the etcd operations that delete their keys."""
        slots = self.unresolved_slots[:MAX_OPERATIONS]
        return slots, tuple(Delete(key=each.key) for each in slots)

    def forget_deleted_slots(self, slots: Collection[WriteSlot]) -> WriteSlotPool:
        """Return the pool without the given unresolved slots, whose keys have been deleted."""
        return replace(self, unresolved_slots=tuple(each for each in self.unresolved_slots if each not in slots))


class WritePhase(StrEnum):
    """The phases of an exactly-once write to etcd.

    Each request that changes the slot stores the phase's name there.
    """

    WRITE = "write"
    CLOSE = "close"
    READ_SLOT = "look"


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteResult:
    """The known outcome of a write."""

    slot: WriteSlot
    revision: int
    """The etcd revision at which the write took effect, or 0 if it has not and never will."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteInFlight:
    """A write that is under way."""

    operations: tuple[Operation, ...]
    conditions: tuple[Condition, ...]
    slot: WriteSlot
    lease: int
    phase: WritePhase = WritePhase.WRITE
    has_unanswered_request: bool = False
    """Whether a request was not answered, and may still take effect."""

    def build_transaction(self) -> tuple[tuple[Operation, ...], tuple[Condition, ...]]:
        """Return the operations and conditions of the write's next etcd transaction.

        This does not apply to the phase that only reads the slot.
        """
        own = HasRevision(key=self.slot.key, mod_revision=self.slot.revision)
        put = Put(key=self.slot.key, value=self.phase, lease=self.lease)
        if self.phase is WritePhase.CLOSE:
            return (put,), (own,)
        return (*self.operations, put), (own, *self.conditions)

    def on_no_answer(self) -> WriteInFlight:
        """Return the write's new state after etcd has not answered a request."""
        return replace(self, has_unanswered_request=True)

    def on_answer(self, outcome: Outcome) -> WriteInFlight | WriteResult:
        """Return the write's new state, or its result, after etcd has answered a transaction."""
        if outcome.succeeded:
            slot = replace(self.slot, revision=outcome.revision)
            return WriteResult(slot=slot, revision=outcome.revision if self.phase is WritePhase.WRITE else 0)
        if not self.has_unanswered_request:
            return WriteResult(slot=self.slot, revision=0)
        return replace(self, phase=WritePhase.READ_SLOT if self.phase is WritePhase.CLOSE else WritePhase.CLOSE)

    def on_error(self) -> WriteInFlight:
        """Return the write's new state after an etcd error that leaves the request's outcome unknown."""
        return replace(self, phase=WritePhase.READ_SLOT)

    def on_slot_read(self, found: KeyValue | None) -> WriteInFlight | WriteResult | None:
        """Return the write's new state, or its result, after its slot has been read from etcd.

        Return None if the slot is lost, so that the outcome stays unknown.
        """
        if found is None or self.slot.is_lost(found):
            return None
        if found.mod_revision == self.slot.revision:
            return (
                replace(self, phase=WritePhase.CLOSE)
                if self.has_unanswered_request
                else WriteResult(slot=self.slot, revision=0)
            )
        slot = replace(self.slot, revision=found.mod_revision)
        return WriteResult(slot=slot, revision=found.mod_revision if found.value == WritePhase.WRITE else 0)
