"""Following the registry of an etcd or of a running cluster: show each change once, also after outages."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any, NoReturn

from quaestor_actors.adapters.etcd.store_thread import RequestPerformer, receive_event
from quaestor_actors.core import follower
from quaestor_actors.core.registry import location_key
from quaestor_actors.core.registry.owner_record import Owner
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
from quaestor_actors.core.store_requests import ClockAdvanced, FollowingFailed
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.outage import Outage, Say
from quaestor_actors.operations.queries.registry_store import read_owners
from quaestor_actors.operations.views.registry import (
    ChangeKind,
    Contents,
    EntryChange,
    RegistryEntry,
    difference,
    differences,
    of_stored,
)

POLL_S = 0.5

Show = Callable[[Sequence[EntryChange]], None]


class StoreWatch:
    """Shows every change in a store. After an outage it lists everything, and shows the differences."""

    def __init__(self, store: Store, *, show: Show, say: Say) -> None:
        """Begin without entries.

        Args:
            store: the store to follow.
            show: shows changes.
            say: reports outages beside them.
        """
        self._store = store
        self._show = show
        self._say = say
        self._outage = Outage(lambda: f"etcd at {store.address}", say)
        self._known: dict[str, RegistryEntry] = {}
        self._owners: Mapping[int, Owner] = {}
        self._events: asyncio.Queue[follower.Event] = asyncio.Queue()
        self._crash: BaseException | None = None

    async def run(self, owners: Mapping[int, Owner]) -> NoReturn:
        """Show the entries, and then each change; `owners` are those known so far.

        Raises:
            StoreDeniedError: the store refuses the login.
        """
        events, self._owners = self._events, owners
        performer = RequestPerformer([self._store], prefix=location_key.PREFIX, owner=None, on_event=events.put_nowait)
        state, now = follower.Follower(), asyncio.get_running_loop().time
        listing = Listing(revision=0, entries=())
        while True:
            state, requests = follower.next_requests(state, now())
            for request in requests:
                performer.begin(self, request)
            event = await receive_event(events, state)
            if self._crash is not None:
                raise self._crash
            before, (state, update) = state, follower.handle(state, event, now())
            match update:
                case FollowingFailed(refused=True):
                    raise StoreDeniedError(update.reason)
                case FollowingFailed():
                    self._outage.begins(update.reason)
                case Listing():
                    listing = update
                    if listing.revision < before.revision:
                        self._say(f"etcd at {self._store.address} has lost data; listing what it has")
                case WatchBatch() if not before.is_watching:
                    await self._replace(listing)
                case WatchBatch():
                    await self._take(update)
            state = follower.without_trouble(state)

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a request to the store; `run` raises an unexpected error of it."""
        task = asyncio.create_task(coroutine)
        task.add_done_callback(self._note_crash)
        return task

    def _note_crash(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self._crash = error
            self._events.put_nowait(ClockAdvanced())

    async def _replace(self, listing: Listing) -> None:
        self._outage.is_over()
        await self._read_owners(listing.entries)
        found = {each.key: entry for each in listing.entries if (entry := of_stored(each, self._owners)) is not None}
        self._show(differences(self._known, found))
        self._known = found

    async def _take(self, batch: WatchBatch) -> None:
        await self._read_owners(batch.events)
        changes = [self._change(event) for event in batch.events]
        self._show([change for change in changes if change is not None])

    async def _read_owners(self, entries: Sequence[KeyValue | Deleted]) -> None:
        if {each.lease for each in entries if isinstance(each, KeyValue)} - self._owners.keys() - {NO_LEASE}:
            # The watch ends with the same error, and the next list brings the owners.
            with suppress(StoreUnavailableError):
                self._owners = await read_owners(self._store)

    def _change(self, event: KeyValue | Deleted) -> EntryChange | None:
        before = self._known.pop(event.key, None)
        if isinstance(event, Deleted):
            return None if before is None else EntryChange(kind=ChangeKind.REMOVED, entry=before)
        after = of_stored(event, self._owners)
        if after is None:
            return None
        self._known[event.key] = after
        return difference(before, after)


def watch_cluster(ask: Callable[[], Contents], *, show: Show, say: Say) -> NoReturn:
    """Show the registry of a running cluster, ask again and again, and show the differences.

    Raises:
        NotRunningError: the cluster does not answer the first time.
    """
    outage = Outage(lambda: "the cluster", say)
    known: dict[str, RegistryEntry] = {}
    contents: Contents | None = ask()
    while True:
        if contents is not None:
            outage.is_over()
            current = {entry.key: entry for entry in contents.entries}
            show(differences(known, current))
            known = current
        time.sleep(POLL_S)
        contents = _ask_again(ask, outage)


def _ask_again(ask: Callable[[], Contents], outage: Outage) -> Contents | None:
    try:
        return ask()
    except (NotRunningError, OperationError) as error:
        # The guardian replaces a killed tree within a second. Meanwhile there may be no cookie, either.
        outage.begins(str(error))
        return None
