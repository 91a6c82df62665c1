"""Serves the shared states in one etcd to local group members, which watch and change them."""

from __future__ import annotations

import asyncio
import logging
import os
from collections import Counter
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import TaskSpawner
from quaestor_actors.core.etcd.space import is_database_full_error
from quaestor_actors.core.follower import MAX_ETCD_RETRY_DELAY_S, MIN_ETCD_RETRY_DELAY_S
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.session_state import LocalMember, PeersSession
from quaestor_actors.core.peers.slots import GuardedWrite, GuardKey, GuardKeys, WritePhase, WriteResult
from quaestor_actors.core.revision_offset import to_etcd_revision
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
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.peers.followers import StateWatches, Subscriber
from quaestor_actors.peers.stores import ChosenEtcd
from quaestor_actors.util.backoff import grow_delay

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import (
        FailureKind,
        GetStateFields,
        MessageFromDaemon,
        RequestFailedFields,
        SetStateFields,
        SubscribeStateFields,
        ValueReplyFields,
        WriteSucceededFields,
    )
    from quaestor_actors.util.json_types import Json

WRITE_TIMEOUT_S = 6.0
"""How long a write is retried. Electing a new leader of etcd takes one or two seconds."""


class _Subscription(NamedTuple):
    group: str
    fields: SubscribeStateFields
    lease: int
    """The daemon's lease when the member subscribed. As long as it lasts, etcd cannot have been replaced."""
    subscriber: Subscriber
    is_resent: bool = False
    """Whether the whole state is being sent again after a restore. Until then, the member keeps its outdated copy."""


class _Attempt(NamedTuple):
    revision: int = 0
    """The etcd revision of the write, or 0 if a condition failed or there was an error."""
    error: StoreError | None = None
    is_uncertain: bool = False
    """Whether the write may have taken effect despite the error, or still may."""
    guard: GuardKey | None = None


class SharedStateServer:
    """All methods belong on the daemon's event loop."""

    def __init__(
        self,
        store: ChosenEtcd,
        loop: TaskSpawner,
        *,
        get_session: Callable[[], PeersSession],
        get_last_error: Callable[[], str],
    ) -> None:
        """`get_last_error` returns why etcd has not answered for some time, or "" if it answers."""
        # A connection of its own, so that a large state never delays the lease.
        self._etcd = EtcdStore(
            store.connection_spec, environ={}, log=logging.getLogger("etcd"), readable_key=keys.GROUP_KEYS_PREFIX
        )
        self._loop = loop
        self._store = store
        self._get_session = get_session
        self._get_last_error = get_last_error
        self._subscriptions: dict[tuple[int, Json], _Subscription] = {}
        """The subscriptions, by connection number and the member's request id."""
        self._watches = StateWatches(self._etcd, loop, self._get_offset)
        self._guards = GuardKeys(prefix="", lease=0)
        self._writes: dict[tuple[int, Json], tuple[asyncio.Task[object] | None, GuardKey | None]] = {}
        """The task and the guard key of each unfinished write, by connection number and request id."""
        self.changes: Counter[str] = Counter()
        """The number of changes that local members have made to shared states, by group."""

    def use_store(self, store: ChosenEtcd) -> None:
        before, self._store = self._store, store
        if store.connection_spec != before.connection_spec:
            self._loop.spawn(self._etcd.switch(store.connection_spec))

    async def close(self) -> None:
        for each in self._subscriptions.values():
            each.subscriber.leave_watch()
        await self._etcd.close()

    # Subscriptions

    def subscribe_member(self, connection: ControlConnection, group: str, fields: SubscribeStateFields) -> None:
        """The member gets the whole state and then each change, or else all changes since a revision."""
        self.cancel(connection, fields["id"])
        if fields["since"] is not None and fields["since"] < self._get_offset():
            _refuse_lost_changes(connection, fields)
            return
        reader = Subscriber(connection, fields["id"], fields["since"])
        # An unsafe etcd is a reason to refuse only the first read. Later, the state is in use.
        check_store = partial(self._explain_risk, accepts_unsafe=fields["unsafe"])
        self._watches.subscribe(reader, keys.build_shared_state_prefix(group, fields["state"]), check_store)
        self._subscriptions[connection.connection_id, fields["id"]] = _Subscription(
            group, fields, self._get_lease(), reader
        )

    def resubscribe_all(self) -> None:
        """Send every subscribed state to its member again in full.

        Call this when the offset that the daemon adds to etcd's revisions has changed. A subscription that only gets
        changes continues, unless etcd may have been replaced: then it fails.
        """
        for each in [each for each in self._subscriptions.values() if each.subscriber.watch is not None]:
            if each.fields["since"] is None:
                self._resend(each)
            elif each.lease != self._get_lease():
                self.cancel(each.subscriber.connection, each.fields["id"])
                _refuse_lost_changes(each.subscriber.connection, each.fields)

    def resend_group(self, group: str) -> None:
        """Send a group's shared states to their subscribers again in full, after a backup was restored.

        The etcd watch would deliver the restored data, too, but could not tell when that data is complete.
        """
        for each in [each for each in self._subscriptions.values() if each.subscriber.watch is not None]:
            if each.group == group and each.fields["since"] is None:
                self._resend(each)

    def awaits_resend(self, number: int) -> bool:
        """Return whether a connection's member still waits for a state that is sent again after a restore."""
        own = (each for (asker, _), each in self._subscriptions.items() if asker == number and each.is_resent)
        return any(each.subscriber.watch is not None and not each.subscriber.revision for each in own)

    def _resend(self, subscription: _Subscription) -> None:
        connection = subscription.subscriber.connection
        self.subscribe_member(connection, subscription.group, subscription.fields)
        request_key = connection.connection_id, subscription.fields["id"]
        self._subscriptions[request_key] = self._subscriptions[request_key]._replace(is_resent=True)

    def _get_offset(self) -> int:
        return self._get_session().offset

    def _get_lease(self) -> int:
        lease = self._get_session().lease
        return 0 if lease is None else lease.number

    def cancel(self, connection: ControlConnection, number: Json) -> None:
        """Cancel a member's subscription to a shared state, or its pending write, by the request id."""
        request_key = connection.connection_id, number
        if request_key in self._writes:
            writer, guard = self._writes.pop(request_key)
            if guard is not None:
                self._guards = self._guards.retire(guard)
            if writer is not None:
                writer.cancel()
        if request_key in self._subscriptions:
            self._subscriptions.pop(request_key).subscriber.leave_watch()

    def on_connection_lost(self, connection: ControlConnection) -> None:
        for connection_number, number in (*self._subscriptions, *self._writes):
            if connection_number == connection.connection_id:
                self.cancel(connection, number)

    async def _explain_risk(self, *, accepts_unsafe: bool) -> str:
        """Return why this etcd is unsafe for shared states, or an empty string if it is safe."""
        if self._store.is_run_by_daemon or self._store.is_run_by_cluster or accepts_unsafe:
            return ""
        return await self._etcd.explain_risk()

    # Reading and writing

    async def read(self, group: str, request: Json, fields: GetStateFields) -> MessageFromDaemon:
        """Return the answer to `get`: the current revision and, if the key exists, its newest value."""
        listing = await self._etcd.get(keys.build_shared_state_prefix(group, fields["state"]) + fields["key"])
        found: ValueReplyFields = {"revision": listing.revision + self._get_offset()}
        if listing.entries:
            found["value"] = listing.entries[0].value
        return {"value": {**found, "id": request}}

    def write(
        self, connection: ControlConnection, local: LocalMember, fields: SetStateFields
    ) -> Coroutine[None, None, WriteSucceededFields | RequestFailedFields]:
        """Return a coroutine that writes a member's changes atomically and exactly once."""
        request_key = connection.connection_id, fields["id"]
        # The member may forget it before the task begins.
        self._writes[request_key] = None, None
        return self._write(request_key, local, fields)

    async def _write(
        self, request_key: tuple[int, Json], local: LocalMember, fields: SetStateFields
    ) -> WriteSucceededFields | RequestFailedFields:
        deadline = _now() + WRITE_TIMEOUT_S
        try:
            if reason := await self._explain_risk(accepts_unsafe=fields["unsafe"]):
                return _failure("input", reason)
            while request_key in self._writes:
                self._writes[request_key] = asyncio.current_task(), None
                if (outcome := await self._try_write(request_key, local, fields, deadline)) is not None:
                    return outcome
                await asyncio.sleep(MIN_ETCD_RETRY_DELAY_S)
            return _failure("etcd", "the member has not waited; nothing was written")
        finally:
            self._writes.pop(request_key, None)

    async def _try_write(
        self, request_key: tuple[int, Json], local: LocalMember, fields: SetStateFields, deadline: float
    ) -> WriteSucceededFields | RequestFailedFields | None:
        """Return None if nothing was written and another attempt may succeed."""
        session, last_error = self._get_session(), self._get_last_error()
        only_deletes = all(value is None for value in fields["values"].values())
        if (last_error and not (only_deletes and is_database_full_error(last_error))) or _now() > deadline:
            return _failure(
                "etcd", f"{last_error or session.last_error or 'etcd does not answer'}; nothing was written"
            )
        if session.lease is None or session.is_taking_over:
            return None
        lease = session.lease.number
        operations, conditions = _build_transaction(local, fields, lease, session.offset)
        # Without this, late requests of the previous daemon could take effect (`core.peers.session`).
        conditions.append(HasRevision(key=keys.build_daemon_key(lease), mod_revision=session.takeover_revision))
        result = await self._write_once(request_key, operations, conditions, lease, deadline)
        if (
            only_deletes
            and isinstance(result.error, StoreFullError)
            and not (result.is_uncertain or self._guards.retired)
        ):
            result = await self._delete_when_full(operations, conditions)
        if result.error is not None:
            return _convert_error(result.error, is_uncertain=result.is_uncertain)
        if result.revision:
            self.changes[local.group] += 1
            return {"revision": result.revision + self._get_offset()}
        if result.guard is not None and result.guard.is_lost(await self._fetch(result.guard.key)):
            self._guards = self._guards.discard_free()
            return None
        return await self._explain_refusal(local, fields, lease, deadline)

    async def _write_once(
        self,
        request_key: tuple[int, Json],
        operations: list[Operation],
        conditions: list[Condition],
        lease: int,
        deadline: float,
    ) -> _Attempt:
        """Run a transaction exactly once, even if etcd's answer is lost (`core.peers.slots`)."""
        try:
            guard = await self._acquire_guard(lease)
        except StoreError as error:
            return _Attempt(error=error)
        writing = GuardedWrite(operations=tuple(operations), conditions=tuple(conditions), guard=guard, lease=lease)
        self._writes[request_key] = asyncio.current_task(), guard
        found, failure = await self._send_until_known(writing, deadline)
        self._writes[request_key] = asyncio.current_task(), None
        is_uncertain = isinstance(found, GuardedWrite) and found.is_in_doubt
        self._guards = self._guards.retire(found.guard) if is_uncertain else self._guards.release(found.guard)
        revision = found.revision if isinstance(found, WriteResult) else 0
        return _Attempt(revision=revision, error=failure, is_uncertain=is_uncertain, guard=found.guard)

    async def _delete_when_full(self, operations: list[Operation], conditions: list[Condition]) -> _Attempt:
        """A full etcd refuses to write a guard key, so this request is sent only once.

        It requires the keys' current revisions, so it cannot delete a newer value if it arrives late.
        """
        named, revision_checks = {each.key for each in conditions}, list[Condition]()
        for key in (each.key for each in operations if each.key not in named):
            found = await self._fetch(key)
            revision_checks.append(HasRevision(key=key, mod_revision=0 if found is None else found.mod_revision))
        try:
            outcome = await self._etcd.transact(operations, conditions=[*conditions, *revision_checks])
        except StoreError as error:
            return _Attempt(error=error, is_uncertain=isinstance(error, StoreUnavailableError))
        return _Attempt(revision=outcome.revision if outcome.succeeded else 0)

    async def _fetch(self, key: str) -> KeyValue | None:
        return next(iter((await self._etcd.get(key)).entries), None)

    async def _acquire_guard(self, lease: int) -> GuardKey:
        """First delete the guard keys of all earlier writes whose outcome is unknown."""
        if self._guards.lease != lease:
            self._guards = GuardKeys(prefix=keys.build_write_guard_key_prefix(lease, os.urandom(8).hex()), lease=lease)
        while self._guards.retired:
            batch, operations = self._guards.plan_deletion()
            await self._etcd.transact(operations)
            self._guards = self._guards.forget(batch)
        self._guards, guard = self._guards.acquire()
        if guard.revision:
            return guard
        created = await self._etcd.transact([Put(key=guard.key, value="", lease=lease)])
        return replace(guard, revision=created.revision)

    async def _explain_refusal(
        self, local: LocalMember, fields: SetStateFields, lease: int, deadline: float
    ) -> RequestFailedFields | None:
        """Say which of the member's conditions has failed, or return None if it was one of the daemon's own."""
        if (token := fields["token"]) is not None:
            candidate = keys.build_candidate_key(local.group, lease, local.peer.identifier)
            leading = (await self._etcd.get(candidate)).entries
            if not leading or leading[0].mod_revision != to_etcd_revision(token, self._get_offset()):
                return _failure("not_leader", f"the term {token} is over")
        if await self._is_restoring():
            return await self._await_restore(deadline)
        if fields["revisions"]:
            return _failure("changed", f"{', '.join(fields['revisions'])}: another member was faster")
        return None

    async def _is_restoring(self) -> bool:
        return bool((await self._etcd.get(keys.RESTORING_KEY)).entries)

    async def _await_restore(self, deadline: float) -> RequestFailedFields | None:
        """Return None once the restore is over, so that the write can be retried, or a failure if it takes too long."""
        while _now() < deadline - MAX_ETCD_RETRY_DELAY_S:
            await asyncio.sleep(MIN_ETCD_RETRY_DELAY_S)
            if not await self._is_restoring():
                return None
        return _failure("etcd", "a backup is being restored; nothing was written")

    async def _send_until_known(
        self, writing: GuardedWrite, deadline: float
    ) -> tuple[GuardedWrite | WriteResult, StoreError | None]:
        """Repeat a write's requests until its outcome is known or the deadline has passed.

        Returns:
            The write or its outcome, and the reason why etcd refuses it, or does not answer.
        """
        delay_s, reason = MIN_ETCD_RETRY_DELAY_S, None
        while True:
            try:
                found = await self._send_next(writing)
            except StoreFullError as error:
                # etcd may have made the change nevertheless (`quotaApplierV3` in its server/etcdserver/apply.go).
                if reason is not None:
                    return writing, error
                writing, reason = writing.on_error(), error
            except StoreUnavailableError as error:
                writing = writing.on_no_answer()
                if self._get_last_error() or _now() > deadline:
                    return writing, reason or error
                await asyncio.sleep(delay_s)
                delay_s = grow_delay(delay_s, max_s=MAX_ETCD_RETRY_DELAY_S)
            except StoreError as error:
                return writing, error
            else:
                if found is None:
                    lease_error = LeaseNotFoundError("this host has lost its lease, or etcd has lost data")
                    return writing.on_no_answer(), reason or lease_error
                if isinstance(found, WriteResult):
                    return found, None if found.revision else reason
                writing = found

    async def _send_next(self, writing: GuardedWrite) -> GuardedWrite | WriteResult | None:
        """Return the result, or the write if it needs another request, or None if its outcome cannot be found out."""
        if writing.phase is WritePhase.READ_GUARD:
            return writing.on_guard_read(await self._fetch(writing.guard.key))
        operations, conditions = writing.build_transaction()
        return writing.on_answer(await self._etcd.transact(operations, conditions=conditions))


def _now() -> float:
    return asyncio.get_running_loop().time()


def _refuse_lost_changes(connection: ControlConnection, fields: SubscribeStateFields) -> None:
    reason = f"the changes since {fields['since']} are not kept any more: they are from before a restore or a loss"
    connection.send({"failed": {"id": fields["id"], **_failure("gone", reason)}})


def _build_transaction(
    local: LocalMember, fields: SetStateFields, lease: int, offset: int
) -> tuple[list[Operation], list[Condition]]:
    prefix = keys.build_shared_state_prefix(local.group, fields["state"])
    operations: list[Operation] = [
        Delete(key=prefix + key) if value is None else Put(key=prefix + key, value=value)
        for key, value in fields["values"].items()
    ]
    conditions: list[Condition] = [
        HasRevision(key=prefix + key, mod_revision=revision and to_etcd_revision(revision, offset))
        for key, revision in fields["revisions"].items()
    ]
    conditions.append(HasRevision(key=keys.RESTORING_KEY, mod_revision=0))
    if (token := fields["token"]) is not None:
        candidate = keys.build_candidate_key(local.group, lease, local.peer.identifier)
        conditions.append(HasRevision(key=candidate, mod_revision=to_etcd_revision(token, offset)))
    return operations, conditions


def _convert_error(error: StoreError, *, is_uncertain: bool) -> RequestFailedFields | None:
    """Return None if nothing was written and another attempt may succeed."""
    if is_uncertain:
        return _failure("etcd", f"{error}; the value may have been written or not")
    if isinstance(error, StoreDeniedError):
        return _failure("input", f"{error}; nothing was written")
    return _failure("etcd", f"{error}; nothing was written") if isinstance(error, StoreFullError) else None


def _failure(kind: FailureKind, reason: str) -> RequestFailedFields:
    return {"kind": kind, "reason": reason}
