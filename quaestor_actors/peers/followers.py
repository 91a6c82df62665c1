"""Sends members what a shared state has, and then each change. `core.follower` decides when to list, watch and check.

Each member has a watch of its own in etcd until it knows everything. Then one watch serves all members of this host,
because each costs the daemon more than sending the change. The daemon keeps no values.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import Spawner, describe_failure, receive_event
from quaestor_actors.cluster.door import Message
from quaestor_actors.core import follower
from quaestor_actors.core.follower import Follower, Phase
from quaestor_actors.core.store import Deleted, KeyValue, Listing, StoreDeniedError, StoreError, WatchBatch
from quaestor_actors.core.store_requests import (
    Checked,
    CheckKeys,
    FollowingFailed,
    ListAll,
    Listed,
    Watched,
    WatchKeys,
)
from quaestor_actors.peers.connection import Connection

PART_BYTES = 200_000
"""A large state reaches a member in lines of about this size. Other messages to any member come in between."""

Entry = TypeVar("Entry", bound=KeyValue | Deleted)


@dataclass(eq=False, slots=True)
class Reader:
    """One member's request to follow one state."""

    connection: Connection
    number: Any
    """The member has given it."""
    since: int | None
    """The member wants all changes after this revision, as it counts them; None: it wants a copy of the state."""
    revision: int = 0
    """The member knows everything up to this revision of etcd; 0: nothing."""
    trouble: str = ""
    """Why its copy may be stale, as it was last told."""
    watch: Watch | None = None
    """None: it gets nothing more."""

    def send(self, line: bytes) -> None:
        """Send a line of `_lines`."""
        self.connection.send_line(b'{"state":{"id":' + json.dumps(self.number).encode() + line)

    def leave(self) -> None:
        """Send nothing more. A watch ends with its last reader."""
        watch, self.watch = self.watch, None
        if watch is not None:
            watch.readers.remove(self)
            if not watch.readers:
                watch.close()

    def fail(self, kind: str, reason: str) -> None:
        """Tell the member why it gets nothing more."""
        self.connection.send({"failed": {"id": self.number, "kind": kind, "reason": reason}})
        self.leave()


@dataclass(frozen=True, slots=True)
class Watches:
    """All watches of shared states in one etcd."""

    etcd: EtcdStore
    loop: Spawner
    offset: Callable[[], int]
    """Returns the number that members see added to each revision."""
    by_prefix: dict[str, set[Watch]] = field(default_factory=dict)

    def add(self, reader: Reader, prefix: str, fault: Callable[[], Awaitable[str]]) -> None:
        """Begin to serve a reader; `fault` returns why this etcd must not be used, or an empty text."""
        state = Follower(resumes=True)
        if reader.since is not None:
            reader.revision = reader.since - self.offset()
            state = follower.resume(replace(state, revision=reader.revision, gap=""), _now())
        Watch(self, prefix, reader, state, fault=fault)


class Watch:
    """Follows a state for readers that know the same. It waits for a slow reader only if that is its only one."""

    def __init__(
        self,
        watches: Watches,
        prefix: str,
        reader: Reader,
        state: Follower,
        *,
        fault: Callable[[], Awaitable[str]] | None = None,
        unsent: Sequence[KeyValue | Deleted] = (),
    ) -> None:
        """Take a reader over, and begin.

        Args:
            watches: this becomes one of them.
            prefix: the beginning of the state's keys.
            reader: the first one.
            state: what the reader knows, with `unsent`.
            fault: returns why this etcd must not be used, or an empty text; None: it is in use already.
            unsent: changes that the reader has yet to get.
        """
        self._watches, self._prefix, self._state, self._fault = watches, prefix, state, fault
        self.readers: set[Reader] = set()
        self._events: asyncio.Queue[follower.Event] = asyncio.Queue(maxsize=1)
        self._is_idle = False
        """Whether it waits for the next event, and its readers have got everything."""
        self._requests: list[asyncio.Task[None]] = []
        """The list, or the watch and its last check."""
        self._take_over(reader)
        watches.by_prefix.setdefault(prefix, set()).add(self)
        self._task = watches.loop.spawn(self._run(unsent))

    def close(self) -> None:
        """End all requests."""
        for task in (self._task, *self._requests):
            task.cancel()
        self._watches.by_prefix[self._prefix].remove(self)
        if not self._watches.by_prefix[self._prefix]:
            del self._watches.by_prefix[self._prefix]

    def _take_over(self, reader: Reader) -> None:
        reader.leave()
        reader.watch = self
        self.readers.add(reader)

    async def _run(self, unsent: Sequence[KeyValue | Deleted]) -> None:
        await self._send_changes(unsent)
        while self.readers:
            self._state, requests = follower.next_requests(self._state, _now())
            for request in requests:
                self._begin(request)
            self._is_idle = True
            self._merge()
            event = await receive_event(self._events, self._state)
            self._is_idle = False
            await self._apply(event)

    async def _apply(self, event: follower.Event) -> None:
        hashed = event
        if isinstance(event, Watched):
            hashed = replace(event, batch=replace(event.batch, events=_hash_values(event.batch.events)))
        state, update = follower.handle(self._state, hashed, _now())
        was_current, self._state = self._state.is_current, follower.without_trouble(state)
        if isinstance(event, Watched) and isinstance(update, WatchBatch):
            await self._send_changes(event.batch.events)
        trouble = state.gap if self._state.trouble is None else self._state.trouble.reason
        for reader in tuple(self.readers):
            has_copy = reader.since is None and reader.revision > 0
            if isinstance(update, FollowingFailed) and update.refused and not has_copy:
                reader.fail("input", update.reason)
            elif reader.since is not None and not state.is_current:
                reader.fail("gone", f"the changes since {reader.since} are not kept any more: {state.gap}")
            elif reader.since is None and trouble != reader.trouble:
                reader.trouble = trouble
                reader.connection.send({"stale": {"id": reader.number, "reason": trouble or None}})
        if was_current and not state.is_current:
            # Each reader gets the whole state at its own speed.
            for reader in tuple(self.readers)[1:]:
                Watch(self._watches, self._prefix, reader, self._state)

    # Sharing one watch

    def _merge(self) -> None:
        for other in tuple(self._watches.by_prefix[self._prefix] - {self}):
            for kept, ended in ((other, self), (self, other)):
                if kept._can_serve(ended):  # noqa: SLF001 - of this class
                    for reader in tuple(ended.readers):
                        kept._take_over(reader)  # noqa: SLF001 - of this class

    def _can_serve(self, other: Watch) -> bool:
        """Return whether this watch delivers all that the readers of another one lack, and checks what they know."""
        if not all(each.readers and each._is_idle and each._state.is_verified for each in (self, other)):  # noqa: SLF001 - of this class
            return False
        own, theirs = self._state, other._state
        if theirs.hashes is None:
            return own.revision == theirs.revision
        return own.hashes is not None and own.revision <= theirs.revision and own.hashes.has_same_entries(theirs.hashes)

    # Sending

    async def _send_changes(self, changes: Sequence[KeyValue | Deleted]) -> None:
        if not changes:
            return
        revision, offset = changes[-1].mod_revision, self._watches.offset()
        lines: dict[int, list[bytes]] = {}
        for reader in [each for each in self.readers if each.revision < revision]:
            known = max(reader.revision, changes[0].mod_revision - 1)
            if known not in lines:
                unknown = (each for each in changes if each.mod_revision > known)
                lines[known] = list(_lines(self._prefix, unknown, revision, offset, is_whole=False))
            if len(self.readers) == 1:
                await _send_slowly(reader, lines[known])
            elif reader.connection.has_room:
                for line in lines[known]:
                    reader.send(line)
            else:
                state = replace(self._state, phase=Phase.NONE, check=None)
                Watch(self._watches, self._prefix, reader, state, unsent=changes)
                continue
            reader.revision = revision

    # Requests to etcd

    def _begin(self, request: follower.Request) -> None:
        assert isinstance(request, ListAll | WatchKeys | CheckKeys)  # noqa: S101 - there is no lease
        kept = 1 if isinstance(request, CheckKeys) else 0
        for task in self._requests[kept:]:
            task.cancel()
        self._requests[kept:] = [self._watches.loop.spawn(self._perform(request))]

    async def _perform(self, request: ListAll | WatchKeys | CheckKeys) -> None:
        etcd, number, answer = self._watches.etcd, request.number, self._events.put
        try:
            await self._refuse_faulty_etcd()
            match request:
                case ListAll():
                    await answer(Listed(number=number, listing=await self._list(tuple(self.readers))))
                case CheckKeys():
                    is_unchanged = (await etcd.get(self._prefix)).revision == request.unless_revision
                    await answer(Checked(number=number, listing=None if is_unchanged else await self._list(())))
                case WatchKeys():
                    async with aclosing(etcd.watch(self._prefix, from_revision=request.from_revision)) as batches:
                        async for batch in batches:
                            await answer(Watched(number=number, batch=batch))
        except StoreError as error:
            await answer(describe_failure(number, error))

    async def _refuse_faulty_etcd(self) -> None:
        if self._fault is not None and (reason := await self._fault()):
            raise StoreDeniedError(reason)
        self._fault = None

    async def _list(self, readers: Sequence[Reader]) -> Listing:
        """Send readers the whole state, and return it with hashes for its values."""
        entries: list[KeyValue] = []
        revision, offset = 0, self._watches.offset()
        async with aclosing(self._watches.etcd.pages(self._prefix, page_bytes=PART_BYTES)) as pages:
            async for page in pages:
                revision = page.revision
                entries += _hash_values(page.entries)
                for reader in readers:
                    lines = _lines(self._prefix, page.entries, revision, offset, is_whole=True, has_more=True)
                    await _send_slowly(reader, lines)
        for reader in readers:
            await _send_slowly(reader, _lines(self._prefix, (), revision, offset, is_whole=True))
            reader.revision, reader.trouble = revision, ""
        return Listing(revision=revision, entries=tuple(entries))


def _now() -> float:
    return asyncio.get_running_loop().time()


def _hash_values(entries: Iterable[Entry]) -> tuple[Entry, ...]:
    return tuple(replace(each, value=str(hash(each.value))) if isinstance(each, KeyValue) else each for each in entries)


async def _send_slowly(reader: Reader, lines: Iterable[bytes]) -> None:
    """Send each line when the member has read those before."""
    for line in lines:
        await reader.connection.drained()
        reader.send(line)


def _lines(
    prefix: str,
    entries: Iterable[KeyValue | Deleted],
    revision: int,
    offset: int,
    *,
    is_whole: bool,
    has_more: bool = False,
) -> Iterator[bytes]:
    """Yield messages with entries, but without the beginning, which is another one for each member."""
    parts = list(_parts(prefix, entries, offset))
    for part in parts:
        is_last = part is parts[-1] and not has_more
        fields = {"revision": revision + offset, "entries": part, "is_whole": is_whole, "has_more": not is_last}
        yield b"," + json.dumps(fields, separators=(",", ":")).encode()[1:] + b"}\n"


def _parts(prefix: str, entries: Iterable[KeyValue | Deleted], offset: int) -> Iterator[list[Message]]:
    """Divide entries among messages."""
    part: list[Message] = []
    size = 0
    for entry in entries:
        document: dict[str, Any] = {"key": entry.key.removeprefix(prefix), "revision": entry.mod_revision + offset}
        if isinstance(entry, KeyValue):
            document["value"] = entry.value
            size += len(entry.value)
        size += len(entry.key)
        part.append(document)
        if size > PART_BYTES:
            yield part
            part, size = [], 0
    yield part
