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
class Slot:
    """A key of the daemon that one write at a time changes."""

    key: str
    revision: int = 0
    """That of its last change; 0: it has yet to be created."""

    def is_lost(self, found: KeyValue | None) -> bool:
        """Return whether etcd lacks its last change: the lease has ended, or etcd has an older copy of its data."""
        return found is None or found.mod_revision < self.revision


@dataclass(frozen=True, slots=True, kw_only=True)
class Slots:
    """All slots of a daemon under one lease."""

    prefix: str
    """No other daemon has slots with it, not even the successor that goes on with the lease."""
    lease: int
    free: tuple[Slot, ...] = ()
    open: tuple[Slot, ...] = ()
    """Those of writes whose outcome is unknown. They are not used again."""
    last: int = 0

    def taken(self) -> tuple[Slots, Slot]:
        """Return a slot for a write, and the slots without it."""
        if self.free:
            return replace(self, free=self.free[:-1]), self.free[-1]
        return replace(self, last=self.last + 1), Slot(key=f"{self.prefix}{self.last + 1}")

    def released(self, slot: Slot) -> Slots:
        """Return the slots after a write whose outcome is known. The slot may be one of the lease before."""
        return replace(self, free=(*self.free, slot)) if slot.key.startswith(self.prefix) else self

    def given_up(self, slot: Slot) -> Slots:
        """Return the slots after a write whose outcome is unknown. The slot may be one of the lease before."""
        return replace(self, open=(*self.open, slot)) if slot.key.startswith(self.prefix) else self

    def without_free(self) -> Slots:
        """Return the slots after one of them was lost, as the other free ones may be."""
        return replace(self, free=())

    def closing(self) -> tuple[tuple[Slot, ...], tuple[Operation, ...]]:
        """Return the next slots to close, and the operations that do it."""
        slots = self.open[:MAX_OPERATIONS]
        return slots, tuple(Delete(key=each.key) for each in slots)

    def closed(self, slots: Collection[Slot]) -> Slots:
        """Return the slots after the end of writes whose outcome is unknown."""
        return replace(self, open=tuple(each for each in self.open if each not in slots))


class Step(StrEnum):
    """The requests of a write. Each that changes the slot leaves its name there."""

    WRITE = "write"
    CLOSE = "close"
    LOOK = "look"


@dataclass(frozen=True, slots=True, kw_only=True)
class Settled:
    """The known outcome of a write."""

    slot: Slot
    revision: int
    """0: it has not taken effect, and never will."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Writing:
    """A write that is under way."""

    operations: tuple[Operation, ...]
    conditions: tuple[Condition, ...]
    slot: Slot
    lease: int
    step: Step = Step.WRITE
    is_open: bool = False
    """Whether a request was not answered, and may still take effect."""

    def transaction(self) -> tuple[tuple[Operation, ...], tuple[Condition, ...]]:
        """Return the operations and conditions of the next request, unless that is a look at the slot."""
        own = HasRevision(key=self.slot.key, mod_revision=self.slot.revision)
        put = Put(key=self.slot.key, value=self.step, lease=self.lease)
        if self.step is Step.CLOSE:
            return (put,), (own,)
        return (*self.operations, put), (own, *self.conditions)

    def unanswered(self) -> Writing:
        """Return the write after a request without an answer."""
        return replace(self, is_open=True)

    def answered(self, outcome: Outcome) -> Writing | Settled:
        """Return the write after the answer to a transaction."""
        if outcome.succeeded:
            slot = replace(self.slot, revision=outcome.revision)
            return Settled(slot=slot, revision=outcome.revision if self.step is Step.WRITE else 0)
        if not self.is_open:
            return Settled(slot=self.slot, revision=0)
        return replace(self, step=Step.LOOK if self.step is Step.CLOSE else Step.CLOSE)

    def refused(self) -> Writing:
        """Return the write after an error of etcd that does not tell whether the request has taken effect."""
        return replace(self, step=Step.LOOK)

    def seen(self, found: KeyValue | None) -> Writing | Settled | None:
        """Return the write after a look at the slot; None: the outcome stays unknown, as the slot is lost."""
        if found is None or self.slot.is_lost(found):
            return None
        if found.mod_revision == self.slot.revision:
            return replace(self, step=Step.CLOSE) if self.is_open else Settled(slot=self.slot, revision=0)
        slot = replace(self.slot, revision=found.mod_revision)
        return Settled(slot=slot, revision=found.mod_revision if found.value == Step.WRITE else 0)
