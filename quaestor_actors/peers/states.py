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
from quaestor_actors.core.peers.slots import (
    ExactlyOnceWrite,
    ExactlyOnceWritePhase,
    ExactlyOnceWriteResult,
    WriteGuardKey,
    WriteGuardKeyPool,
)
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
from quaestor_actors.peers.followers import SharedStateSubscriber, SharedStateWatchRegistry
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

STATE_WRITE_RETRY_TIMEOUT_S = 6.0
"""The seconds for which a write to a shared state is retried.

Electing a new leader of etcd takes one or two seconds.
"""


class _StateSubscription(NamedTuple):
    """A member's subscription to the changes of a shared state."""

    group: str
    request_fields: SubscribeStateFields
    lease: int
    """The id of the peers daemon's etcd lease at the time when the member subscribed.

    As long as the daemon has this lease, etcd cannot have been replaced by another one.
    """
    subscriber: SharedStateSubscriber
    is_resent_after_etcd_restore: bool = False
    """Whether the whole state is being sent to the member again, because etcd was restored from a backup.

    The member keeps its outdated copy until the new one has been sent.
    """


class _StateWriteAttemptResult(NamedTuple):
    """The result of one attempt to write to a shared state."""

    revision: int = 0
    """The etcd revision of the write, or 0 if a condition failed or there was an error."""
    error: StoreError | None = None
    is_uncertain: bool = False
    """Whether the write may have taken effect despite the error, or still may."""
    write_slot: WriteGuardKey | None = None


class SharedStateServer:
    """Serves subscriptions, reads and writes of shared states to local members.

    Call all methods on the daemon's event loop.
    """

    def __init__(
        self,
        store: ChosenEtcd,
        loop: TaskSpawner,
        *,
        get_session: Callable[[], PeersSession],
        get_last_error: Callable[[], str],
    ) -> None:
        """Create the server with its own etcd client and no subscriptions.

        Args:
            store: the etcd that has the states.
            loop: runs tasks.
            get_session: returns the current state of the groups, with the lease of this daemon.
            get_last_error: returns why etcd has not answered for some time; empty: it does.
        """
        # A connection of its own, so that a large state never delays the lease.
        self._etcd_client = EtcdStore(
            store.connection_spec, environ={}, log=logging.getLogger("etcd"), readable_key=keys.GROUP_KEYS_PREFIX
        )
        self._loop = loop
        self._chosen_etcd = store
        self._get_etcd_session_state = get_session
        self._get_last_error = get_last_error
        self._subscriptions: dict[tuple[int, Json], _StateSubscription] = {}
        """The subscriptions, by connection number and the member's request id."""
        self._watches = SharedStateWatchRegistry(self._etcd_client, loop, self._get_restore_revision_offset)
        self._write_slot_pool = WriteGuardKeyPool(key_prefix="", lease=0)
        self._pending_writes: dict[tuple[int, Json], tuple[asyncio.Task[object] | None, WriteGuardKey | None]] = {}
        """The unfinished writes to shared states, by connection number and request id.

        Each value is the task that performs the write, and its write slot (see `_write_exactly_once`). Either may be
        None.
        """
        self.change_count_by_group: Counter[str] = Counter()
        """The number of changes that local members have made to shared states, by group."""

    def update_etcd_settings(self, store: ChosenEtcd) -> None:
        """Apply new connection settings for etcd, and reconnect if they differ from the current ones."""
        before, self._chosen_etcd = self._chosen_etcd, store
        if store.connection_spec != before.connection_spec:
            self._loop.spawn(self._etcd_client.switch_endpoints(store.connection_spec))

    async def close(self) -> None:
        """Close the connection to etcd."""
        for each in self._subscriptions.values():
            each.subscriber.leave_watch()
        await self._etcd_client.close()

    # Subscriptions

    def subscribe_member(self, connection: ControlConnection, group: str, fields: SubscribeStateFields) -> None:
        """Subscribe a member to a shared state.

        The member gets the whole state and then each change, or else all changes since a revision.
        """
        self.cancel_request(connection, fields["id"])
        if fields["since"] is not None and fields["since"] < self._get_restore_revision_offset():
            _refuse_feed_of_lost_changes(connection, fields)
            return
        reader = SharedStateSubscriber(connection, fields["id"], fields["since"])
        # An unsafe etcd is a reason to refuse only the first read. Later, the state is in use.
        check_store = partial(self._explain_unsafe_etcd, accepts_unsafe=fields["unsafe"])
        self._watches.add_subscriber(reader, keys.build_shared_state_prefix(group, fields["state"]), check_store)
        self._subscriptions[connection.connection_id, fields["id"]] = _StateSubscription(
            group, fields, self._get_lease_number(), reader
        )

    def resubscribe_all(self) -> None:
        """Send every subscribed state to its member again in full.

        Call this when the offset that the daemon adds to etcd's revisions has changed. A subscription that only gets
        changes continues, unless etcd may have been replaced: then it fails.
        """
        for each in [each for each in self._subscriptions.values() if each.subscriber.watch is not None]:
            if each.request_fields["since"] is None:
                self._resend_full_state(each)
            elif each.lease != self._get_lease_number():
                self.cancel_request(each.subscriber.connection, each.request_fields["id"])
                _refuse_feed_of_lost_changes(each.subscriber.connection, each.request_fields)

    def resend_states_after_restore(self, group: str) -> None:
        """Send a group's shared states to their subscribers again in full, after a backup was restored.

        The etcd watch would deliver the restored data, too, but could not tell when that data is complete.
        """
        for each in [each for each in self._subscriptions.values() if each.subscriber.watch is not None]:
            if each.group == group and each.request_fields["since"] is None:
                self._resend_full_state(each)

    def is_member_waiting_for_state_reload(self, number: int) -> bool:
        """Return whether a connection's member still waits for a state to be resent after a restore."""
        own = (
            each
            for (connection_number, _), each in self._subscriptions.items()
            if connection_number == number and each.is_resent_after_etcd_restore
        )
        return any(each.subscriber.watch is not None and not each.subscriber.revision for each in own)

    def _resend_full_state(self, subscription: _StateSubscription) -> None:
        connection = subscription.subscriber.connection
        self.subscribe_member(connection, subscription.group, subscription.request_fields)
        request_key = connection.connection_id, subscription.request_fields["id"]
        self._subscriptions[request_key] = self._subscriptions[request_key]._replace(is_resent_after_etcd_restore=True)

    def _get_restore_revision_offset(self) -> int:
        return self._get_etcd_session_state().fencing_token_offset

    def _get_lease_number(self) -> int:
        lease = self._get_etcd_session_state().lease
        return 0 if lease is None else lease.number

    def cancel_request(self, connection: ControlConnection, number: Json) -> None:
        """Cancel a member's subscription to a shared state, or its pending write, by the request id."""
        request_key = connection.connection_id, number
        if request_key in self._pending_writes:
            writer, slot = self._pending_writes.pop(request_key)
            if slot is not None:
                self._write_slot_pool = self._write_slot_pool.retire_after_unknown_outcome(slot)
            if writer is not None:
                writer.cancel()
        if request_key in self._subscriptions:
            self._subscriptions.pop(request_key).subscriber.leave_watch()

    def on_connection_lost(self, connection: ControlConnection) -> None:
        """Cancel all subscriptions and writes of a closed connection."""
        for connection_number, number in (*self._subscriptions, *self._pending_writes):
            if connection_number == connection.connection_id:
                self.cancel_request(connection, number)

    async def _explain_unsafe_etcd(self, *, accepts_unsafe: bool) -> str:
        """Return why this etcd is unsafe for shared states, or an empty string if it is safe."""
        if self._chosen_etcd.is_run_by_daemon or self._chosen_etcd.is_run_by_cluster or accepts_unsafe:
            return ""
        return await self._etcd_client.explain_data_loss_risk()

    # Reading and writing

    async def read(self, group: str, request: Json, fields: GetStateFields) -> MessageFromDaemon:
        """Return the answer to `get`: the current revision and, if the key exists, its newest value."""
        listing = await self._etcd_client.get(keys.build_shared_state_prefix(group, fields["state"]) + fields["key"])
        found: ValueReplyFields = {"revision": listing.revision + self._get_restore_revision_offset()}
        if listing.entries:
            found["value"] = listing.entries[0].value
        return {"value": {**found, "id": request}}

    def write(
        self, connection: ControlConnection, local: LocalMember, fields: SetStateFields
    ) -> Coroutine[None, None, WriteSucceededFields | RequestFailedFields]:
        """Return a coroutine that writes a member's changes to a shared state atomically and exactly once.

        Args:
            connection: the member's connection.
            local: the member.
            fields: the fields of the message `set`.
        """
        request_key = connection.connection_id, fields["id"]
        # The member may forget it before the task begins.
        self._pending_writes[request_key] = None, None
        return self._write_with_retries(request_key, local, fields)

    async def _write_with_retries(
        self, request_key: tuple[int, Json], local: LocalMember, fields: SetStateFields
    ) -> WriteSucceededFields | RequestFailedFields:
        deadline = self._read_clock() + STATE_WRITE_RETRY_TIMEOUT_S
        try:
            if reason := await self._explain_unsafe_etcd(accepts_unsafe=fields["unsafe"]):
                return _build_failure_reply("input", reason)
            while request_key in self._pending_writes:
                self._pending_writes[request_key] = asyncio.current_task(), None
                if (outcome := await self._attempt_write(request_key, local, fields, deadline)) is not None:
                    return outcome
                await asyncio.sleep(MIN_ETCD_RETRY_DELAY_S)
            return _build_failure_reply("etcd", "the member has not waited; nothing was written")
        finally:
            self._pending_writes.pop(request_key, None)

    async def _attempt_write(
        self, request_key: tuple[int, Json], local: LocalMember, fields: SetStateFields, deadline: float
    ) -> WriteSucceededFields | RequestFailedFields | None:
        """Make one attempt to write to a shared state, and return the reply for the member.

        Return None if nothing was written and another attempt may succeed.
        """
        session, last_error = self._get_etcd_session_state(), self._get_last_error()
        only_deletes = all(value is None for value in fields["values"].values())
        if (last_error and not (only_deletes and is_database_full_error(last_error))) or self._read_clock() > deadline:
            return _build_failure_reply(
                "etcd", f"{last_error or session.last_error or 'etcd does not answer'}; nothing was written"
            )
        if session.lease is None or session.is_taking_over_lease:
            return None
        lease = session.lease.number
        operations, conditions = _build_transaction(local, fields, lease, session.fencing_token_offset)
        # Without this, late requests of the previous daemon could take effect (`core.peers.session`).
        conditions.append(HasRevision(key=keys.build_daemon_key(lease), mod_revision=session.lease_takeover_revision))
        result = await self._write_exactly_once(request_key, operations, conditions, lease, deadline)
        if (
            only_deletes
            and isinstance(result.error, StoreFullError)
            and not (result.is_uncertain or self._write_slot_pool.retired_keys)
        ):
            result = await self._delete_keys_from_full_etcd(operations, conditions)
        if result.error is not None:
            return _convert_store_error(result.error, is_uncertain=result.is_uncertain)
        if result.revision:
            self.change_count_by_group[local.group] += 1
            return {"revision": result.revision + self._get_restore_revision_offset()}
        if result.write_slot is not None and result.write_slot.is_missing_or_outdated(
            await self._fetch_entry(result.write_slot.key)
        ):
            self._write_slot_pool = self._write_slot_pool.discard_free_keys()
            return None
        return await self._explain_failed_write_condition(local, fields, lease, deadline)

    async def _write_exactly_once(
        self,
        request_key: tuple[int, Json],
        operations: list[Operation],
        conditions: list[Condition],
        lease: int,
        deadline: float,
    ) -> _StateWriteAttemptResult:
        """Run an etcd transaction exactly once, even if etcd's answer is lost and the request is repeated.

        The transaction also changes a helper key, its write slot. Reading that key shows whether the transaction took
        effect.
        """
        try:
            slot = await self._acquire_write_slot(lease)
        except StoreError as error:
            return _StateWriteAttemptResult(error=error)
        writing = ExactlyOnceWrite(
            operations=tuple(operations), transaction_conditions=tuple(conditions), guard_key=slot, lease=lease
        )
        self._pending_writes[request_key] = asyncio.current_task(), slot
        found, failure = await self._send_until_outcome_known(writing, deadline)
        self._pending_writes[request_key] = asyncio.current_task(), None
        is_uncertain = isinstance(found, ExactlyOnceWrite) and found.has_unanswered_attempt
        self._write_slot_pool = (
            self._write_slot_pool.retire_after_unknown_outcome(found.guard_key)
            if is_uncertain
            else self._write_slot_pool.release_key(found.guard_key)
        )
        revision = found.revision if isinstance(found, ExactlyOnceWriteResult) else 0
        return _StateWriteAttemptResult(
            revision=revision, error=failure, is_uncertain=is_uncertain, write_slot=found.guard_key
        )

    async def _delete_keys_from_full_etcd(
        self, operations: list[Operation], conditions: list[Condition]
    ) -> _StateWriteAttemptResult:
        """Delete keys from an etcd whose database is full.

        A full etcd refuses to write the helper key that `_write_exactly_once` needs, so this request is sent only once.
        It requires the keys' current revisions, so it cannot delete a newer value if it arrives late.
        """
        named, revision_checks = {each.key for each in conditions}, list[Condition]()
        for key in (each.key for each in operations if each.key not in named):
            found = await self._fetch_entry(key)
            revision_checks.append(HasRevision(key=key, mod_revision=0 if found is None else found.mod_revision))
        try:
            outcome = await self._etcd_client.transact(operations, conditions=[*conditions, *revision_checks])
        except StoreError as error:
            return _StateWriteAttemptResult(error=error, is_uncertain=isinstance(error, StoreUnavailableError))
        return _StateWriteAttemptResult(revision=outcome.revision if outcome.succeeded else 0)

    async def _fetch_entry(self, key: str) -> KeyValue | None:
        return next(iter((await self._etcd_client.get(key)).entries), None)

    async def _acquire_write_slot(self, lease: int) -> WriteGuardKey:
        """Return a free write slot, the helper key in etcd that shows whether a write took effect.

        First delete the slots of all earlier writes whose outcome is unknown.
        """
        if self._write_slot_pool.lease != lease:
            self._write_slot_pool = WriteGuardKeyPool(
                key_prefix=keys.build_write_guard_key_prefix(lease, os.urandom(8).hex()), lease=lease
            )
        while self._write_slot_pool.retired_keys:
            slots, operations = self._write_slot_pool.plan_deleting_retired_keys()
            await self._etcd_client.transact(operations)
            self._write_slot_pool = self._write_slot_pool.forget_deleted_keys(slots)
        self._write_slot_pool, slot = self._write_slot_pool.acquire_key()
        if slot.revision:
            return slot
        created = await self._etcd_client.transact([Put(key=slot.key, value="", lease=lease)])
        return replace(slot, revision=created.revision)

    async def _explain_failed_write_condition(
        self, local: LocalMember, fields: SetStateFields, lease: int, deadline: float
    ) -> RequestFailedFields | None:
        """Return the failure that says which of a member's write conditions does not hold.

        Return None if it was one of the daemon's own conditions that failed.
        """
        if (token := fields["token"]) is not None:
            leading = (
                await self._etcd_client.get(keys.build_candidate_key(local.group, lease, local.peer_record.identifier))
            ).entries
            if not leading or leading[0].mod_revision != to_etcd_revision(token, self._get_restore_revision_offset()):
                return _build_failure_reply("not_leader", f"the term {token} is over")
        if await self._is_restoring():
            return await self._await_restore(deadline)
        if fields["revisions"]:
            return _build_failure_reply("changed", f"{', '.join(fields['revisions'])}: another member was faster")
        return None

    async def _is_restoring(self) -> bool:
        return bool((await self._etcd_client.get(keys.RESTORING_KEY)).entries)

    async def _await_restore(self, deadline: float) -> RequestFailedFields | None:
        """Wait for the end of a restore that blocks a write, and return a failure if it takes too long.

        Return None if the restore is over, so that the write can be retried.
        """
        while self._read_clock() < deadline - MAX_ETCD_RETRY_DELAY_S:
            await asyncio.sleep(MIN_ETCD_RETRY_DELAY_S)
            if not await self._is_restoring():
                return None
        return _build_failure_reply("etcd", "a backup is being restored; nothing was written")

    async def _send_until_outcome_known(
        self, writing: ExactlyOnceWrite, deadline: float
    ) -> tuple[ExactlyOnceWrite | ExactlyOnceWriteResult, StoreError | None]:
        """Repeat a write's requests until its outcome is known or the deadline has passed.

        Returns:
            The write or its outcome, and the reason why etcd refuses it, or does not answer.
        """
        delay_s, reason = MIN_ETCD_RETRY_DELAY_S, None
        while True:
            try:
                found = await self._send_next_etcd_request_of_write(writing)
            except StoreFullError as error:
                # etcd may have made the change nevertheless (`quotaApplierV3` in its server/etcdserver/apply.go).
                if reason is not None:
                    return writing, error
                writing, reason = writing.on_error(), error
            except StoreUnavailableError as error:
                writing = writing.on_no_answer()
                if self._get_last_error() or self._read_clock() > deadline:
                    return writing, reason or error
                await asyncio.sleep(delay_s)
                delay_s = grow_delay(delay_s, max_s=MAX_ETCD_RETRY_DELAY_S)
            except StoreError as error:
                return writing, error
            else:
                if found is None:
                    lease_error = LeaseNotFoundError("this host has lost its lease, or etcd has lost data")
                    return writing.on_no_answer(), reason or lease_error
                if isinstance(found, ExactlyOnceWriteResult):
                    return found, None if found.revision else reason
                writing = found

    async def _send_next_etcd_request_of_write(
        self, writing: ExactlyOnceWrite
    ) -> ExactlyOnceWrite | ExactlyOnceWriteResult | None:
        """Send etcd the next request of a write: the transaction, or a check of whether that took effect.

        Return the write's result, or the write itself if it needs another request, or None if its outcome cannot be
        found out.
        """
        if writing.phase is ExactlyOnceWritePhase.READ_SLOT:
            return writing.on_guard_key_read(await self._fetch_entry(writing.guard_key.key))
        operations, conditions = writing.build_transaction()
        return writing.on_answer(await self._etcd_client.transact(operations, conditions=conditions))

    def _read_clock(self) -> float:
        return asyncio.get_running_loop().time()


def _refuse_feed_of_lost_changes(connection: ControlConnection, fields: SubscribeStateFields) -> None:
    reason = f"the changes since {fields['since']} are not kept any more: they are from before a restore or a loss"
    connection.send({"failed": {"id": fields["id"], **_build_failure_reply("gone", reason)}})


def _build_transaction(
    local: LocalMember, fields: SetStateFields, lease: int, offset: int
) -> tuple[list[Operation], list[Condition]]:
    """Return the etcd operations and conditions for a member's write to a shared state."""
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
        candidate = keys.build_candidate_key(local.group, lease, local.peer_record.identifier)
        conditions.append(HasRevision(key=candidate, mod_revision=to_etcd_revision(token, offset)))
    return operations, conditions


def _convert_store_error(error: StoreError, *, is_uncertain: bool) -> RequestFailedFields | None:
    """Return the failure reply for a write that has ended with an etcd error.

    Return None if the write should be retried, because nothing was written and the next attempt may succeed.
    """
    if is_uncertain:
        return _build_failure_reply("etcd", f"{error}; the value may have been written or not")
    if isinstance(error, StoreDeniedError):
        return _build_failure_reply("input", f"{error}; nothing was written")
    return _build_failure_reply("etcd", f"{error}; nothing was written") if isinstance(error, StoreFullError) else None


def _build_failure_reply(kind: FailureKind, reason: str) -> RequestFailedFields:
    return {"kind": kind, "reason": reason}
