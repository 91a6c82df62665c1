"""Watches the registry in etcd or in a running cluster, and prints each change once, even after an outage."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any, NoReturn

from quaestor_actors.adapters.etcd.store_thread import StoreRequestExecutor, receive_event
from quaestor_actors.core import follower
from quaestor_actors.core.registry import location_key
from quaestor_actors.core.registry.owner_record import LeaseOwner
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
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.outage import OutageReporter, Reporter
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

    def __init__(self, store: Store, *, print_changes: ChangePrinter, report: Reporter) -> None:
        """Create a watcher that knows no registry entries yet.

        Args:
            store: the store to follow.
            print_changes: shows changes.
            report: reports outages.
        """
        self._store = store
        self._print_changes = print_changes
        self._report = report
        self._outage = OutageReporter(lambda: f"etcd at {store.address}", report)
        self._entries_by_key: dict[str, RegistryEntry] = {}
        self._owners: Mapping[int, LeaseOwner] = {}
        self._events: asyncio.Queue[follower.KeyWatcherEvent] = asyncio.Queue()
        self._task_error: BaseException | None = None

    async def run(self, owners: Mapping[int, LeaseOwner]) -> NoReturn:
        """Print the current registry entries, and then each change, until an error occurs.

        `owners` says, by lease id, who has registered the entries. It is read again when an unknown lease appears.

        Raises:
            StoreDeniedError: the store refuses the login.
        """
        events, self._owners = self._events, owners
        performer = StoreRequestExecutor(
            [self._store], prefix=location_key.PREFIX, owner=None, on_event=events.put_nowait
        )
        state, now = follower.KeyWatcherState(), asyncio.get_running_loop().time
        listing = Listing(revision=0, entries=())
        while True:
            state, requests = follower.take_due_requests(state, now())
            for request in requests:
                performer.start_request(self, request)
            event = await receive_event(events, state)
            if self._task_error is not None:
                raise self._task_error
            before, (state, update) = state, follower.handle_key_watcher_event(state, event, now())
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
                    await self._apply_listing(listing)
                case WatchBatch():
                    await self._apply_batch(update)
            state = follower.clear_resolved_outage(state)

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run an etcd request as a background task. If the task fails unexpectedly, `run` raises its error."""
        task = asyncio.create_task(coroutine)
        task.add_done_callback(self._record_task_error)
        return task

    def _record_task_error(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._task_error = error
            self._events.put_nowait(ClockAdvanced())

    async def _apply_listing(self, listing: Listing) -> None:
        self._outage.report_recovered()
        await self._read_owners(listing.entries)
        found = {
            each.key: entry for each in listing.entries if (entry := parse_stored_entry(each, self._owners)) is not None
        }
        self._print_changes(diff_entries(self._entries_by_key, found))
        self._entries_by_key = found

    async def _apply_batch(self, batch: WatchBatch) -> None:
        await self._read_owners(batch.events)
        changes = [self._apply_event(event) for event in batch.events]
        self._print_changes([change for change in changes if change is not None])

    async def _read_owners(self, entries: Sequence[KeyValue | Deleted]) -> None:
        if {each.lease for each in entries if isinstance(each, KeyValue)} - self._owners.keys() - {NO_LEASE}:
            # The watch ends with the same error, and the next list brings the owners.
            with suppress(StoreUnavailableError):
                self._owners = await read_lease_owners(self._store)

    def _apply_event(self, event: KeyValue | Deleted) -> RegistryEntryChange | None:
        before = self._entries_by_key.pop(event.key, None)
        if isinstance(event, Deleted):
            return None if before is None else RegistryEntryChange(kind=RegistryChangeKind.REMOVED, entry=before)
        after = parse_stored_entry(event, self._owners)
        if after is None:
            return None
        self._entries_by_key[event.key] = after
        return diff_entry(before, after)


def watch_cluster_registry(
    ask: Callable[[], RegistryContents], *, print_changes: ChangePrinter, report: Reporter
) -> NoReturn:
    """Show the registry of a running cluster, then poll it and show the differences.

    Raises:
        NotRunningError: the cluster does not answer the first time.
    """
    outage = OutageReporter(lambda: "the cluster", report)
    known: dict[str, RegistryEntry] = {}
    contents: RegistryContents | None = ask()
    while True:
        if contents is not None:
            outage.report_recovered()
            current = {entry.key: entry for entry in contents.entries}
            print_changes(diff_entries(known, current))
            known = current
        time.sleep(POLL_INTERVAL_S)
        contents = _poll_contents(ask, outage)


def _poll_contents(ask: Callable[[], RegistryContents], outage: OutageReporter) -> RegistryContents | None:
    try:
        return ask()
    except (NotRunningError, OperationError) as error:
        # The launcher replaces a killed tree within a second. Meanwhile there may be no cookie, either.
        outage.report_down(str(error))
        return None
