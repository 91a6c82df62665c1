"""Watches the registry in etcd or in a running cluster, and prints each change once, even after an outage."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any, NoReturn

from quaestor_actors.adapters.etcd.store_thread import StoreRequestExecutor, receive_event
from quaestor_actors.core import follower
from quaestor_actors.core.registry.store_keys import LOCATION_KEY_PREFIX, LeaseOwner
from quaestor_actors.core.store import (
    NO_LEASE,
    Deleted,
    KeyValue,
    Listing,
    Store,
    StoreDeniedError,
    StoreUnavailableError,
    WatchBatch,
)
from quaestor_actors.core.store_requests import ClockAdvanced, ListOrWatchFailed
from quaestor_actors.operations.queries.outage import MessagePrinter, OutageReporter
from quaestor_actors.operations.queries.registry_store import read_lease_owners
from quaestor_actors.operations.views.registry import (
    RegistryChangeKind,
    RegistryContents,
    RegistryEntry,
    RegistryEntryChange,
    diff_entries,
    diff_entry,
    parse_stored_entry,
)

POLL_INTERVAL_S = 0.5

ChangePrinter = Callable[[Sequence[RegistryEntryChange]], None]


class EtcdRegistryWatcher:
    """Watches the registry in an etcd store, and prints every change.

    After an outage it lists all entries again, and prints the differences.
    """

    def __init__(self, store: Store, *, print_changes: ChangePrinter, report: MessagePrinter) -> None:
        self._store = store
        self._print_changes = print_changes
        self._report = report
        self._outage = OutageReporter(lambda: f"etcd at {store.address}", report)
        self._entries: dict[str, RegistryEntry] = {}
        self._owners: Mapping[int, LeaseOwner] = {}
        self._events: asyncio.Queue[follower.Event] = asyncio.Queue()
        self._error: BaseException | None = None

    async def run(self, owners: Mapping[int, LeaseOwner]) -> NoReturn:
        """Print the current registry entries, and then each change, until an error occurs.

        `owners` says, by lease id, who has registered the entries. It is read again when an unknown lease appears.

        Raises:
            StoreDeniedError: the store refuses the login.
        """
        events, self._owners = self._events, owners
        performer = StoreRequestExecutor(
            [self._store], prefix=LOCATION_KEY_PREFIX, owner=None, on_event=events.put_nowait
        )
        state, now = follower.Follower(), asyncio.get_running_loop().time
        listing = Listing(revision=0, entries=())
        while True:
            state, requests = follower.collect_requests(state, now())
            for request in requests:
                performer.start_request(self, request)
            event = await receive_event(events, state)
            if self._error is not None:
                raise self._error
            before, (state, update) = state, follower.handle(state, event, now())
            match update:
                case ListOrWatchFailed(is_refused=True):
                    raise StoreDeniedError(update.reason)
                case ListOrWatchFailed():
                    self._outage.report_down(update.reason)
                case Listing():
                    listing = update
                    if listing.revision < before.revision:
                        self._report(f"etcd at {self._store.address} has lost data; listing what it has")
                case WatchBatch() if not before.is_watching:
                    await self._on_listing(listing)
                case WatchBatch():
                    await self._on_batch(update)
            state = follower.recover(state)

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run an etcd request as a background task. If the task fails unexpectedly, `run` raises its error."""
        task = asyncio.create_task(coroutine)
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._error = error
            self._events.put_nowait(ClockAdvanced())

    async def _on_listing(self, listing: Listing) -> None:
        self._outage.report_recovered()
        await self._refresh_owners(listing.entries)
        found = {
            each.key: entry for each in listing.entries if (entry := parse_stored_entry(each, self._owners)) is not None
        }
        self._print_changes(diff_entries(self._entries, found))
        self._entries = found

    async def _on_batch(self, batch: WatchBatch) -> None:
        await self._refresh_owners(batch.events)
        changes = [self._apply_event(event) for event in batch.events]
        self._print_changes([change for change in changes if change is not None])

    async def _refresh_owners(self, entries: Sequence[KeyValue | Deleted]) -> None:
        if {each.lease for each in entries if isinstance(each, KeyValue)} - self._owners.keys() - {NO_LEASE}:
            # The watch ends with the same error, and the next list brings the owners.
            with suppress(StoreUnavailableError):
                self._owners = await read_lease_owners(self._store)

    def _apply_event(self, event: KeyValue | Deleted) -> RegistryEntryChange | None:
        before = self._entries.pop(event.key, None)
        if isinstance(event, Deleted):
            return None if before is None else RegistryEntryChange(kind=RegistryChangeKind.REMOVED, entry=before)
        after = parse_stored_entry(event, self._owners)
        if after is None:
            return None
        self._entries[event.key] = after
        return diff_entry(before, after)


def poll_registry(
    ask: Callable[[], RegistryContents], *, print_changes: ChangePrinter, report: MessagePrinter
) -> NoReturn:
    """Show the registry of a running cluster, then poll it and show the differences.

    Raises:
        NotRunningError: the cluster does not answer the first time.
    """
    known: dict[str, RegistryEntry] = {}
    # The launcher replaces a killed tree within a second. Meanwhile there may be no cookie, either.
    for contents in OutageReporter(lambda: "the cluster", report).poll(ask, POLL_INTERVAL_S):
        current = {entry.key: entry for entry in contents.entries}
        print_changes(diff_entries(known, current))
        known = current
    raise AssertionError("only a signal ends the loop")
