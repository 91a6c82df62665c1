"""Sends a group's shared state, and then each change of it, to the members that subscribe to it.

The state machine in `core.follower` decides when to list the keys, watch them and verify the watch.

A new subscriber gets an etcd watch of its own until it has caught up. It then shares one watch with the other
subscribers on this host, because a further watch costs the daemon more than forwarding each change. The daemon does not
store the state's values.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing
from dataclasses import field, replace
from typing import TYPE_CHECKING, TypeVar

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import TaskSpawner, receive_event, to_watch_failure
from quaestor_actors.core import follower
from quaestor_actors.core.follower import Follower, Phase
from quaestor_actors.core.store import Deleted, KeyValue, Listing, StoreDeniedError, StoreError, WatchBatch
from quaestor_actors.core.store_requests import (
    KeyChangesReceived,
    KeysListed,
    KeysListedForConsistencyCheck,
    ListAllKeys,
    ListKeysForConsistencyCheck,
    ListOrWatchFailed,
    WatchKeys,
)
from quaestor_actors.peers.connection import ControlConnection
from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind, StateEntryFields, StateUpdateFields
    from quaestor_actors.util.json_types import Json

PART_BYTES = 200_000
"""A large state is sent in parts of about this size, so that other messages reach the member in between."""

_Entry = TypeVar("_Entry", bound=KeyValue | Deleted)


@dataclass(eq=False, slots=True)
class Subscriber:
    connection: ControlConnection
    request_id: Json
    since: int | None
    """The revision, with the offset, after which the member wants all changes, or None if it wants a full copy."""
    revision: int = 0
    """The etcd revision up to which the member has received all changes, or 0 if it has nothing yet."""
    stale_reason: str = ""
    """The reason last sent to the member for why its copy of the shared state may be stale."""
    watch: StateWatch | None = None
    """None once the subscription has ended."""

    def send(self, line: bytes) -> None:
        """Send a line from `_encode_lines`, with the id of the member's request before it."""
        self.connection.send_line(b'{"state":{"id":' + json.dumps(self.request_id).encode() + line)

    def leave_watch(self) -> None:
        watch, self.watch = self.watch, None
        if watch is not None:
            watch.subscribers.remove(self)
            if not watch.subscribers:
                watch.close()

    def fail(self, kind: FailureKind, reason: str) -> None:
        self.connection.send({"failed": {"id": self.request_id, "kind": kind, "reason": reason}})
        self.leave_watch()


@dataclass(frozen=True, slots=True)
class StateWatches:
    """All watches of shared states in one etcd."""

    etcd: EtcdStore
    loop: TaskSpawner
    get_offset: Callable[[], int]
    """Returns the number to add to an etcd revision before it is sent to members."""
    by_prefix: dict[str, set[StateWatch]] = field(default_factory=dict)

    def subscribe(self, reader: Subscriber, prefix: str, check_etcd: Callable[[], Awaitable[str]]) -> None:
        """`check_etcd` returns why this etcd must not be used, or an empty text."""
        state = Follower(resumes=True)
        if reader.since is not None:
            reader.revision = reader.since - self.get_offset()
            state = follower.rewatch(replace(state, revision=reader.revision, relist_reason=""), _now())
        StateWatch(self, prefix, reader, state, check_etcd=check_etcd)


class StateWatch:
    """Watches one shared state in etcd, and sends its changes to a set of subscribers.

    A subscriber that reads too slowly is moved to a watch of its own, so that it does not delay the others. A watch
    with only one subscriber waits for it.
    """

    def __init__(
        self,
        watches: StateWatches,
        prefix: str,
        reader: Subscriber,
        state: Follower,
        *,
        check_etcd: Callable[[], Awaitable[str]] | None = None,
        unsent: Sequence[KeyValue | Deleted] = (),
    ) -> None:
        """Start watching for the first subscriber.

        `unsent` are changes that it has yet to get, and `state` is what it knows after them. `check_etcd` is None if
        this etcd is in use already.
        """
        self._watches, self._prefix, self._state, self._check_etcd = watches, prefix, state, check_etcd
        self.subscribers: set[Subscriber] = set()
        self._events: asyncio.Queue[follower.Event] = asyncio.Queue(maxsize=1)
        self._is_idle = False
        """Whether the watch waits for the next event, and its subscribers have received everything."""
        self._requests: list[asyncio.Task[None]] = []
        """Either one task that lists all keys, or one that watches them and the latest one that verifies the watch."""
        self._take(reader)
        watches.by_prefix.setdefault(prefix, set()).add(self)
        self._task = watches.loop.spawn(self._follow(unsent))

    def close(self) -> None:
        for task in (self._task, *self._requests):
            task.cancel()
        self._watches.by_prefix[self._prefix].remove(self)
        if not self._watches.by_prefix[self._prefix]:
            del self._watches.by_prefix[self._prefix]

    def _take(self, reader: Subscriber) -> None:
        reader.leave_watch()
        reader.watch = self
        self.subscribers.add(reader)

    async def _follow(self, unsent: Sequence[KeyValue | Deleted]) -> None:
        await self._send_changes(unsent)
        while self.subscribers:
            self._state, requests = follower.collect_requests(self._state, _now())
            for request in requests:
                self._start(request)
            self._is_idle = True
            self._merge()
            event = await receive_event(self._events, self._state)
            self._is_idle = False
            await self._handle(event)

    async def _handle(self, event: follower.Event) -> None:
        hashed = event
        if isinstance(event, KeyChangesReceived):
            hashed = replace(event, batch=replace(event.batch, events=_hash_values(event.batch.events)))
        state, update = follower.handle(self._state, hashed, _now())
        was_current, self._state = self._state.is_current, follower.recover(state)
        if isinstance(event, KeyChangesReceived) and isinstance(update, WatchBatch):
            await self._send_changes(event.batch.events)
        stale_reason = state.relist_reason if self._state.outage is None else self._state.outage.reason
        for reader in tuple(self.subscribers):
            has_copy = reader.since is None and reader.revision > 0
            if isinstance(update, ListOrWatchFailed) and update.is_refused and not has_copy:
                reader.fail("input", update.reason)
            elif reader.since is not None and not state.is_current:
                reader.fail("gone", f"the changes since {reader.since} are not kept any more: {state.relist_reason}")
            elif reader.since is None and stale_reason != reader.stale_reason:
                reader.stale_reason = stale_reason
                reader.connection.send({"stale": {"id": reader.request_id, "reason": stale_reason or None}})
        if was_current and not state.is_current:
            # Each reader gets the whole state at its own speed.
            for reader in tuple(self.subscribers)[1:]:
                StateWatch(self._watches, self._prefix, reader, self._state)

    # Sharing one watch

    def _merge(self) -> None:
        for other in tuple(self._watches.by_prefix[self._prefix] - {self}):
            for kept, ended in ((other, self), (self, other)):
                if kept._can_serve(ended):  # noqa: SLF001 - of this class
                    for reader in tuple(ended.subscribers):
                        kept._take(reader)  # noqa: SLF001 - of this class

    def _can_serve(self, other: StateWatch) -> bool:
        """Return whether this watch can serve the subscribers of another watch as well.

        That requires that this watch will send every change that they still lack, and that its consistency checks cover
        the keys that they have received.
        """
        if not all(
            each.subscribers
            and each._is_idle  # noqa: SLF001 - of this class
            and each._state.is_in_step  # noqa: SLF001 - of this class
            for each in (self, other)
        ):
            return False
        own, theirs = self._state, other._state
        if theirs.hashes is None:
            return own.revision == theirs.revision
        return own.hashes is not None and own.revision <= theirs.revision and own.hashes == theirs.hashes

    # Sending

    async def _send_changes(self, changes: Sequence[KeyValue | Deleted]) -> None:
        if not changes:
            return
        revision, offset = changes[-1].mod_revision, self._watches.get_offset()
        lines: dict[int, list[bytes]] = {}
        for reader in [each for each in self.subscribers if each.revision < revision]:
            known = max(reader.revision, changes[0].mod_revision - 1)
            if known not in lines:
                unknown = (each for each in changes if each.mod_revision > known)
                lines[known] = list(_encode_lines(self._prefix, unknown, revision, offset, is_whole=False))
            if len(self.subscribers) == 1:
                await _send_lines(reader, lines[known])
            elif reader.connection.is_writable:
                for line in lines[known]:
                    reader.send(line)
            else:
                state = replace(self._state, phase=Phase.NONE, check=None)
                StateWatch(self._watches, self._prefix, reader, state, unsent=changes)
                continue
            reader.revision = revision

    # Requests to etcd

    def _start(self, request: follower.Request) -> None:
        assert isinstance(request, ListAllKeys | WatchKeys | ListKeysForConsistencyCheck)  # noqa: S101 - there is no lease
        kept = 1 if isinstance(request, ListKeysForConsistencyCheck) else 0
        for task in self._requests[kept:]:
            task.cancel()
        self._requests[kept:] = [self._watches.loop.spawn(self._perform(request))]

    async def _perform(self, request: ListAllKeys | WatchKeys | ListKeysForConsistencyCheck) -> None:
        etcd, number, answer = self._watches.etcd, request.number, self._events.put
        try:
            if self._check_etcd is not None and (reason := await self._check_etcd()):
                raise StoreDeniedError(reason)
            self._check_etcd = None
            match request:
                case ListAllKeys():
                    listing = await self._send_whole(tuple(self.subscribers))
                    await answer(KeysListed(number=number, listing=listing))
                case ListKeysForConsistencyCheck():
                    is_unchanged = (await etcd.get(self._prefix)).revision == request.last_checked_etcd_revision
                    found = None if is_unchanged else await self._send_whole(())
                    await answer(KeysListedForConsistencyCheck(number=number, listing=found))
                case WatchKeys():
                    async with aclosing(etcd.watch(self._prefix, from_revision=request.from_revision)) as batches:
                        async for batch in batches:
                            await answer(KeyChangesReceived(number=number, batch=batch))
        except StoreError as error:
            await answer(to_watch_failure(number, error))

    async def _send_whole(self, readers: Sequence[Subscriber]) -> Listing:
        """Send the whole state to these subscribers, and return it with hashes in place of its values."""
        entries: list[KeyValue] = []
        revision, offset = 0, self._watches.get_offset()
        async with aclosing(self._watches.etcd.iter_pages(self._prefix, page_bytes=PART_BYTES)) as pages:
            async for page in pages:
                revision = page.revision
                entries += _hash_values(page.entries)
                for reader in readers:
                    lines = _encode_lines(self._prefix, page.entries, revision, offset, is_whole=True, has_more=True)
                    await _send_lines(reader, lines)
        for reader in readers:
            await _send_lines(reader, _encode_lines(self._prefix, (), revision, offset, is_whole=True))
            reader.revision, reader.stale_reason = revision, ""
        return Listing(revision=revision, entries=tuple(entries))


def _now() -> float:
    return asyncio.get_running_loop().time()


def _hash_values(entries: Iterable[_Entry]) -> tuple[_Entry, ...]:
    return tuple(replace(each, value=str(hash(each.value))) if isinstance(each, KeyValue) else each for each in entries)


async def _send_lines(reader: Subscriber, lines: Iterable[bytes]) -> None:
    for line in lines:
        await reader.connection.wait_until_writable()
        reader.send(line)


def _encode_lines(
    prefix: str,
    entries: Iterable[KeyValue | Deleted],
    revision: int,
    offset: int,
    *,
    is_whole: bool,
    has_more: bool = False,
) -> Iterator[bytes]:
    """Encode entries as lines that lack the request's id, which differs for each member."""
    parts = list(_split(prefix, entries, offset))
    for part in parts:
        is_last = part is parts[-1] and not has_more
        fields: StateUpdateFields = {
            "revision": revision + offset,
            "entries": part,
            "is_whole": is_whole,
            "has_more": not is_last,
        }
        yield b"," + json.dumps(fields, separators=(",", ":")).encode()[1:] + b"}\n"


def _split(prefix: str, entries: Iterable[KeyValue | Deleted], offset: int) -> Iterator[list[StateEntryFields]]:
    part: list[StateEntryFields] = []
    size = 0
    for entry in entries:
        document: StateEntryFields = {"key": entry.key.removeprefix(prefix), "revision": entry.mod_revision + offset}
        if isinstance(entry, KeyValue):
            document["value"] = entry.value
            size += len(entry.value)
        size += len(entry.key)
        part.append(document)
        if size > PART_BYTES:
            yield part
            part, size = [], 0
    yield part
