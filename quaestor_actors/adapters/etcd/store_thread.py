"""Performs the requests of `core.store_requests` on a thread of its own, and sends back the answers.

Of several stores it uses the first one that answers, and keeps to it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Sequence
from contextlib import aclosing, suppress
from typing import Any, Protocol, assert_never

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.core import follower
from quaestor_actors.core.registry.store_keys import LeaseOwner, build_labels_key, build_owner_key
from quaestor_actors.core.store import (
    CompactedError,
    Delete,
    HasLease,
    LeaseNotFoundError,
    Listing,
    Put,
    Store,
    StoreDeniedError,
    StoreError,
)
from quaestor_actors.core.store_requests import (
    ChangeStore,
    ClockAdvanced,
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    KeyWriteFailed,
    KeyWriteSucceeded,
    LeaseConfirmed,
    LeaseGone,
    LeaseRequestFailed,
    ListAllKeys,
    ListKeysForConsistencyCheck,
    ListOrWatchFailed,
    RevokeLease,
    StoreRequest,
    TransactionFailed,
    TransactionFinished,
    WatchKeys,
    WriteKeys,
)
from quaestor_actors.util import records

RELIST_DELAY_S = 1.0
DENIED_RELIST_DELAY_S = 60.0


class StoreThread:
    """Call its methods on the owner's thread. Nothing is created before `start`."""

    def __init__(
        self,
        stores: Sequence[Store],
        *,
        prefix: str,
        owner: LeaseOwner | None,
        on_event: Callable[[Any], None],
        on_crash: Callable[[BaseException], None],
    ) -> None:
        """`on_event` gets the answers, and `on_crash` an unexpected error. Both run on the store's thread.

        `on_event` must not block. The keys with `prefix` are listed and watched. `owner`, if any, is written into the
        store beside each lease. There must be at least one store, and `stop` closes them.
        """
        self._loop = LoopThread(name="store", on_crash=on_crash)
        self._executor = StoreRequestExecutor(stores, prefix=prefix, owner=owner, on_event=on_event)

    def start(self) -> None:
        self._loop.start()

    def perform(self, request: StoreRequest) -> None:
        self._loop.post(lambda: self._executor.start_request(self._loop, request))

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run another gRPC coroutine on the store's event loop until `stop`.

        A process can use gRPC on only one loop.
        """

        def spawn_on_loop() -> None:
            self._loop.spawn(work())

        self._loop.post(spawn_on_loop)

    async def report_listings(self, prefix: str, report: Callable[[Listing], None]) -> None:
        """List a few further keys after each of their changes. Pass this to `spawn`. Errors only delay the reports."""
        while True:
            store, delay_s = self._executor.store, RELIST_DELAY_S
            try:
                report(listing := await store.range(prefix))
                async with aclosing(store.watch(prefix, from_revision=listing.revision + 1)) as batches:
                    async for _ in batches:
                        report(await store.range(prefix))
            except StoreError as error:
                delay_s = DENIED_RELIST_DELAY_S if isinstance(error, StoreDeniedError) else delay_s
            await asyncio.sleep(delay_s)

    def stop(self) -> None:
        """Close the stores and end the thread, without waiting for requests. A second call does nothing."""
        if self._loop.is_running:
            self._loop.call(self._executor.close()).result()
            self._loop.stop()


class TaskSpawner(Protocol):
    """An event loop that runs coroutines as tasks, and reports their errors."""

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine as a task."""


class StoreRequestExecutor:
    """Executes store requests on an event loop, and sends their answers as events."""

    def __init__(
        self, stores: Sequence[Store], *, prefix: str, owner: LeaseOwner | None, on_event: Callable[[Any], None]
    ) -> None:
        self._stores = list(stores)
        self._has_answered = False
        self._prefix = prefix
        self._owner = None if owner is None else records.dumps(owner)
        self._emit = on_event
        self._watching: list[asyncio.Task[None]] = []
        """The task that lists or watches the keys, and the latest task that lists them again to verify the watch."""
        self._log = logging.getLogger("store")

    @property
    def store(self) -> Store:
        return self._stores[0]

    def start_request(self, loop: TaskSpawner, request: StoreRequest) -> None:
        """A new request to list or to watch ends the one before it."""
        match request:
            case ListAllKeys() | WatchKeys():
                self._stop_watching()
                following = self._list_keys(request) if isinstance(request, ListAllKeys) else self._watch_keys(request)
                self._watching = [loop.spawn(following)]
            case ListKeysForConsistencyCheck():
                self._watching[1:] = [loop.spawn(self._check_keys(request))]
            case GrantLease():
                loop.spawn(self._grant_lease(request))
            case KeepLeaseAlive():
                loop.spawn(self._keep_alive(request))
            case RevokeLease():
                loop.spawn(self._revoke_lease(request))
            case WriteKeys():
                loop.spawn(self._write(request))
            case ChangeStore():
                loop.spawn(self._transact(request))
            case _:
                assert_never(request)

    async def close(self) -> None:
        self._stop_watching()
        for store in self._stores:
            await store.close()

    def _stop_watching(self) -> None:
        for task in self._watching:
            task.cancel()

    async def _grant_lease(self, request: GrantLease) -> None:
        store = self.store
        try:
            granted = await store.grant(request.ttl_s)
            self._record_answer(store)
            if self._owner is not None:
                await self._write_owner(store, granted.lease, self._owner)
        except StoreError as error:
            self._try_next_store(store)
            self._emit(LeaseRequestFailed(reason=str(error), is_refused=isinstance(error, StoreDeniedError)))
        else:
            self._emit(LeaseConfirmed(lease=granted.lease, ttl_s=granted.ttl_s))

    async def _write_owner(self, store: Store, lease: int, owner: str) -> None:
        try:
            await store.put(build_owner_key(lease), owner, lease=lease)
        except StoreDeniedError as error:
            # A user who may write only locations can still register them.
            self._log.warning("others cannot see which cluster registers the services of this host: %s", error)

    async def _keep_alive(self, request: KeepLeaseAlive) -> None:
        store = self.store
        try:
            ttl_s = await store.keep_alive(request.lease)
        except LeaseNotFoundError:
            self._emit(LeaseGone(lease=request.lease))
        except StoreError as error:
            self._try_next_store(store)
            self._emit(LeaseRequestFailed(reason=str(error), is_refused=isinstance(error, StoreDeniedError)))
        else:
            self._record_answer(store)
            self._emit(LeaseConfirmed(lease=request.lease, ttl_s=ttl_s))

    async def _revoke_lease(self, request: RevokeLease) -> None:
        # Otherwise the lease ends by itself, a little later.
        with suppress(StoreError):
            await self.store.revoke(request.lease)

    async def _list_keys(self, request: ListAllKeys) -> None:
        store = self.store
        try:
            listing = await store.range(self._prefix)
        except StoreError as error:
            self._try_next_store(store)
            self._emit(to_watch_failure(request.number, error))
        else:
            self._record_answer(store)
            self._emit(KeysListed(number=request.number, listing=listing))

    async def _watch_keys(self, request: WatchKeys) -> None:
        try:
            async with aclosing(self.store.watch(self._prefix, from_revision=request.from_revision)) as batches:
                async for batch in batches:
                    self._emit(KeyChangesReceived(number=request.number, batch=batch))
        except StoreError as error:
            self._emit(to_watch_failure(request.number, error))
        else:
            self._emit(ListOrWatchFailed(number=request.number, reason="the watch has ended"))

    async def _check_keys(self, request: ListKeysForConsistencyCheck) -> None:
        try:
            # No key begins like this, so the answer has only the revision.
            is_unchanged = (await self.store.range(self._prefix + "\0")).revision == request.last_checked_etcd_revision
            listing = None if is_unchanged else await self.store.range(self._prefix)
        except StoreError as error:
            self._emit(to_watch_failure(request.number, error))
        else:
            self._emit(KeysListedForConsistencyCheck(number=request.number, listing=listing))

    async def _write(self, request: WriteKeys) -> None:
        put = tuple(key for key, _ in request.puts)
        removed = tuple(key for key, _ in request.removals)
        revision = 0
        try:
            await self._remove_keys(request)
            if request.labels is not None:
                with suppress(StoreDeniedError):
                    await self.store.put(build_labels_key(request.lease), request.labels, lease=request.lease)
            if request.puts:
                puts = [Put(key=key, value=value, lease=request.lease) for key, value in request.puts]
                revision = (await self.store.transact(puts)).revision
        except LeaseNotFoundError as error:
            self._emit(KeyWriteFailed(keys=put + removed, reason=str(error), expired_lease=request.lease))
        except StoreError as error:
            refused = isinstance(error, StoreDeniedError)
            self._emit(KeyWriteFailed(keys=put + removed, reason=str(error), is_refused=refused))
        else:
            self._emit(KeyWriteSucceeded(lease=request.lease, put_keys=put, revision=revision, removed_keys=removed))

    async def _transact(self, request: ChangeStore) -> None:
        try:
            outcome = await self.store.transact(request.operations, conditions=request.conditions)
        except StoreError as error:
            # This includes a put whose lease has ended: the next request to keep the lease alive reports that.
            refused = isinstance(error, StoreDeniedError)
            self._emit(TransactionFailed(number=request.number, reason=str(error), is_refused=refused))
        else:
            self._emit(
                TransactionFinished(number=request.number, has_succeeded=outcome.succeeded, revision=outcome.revision)
            )

    async def _remove_keys(self, request: WriteKeys) -> None:
        deletes = [Delete(key=key) for key, _ in request.removals]
        conditions = [HasLease(key=key, lease=lease) for key, lease in request.removals]
        if not deletes or (await self.store.transact(deletes, conditions=conditions)).succeeded:
            return
        # At least one key is gone, or belongs to another cluster by now. Delete the others one by one.
        for delete, condition in zip(deletes, conditions, strict=True):
            await self.store.transact([delete], conditions=[condition])

    def _record_answer(self, store: Store) -> None:
        if not self._has_answered and store is self.store:
            self._has_answered = True

    def _try_next_store(self, store: Store) -> None:
        if not self._has_answered and store is self.store:
            self._stores.append(self._stores.pop(0))


def to_watch_failure(number: int, error: StoreError) -> ListOrWatchFailed:
    compacted, refused = isinstance(error, CompactedError), isinstance(error, StoreDeniedError)
    return ListOrWatchFailed(number=number, reason=str(error), is_compacted=compacted, is_refused=refused)


async def receive_event(events: asyncio.Queue[follower.Event], state: follower.Follower) -> follower.Event:
    """Wait for the next event in the queue, or return `ClockAdvanced` when the key watcher's next deadline comes.

    The key watcher must hold no lease, and its times must be those of the event loop's clock.
    """
    try:
        async with asyncio.timeout_at(min(follower.list_deadlines(state), default=None)):
            return await events.get()
    except TimeoutError:
        return ClockAdvanced()
