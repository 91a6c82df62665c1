"""Shared states of groups in one etcd: members here follow them, and change them."""

from __future__ import annotations

import asyncio
import logging
import os
from collections import Counter
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import Spawner
from quaestor_actors.cluster.door import Message
from quaestor_actors.core.etcd.space import is_full_refusal
from quaestor_actors.core.follower import FIRST_RETRY_S, LAST_RETRY_S
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.session_state import Local, Session
from quaestor_actors.core.peers.slots import Settled, Slot, Slots, Step, Writing
from quaestor_actors.core.revision_offset import to_revision
from quaestor_actors.core.store import (
    Condition,
    Delete,
    HasRevision,
    KeyValue,
    LeaseNotFoundError,
    Operation,
    Put,
    StoreDeniedError,
    StoreError,
    StoreFullError,
    StoreUnavailableError,
)
from quaestor_actors.peers.connection import Connection
from quaestor_actors.peers.followers import Reader, Watches
from quaestor_actors.peers.stores import ChosenStore

WRITE_S = 6.0
"""How long a write is repeated. Electing a new leader of etcd takes one or two seconds."""


class _Following(NamedTuple):
    """A member's request to follow a state."""

    group: str
    fields: Message
    lease: int
    """That of the daemon when the request came. While it is the same, etcd has not been replaced."""
    reader: Reader
    is_replacement: bool = False
    """Whether the member has a copy from before a restore, until the reader has sent the new one."""


class _Result(NamedTuple):
    """What has come of one try to write."""

    revision: int = 0
    """0: a condition does not hold, or there is an error."""
    error: StoreError | None = None
    is_open: bool = False
    """Whether it may have taken effect despite the error, or still may."""
    slot: Slot | None = None


class States:
    """The shared states. All methods belong on the daemon's event loop."""

    def __init__(
        self, store: ChosenStore, loop: Spawner, *, session: Callable[[], Session], trouble: Callable[[], str]
    ) -> None:
        """Begin without any state.

        Args:
            store: the etcd that has the states.
            loop: runs tasks.
            session: returns the present state of the groups, with the lease of this daemon.
            trouble: returns why etcd has not answered for some time; empty: it does.
        """
        # A connection of its own, so that a large state never delays the lease.
        self._etcd = EtcdStore(store.spec, environ={}, log=logging.getLogger("etcd"), readable_key=keys.PREFIX)
        self._loop = loop
        self._store = store
        self._session = session
        self._trouble = trouble
        self._following: dict[tuple[int, Any], _Following] = {}
        """By connection and the number that the member has given."""
        self._watches = Watches(self._etcd, loop, self._offset)
        self._slots = Slots(prefix="", lease=0)
        self._writing: dict[tuple[int, Any], tuple[asyncio.Task[Any] | None, Slot | None]] = {}
        """By connection and the number that the member has given: the task of a write, and its present slot, if any."""
        self.changed: Counter[str] = Counter()
        """How often members here have changed the states of each group."""

    def use(self, store: ChosenStore) -> None:
        """Take the present settings of the etcd."""
        before, self._store = self._store, store
        if store.spec != before.spec:
            self._loop.spawn(self._etcd.redirect(store.spec))

    async def close(self) -> None:
        """Close the connection to etcd."""
        for each in self._following.values():
            each.reader.leave()
        await self._etcd.close()

    # Following

    def follow(self, connection: Connection, group: str, fields: Message) -> None:
        """Send a member the whole state and then each change, or all changes since a revision."""
        self.forget(connection, fields["id"])
        if fields["since"] is not None and fields["since"] < self._offset():
            _refuse_changes(connection, fields)
            return
        reader = Reader(connection, fields["id"], fields["since"])
        # A faulty etcd is a reason to refuse the first look. Later, the state is in use.
        fault = partial(self._fault, is_accepted=fields["unsafe"])
        self._watches.add(reader, keys.state_prefix(group, fields["state"]), fault)
        self._following[connection.number, fields["id"]] = _Following(group, fields, self._lease(), reader)

    def follow_anew(self) -> None:
        """Send all copies again, because the offset has changed. Changes go on, unless etcd may be another one."""
        for each in [each for each in self._following.values() if each.reader.watch is not None]:
            if each.fields["since"] is None:
                self._replace_copy(each)
            elif each.lease != self._lease():
                self.forget(each.reader.connection, each.fields["id"])
                _refuse_changes(each.reader.connection, each.fields)

    def replace_copies(self, group: str) -> None:
        """Send a group's copies again at the end of its restore. A watch cannot tell when it has sent all of that."""
        for each in [each for each in self._following.values() if each.reader.watch is not None]:
            if each.group == group and each.fields["since"] is None:
                self._replace_copy(each)

    def has_outdated_copy(self, number: int) -> bool:
        """Return whether the member with a connection has yet to get a copy that has the last restore."""
        own = (each for (asked, _), each in self._following.items() if asked == number and each.is_replacement)
        return any(each.reader.watch is not None and not each.reader.revision for each in own)

    def _replace_copy(self, following: _Following) -> None:
        connection = following.reader.connection
        self.follow(connection, following.group, following.fields)
        asked = connection.number, following.fields["id"]
        self._following[asked] = self._following[asked]._replace(is_replacement=True)

    def _offset(self) -> int:
        return self._session().offset

    def _lease(self) -> int:
        lease = self._session().lease
        return 0 if lease is None else lease.number

    def forget(self, connection: Connection, number: Any) -> None:
        """Send a member no more changes, or repeat its write no more."""
        asked = connection.number, number
        if asked in self._writing:
            writer, slot = self._writing.pop(asked)
            if slot is not None:
                self._slots = self._slots.given_up(slot)
            if writer is not None:
                writer.cancel()
        if asked in self._following:
            self._following.pop(asked).reader.leave()

    def lost(self, connection: Connection) -> None:
        """Note the end of a connection."""
        for asked, number in (*self._following, *self._writing):
            if asked == connection.number:
                self.forget(connection, number)

    async def _fault(self, *, is_accepted: bool) -> str:
        """Return why this etcd must not have shared states; empty: it may."""
        if self._store.is_kept or self._store.is_managed or is_accepted:
            return ""
        return await self._etcd.data_loss()

    # Reading and writing

    async def read(self, group: str, state: str, key: str) -> Message:
        """Return the newest value of a key, or its absence."""
        listing = await self._etcd.get(keys.state_prefix(group, state) + key)
        found = {"value": listing.entries[0].value} if listing.entries else {}
        return {"revision": listing.revision + self._offset(), **found}

    def write(self, connection: Connection, local: Local, fields: Message) -> Coroutine[Any, Any, Message]:
        """Begin to change keys together, exactly once; wait for the revision, or the failure.

        Args:
            connection: that of the member.
            local: the member.
            fields: those of the message `set`.
        """
        asked = connection.number, fields["id"]
        # The member may forget it before the task begins.
        self._writing[asked] = None, None
        return self._write(asked, local, fields)

    async def _write(self, asked: tuple[int, Any], local: Local, fields: Message) -> Message:
        end = self._now() + WRITE_S
        try:
            if reason := await self._fault(is_accepted=fields["unsafe"]):
                return _failure("input", reason)
            while asked in self._writing:
                self._writing[asked] = asyncio.current_task(), None
                if (outcome := await self._outcome(asked, local, fields, end)) is not None:
                    return outcome
                await asyncio.sleep(FIRST_RETRY_S)
            return _failure("etcd", "the member has not waited; nothing was written")
        finally:
            self._writing.pop(asked, None)

    async def _outcome(self, asked: tuple[int, Any], local: Local, fields: Message, end: float) -> Message | None:
        """Return the outcome of a write; None: nothing was written, and the next try may succeed."""
        session, trouble = self._session(), self._trouble()
        only_deletes = all(value is None for value in fields["values"].values())
        if (trouble and not (only_deletes and is_full_refusal(trouble))) or self._now() > end:
            return _failure("etcd", f"{trouble or session.trouble or 'etcd does not answer'}; nothing was written")
        if session.lease is None or session.is_heir:
            return None
        lease = session.lease.number
        operations, conditions = _change(local, fields, lease, session.offset)
        # Without this, late requests of the daemon before could take effect (`core.peers.session`).
        conditions.append(HasRevision(key=keys.daemon_key(lease), mod_revision=session.daemon_revision))
        result = await self._write_with_slot(asked, operations, conditions, lease, end)
        if only_deletes and isinstance(result.error, StoreFullError) and not (result.is_open or self._slots.open):
            result = await self._delete_without_slot(operations, conditions)
        if result.error is not None:
            return _reason(result.error, is_open=result.is_open)
        if result.revision:
            self.changed[local.group] += 1
            return {"revision": result.revision + self._offset()}
        if result.slot is not None and result.slot.is_lost(await self._find(result.slot.key)):
            self._slots = self._slots.without_free()
            return None
        return await self._refusal(local, fields, lease, end)

    async def _write_with_slot(
        self, asked: tuple[int, Any], operations: list[Operation], conditions: list[Condition], lease: int, end: float
    ) -> _Result:
        """Write exactly once, with as many requests as that takes."""
        try:
            slot = await self._slot(lease)
        except StoreError as error:
            return _Result(error=error)
        writing = Writing(operations=tuple(operations), conditions=tuple(conditions), slot=slot, lease=lease)
        self._writing[asked] = asyncio.current_task(), slot
        found, failure = await self._settled(writing, end)
        self._writing[asked] = asyncio.current_task(), None
        is_open = isinstance(found, Writing) and found.is_open
        self._slots = self._slots.given_up(found.slot) if is_open else self._slots.released(found.slot)
        revision = found.revision if isinstance(found, Settled) else 0
        return _Result(revision=revision, error=failure, is_open=is_open, slot=found.slot)

    async def _delete_without_slot(self, operations: list[Operation], conditions: list[Condition]) -> _Result:
        """Delete in a full etcd, which refuses the put of a slot.

        The request is sent once. It names the current revisions of its keys, so a late one deletes no newer value.
        """
        named, present = {each.key for each in conditions}, list[Condition]()
        for key in (each.key for each in operations if each.key not in named):
            found = await self._find(key)
            present.append(HasRevision(key=key, mod_revision=0 if found is None else found.mod_revision))
        try:
            outcome = await self._etcd.transact(operations, conditions=[*conditions, *present])
        except StoreError as error:
            return _Result(error=error, is_open=isinstance(error, StoreUnavailableError))
        return _Result(revision=outcome.revision if outcome.succeeded else 0)

    async def _find(self, key: str) -> KeyValue | None:
        return next(iter((await self._etcd.get(key)).entries), None)

    async def _slot(self, lease: int) -> Slot:
        """Return a slot for a write, after the end of all writes whose outcome is unknown."""
        if self._slots.lease != lease:
            self._slots = Slots(prefix=keys.slot_prefix(lease, os.urandom(8).hex()), lease=lease)
        while self._slots.open:
            slots, operations = self._slots.closing()
            await self._etcd.transact(operations)
            self._slots = self._slots.closed(slots)
        self._slots, slot = self._slots.taken()
        if slot.revision:
            return slot
        created = await self._etcd.transact([Put(key=slot.key, value="", lease=lease)])
        return replace(slot, revision=created.revision)

    async def _refusal(self, local: Local, fields: Message, lease: int, end: float) -> Message | None:
        """Return the condition of the member that does not hold; None: it is one of the daemon."""
        if (token := fields["token"]) is not None:
            leading = (await self._etcd.get(keys.candidate_key(local.group, lease, local.peer.identifier))).entries
            if not leading or leading[0].mod_revision != to_revision(token, self._offset()):
                return _failure("not_leader", f"the term {token} is over")
        if await self._is_restoring():
            return await self._await_restore(end)
        if fields["revisions"]:
            return _failure("changed", f"{', '.join(fields['revisions'])}: another member was faster")
        return None

    async def _is_restoring(self) -> bool:
        return bool((await self._etcd.get(keys.RESTORING_KEY)).entries)

    async def _await_restore(self, end: float) -> Message | None:
        """Return the failure of a write that a restore has kept out; None: that is over, so try again."""
        while self._now() < end - LAST_RETRY_S:
            await asyncio.sleep(FIRST_RETRY_S)
            if not await self._is_restoring():
                return None
        return _failure("etcd", "a backup is being restored; nothing was written")

    async def _settled(self, writing: Writing, end: float) -> tuple[Writing | Settled, StoreError | None]:
        """Send a write until its outcome is known, or the time is over.

        Returns:
            The write or its outcome, and the reason why etcd refuses it, or does not answer.
        """
        pause_s, reason = FIRST_RETRY_S, None
        while True:
            try:
                found = await self._sent(writing)
            except StoreFullError as error:
                # etcd may have made the change nevertheless (`quotaApplierV3` in its server/etcdserver/apply.go).
                if reason is not None:
                    return writing, error
                writing, reason = writing.refused(), error
            except StoreUnavailableError as error:
                writing = writing.unanswered()
                if self._trouble() or self._now() > end:
                    return writing, reason or error
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, LAST_RETRY_S)
            except StoreError as error:
                return writing, error
            else:
                if found is None:
                    lost = LeaseNotFoundError("this host has lost its lease, or etcd has lost data")
                    return writing.unanswered(), reason or lost
                if isinstance(found, Settled):
                    return found, None if found.revision else reason
                writing = found

    async def _sent(self, writing: Writing) -> Writing | Settled | None:
        """Send the next request of a write; None: its outcome stays unknown."""
        if writing.step is Step.LOOK:
            return writing.seen(await self._find(writing.slot.key))
        operations, conditions = writing.transaction()
        return writing.answered(await self._etcd.transact(operations, conditions=conditions))

    def _now(self) -> float:
        return asyncio.get_running_loop().time()


def _refuse_changes(connection: Connection, fields: Message) -> None:
    reason = f"the changes since {fields['since']} are not kept any more: they are from before a restore or a loss"
    connection.send({"failed": {"id": fields["id"], **_failure("gone", reason)}})


def _change(local: Local, fields: Message, lease: int, offset: int) -> tuple[list[Operation], list[Condition]]:
    """Return the operations that a member wishes, and its conditions."""
    prefix = keys.state_prefix(local.group, fields["state"])
    operations: list[Operation] = [
        Delete(key=prefix + key) if value is None else Put(key=prefix + key, value=value)
        for key, value in fields["values"].items()
    ]
    conditions: list[Condition] = [
        HasRevision(key=prefix + key, mod_revision=revision and to_revision(revision, offset))
        for key, revision in fields["revisions"].items()
    ]
    conditions.append(HasRevision(key=keys.RESTORING_KEY, mod_revision=0))
    if (token := fields["token"]) is not None:
        candidate = keys.candidate_key(local.group, lease, local.peer.identifier)
        conditions.append(HasRevision(key=candidate, mod_revision=to_revision(token, offset)))
    return operations, conditions


def _reason(error: StoreError, *, is_open: bool) -> Message | None:
    """Return the failure of a write; None: nothing was written, and the next try may succeed."""
    if is_open:
        return _failure("etcd", f"{error}; the value may have been written or not")
    if isinstance(error, StoreDeniedError):
        return _failure("input", f"{error}; nothing was written")
    return _failure("etcd", f"{error}; nothing was written") if isinstance(error, StoreFullError) else None


def _failure(kind: str, reason: str) -> Message:
    return {"kind": kind, "reason": reason}
