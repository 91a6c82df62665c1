"""Sends members what a shared state has, and then each change.

Each member has a watch of its own in etcd until it knows everything. Then one watch serves all members of this host,
because each costs the daemon more than sending the change.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import aclosing, suppress
from typing import Any

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.cluster.door import Message
from quaestor_actors.core.store import CompactedError, Deleted, KeyValue, StoreDeniedError, StoreError
from quaestor_actors.peers.connection import Connection

PART_BYTES = 200_000
"""A large state reaches a member in lines of about this size. Other messages to any member come in between."""
RETRY_S = 0.05
MOST_RETRY_S = 0.5


class Tail:
    """The watch of a state for all members here that know everything."""

    def __init__(self, etcd: EtcdStore, prefix: str, offset: Callable[[], int]) -> None:
        """Begin without members.

        Args:
            etcd: it has the state.
            prefix: the beginning of the state's keys.
            offset: returns the number that members see added to each revision.
        """
        self._etcd = etcd
        self._prefix = prefix
        self.offset = offset
        self._revision = 0
        """The last change that this watch has seen; 0: none."""
        self._followers: set[Follower] = set()

    def take_over(self, follower: Follower) -> bool:
        """Send a member all further changes, if it knows the same last change as this watch; return whether it does."""
        if follower.revision != self._revision:
            return False
        self._followers.add(follower)
        return True

    def release(self, follower: Follower) -> None:
        """Have a member go on with a watch of its own."""
        self._followers.discard(follower)
        follower.released()

    async def run(self) -> None:
        """Send each change."""
        while True:
            with suppress(StoreError):
                await self._watch()
            self._revision = 0
            for follower in tuple(self._followers):
                self.release(follower)
            await asyncio.sleep(MOST_RETRY_S)

    async def _watch(self) -> None:
        begin = (await self._etcd.get(self._prefix)).revision + 1
        async with aclosing(self._etcd.watch(self._prefix, from_revision=begin)) as batches:
            async for batch in batches:
                if not batch.events:
                    continue
                self._revision = batch.revision
                lines = list(_lines(self._prefix, batch.events, batch.revision, self.offset(), is_whole=False))
                for follower in tuple(self._followers):
                    if follower.connection.has_room:
                        follower.send(lines, batch.revision)
                    else:
                        self.release(follower)


class Follower:
    """One member's view of one state."""

    def __init__(self, etcd: EtcdStore, connection: Connection, fields: Message, prefix: str, tail: Tail) -> None:
        """Take the member's connection, and its wish.

        Args:
            etcd: it has the state.
            connection: that of the member.
            fields: those of the message `follow`. The member wants all changes after `since`; None: the whole state,
                and all changes after that.
            prefix: the beginning of the state's keys.
            tail: the watch for members that know everything.
        """
        self._etcd = etcd
        self.connection = connection
        self._number = fields["id"]
        self._prefix = prefix
        self._tail = tail
        self._since: int | None = fields["since"]
        self.revision = None if self._since is None else self._since - tail.offset()
        """The member knows everything up to this one; None: nothing."""
        self._is_released = asyncio.Event()
        self._pause_s = RETRY_S

    async def run(self, fault: Callable[[], Awaitable[str]]) -> None:
        """Send what there is, and then each change.

        Args:
            fault: returns why this etcd must not be used; empty: it may.
        """
        try:
            await self._run(fault)
        finally:
            self._tail.release(self)

    async def _run(self, fault: Callable[[], Awaitable[str]]) -> None:
        is_checked = False
        while True:
            try:
                if not is_checked and (reason := await fault()):
                    self._fail("input", reason)
                    return
                is_checked = True
                if self.revision is None:
                    self.revision = await self._send_all()
                if await self._watch(self.revision):
                    await self._is_released.wait()
                    continue
                lost = "etcd has lost data"
            except CompactedError as error:
                lost = str(error)
            except StoreDeniedError as error:
                self._fail("input", str(error))
                return
            except StoreError:
                await asyncio.sleep(self._pause_s)
                self._pause_s = min(2 * self._pause_s, MOST_RETRY_S)
                continue
            if self._since is not None:
                self._fail("gone", f"the changes since {self._since} are not kept any more: {lost}")
                return
            self.revision = None

    def released(self) -> None:
        """Note that the tail sends no more changes."""
        self._is_released.set()

    def send(self, lines: Iterable[bytes], revision: int) -> None:
        """Send changes, the last of which has a revision."""
        for line in lines:
            self.connection.send_line(self._addressed(line))
        self.revision = revision

    async def _send_all(self) -> int:
        """Send the whole state, and return its revision."""
        revision = 0
        async with aclosing(self._etcd.pages(self._prefix, page_bytes=PART_BYTES)) as pages:
            async for page in pages:
                revision = page.revision
                await self._send_slowly(page.entries, revision, is_whole=True, has_more=True)
        await self._send_slowly((), revision, is_whole=True)
        return revision

    async def _watch(self, revision: int) -> bool:
        """Send all changes after a revision, until the tail does it; return False if etcd has lost data."""
        async with aclosing(self._etcd.watch(self._prefix, from_revision=revision + 1)) as batches:
            async for batch in batches:
                self._pause_s = RETRY_S
                if batch.events:
                    await self._send_slowly(batch.events, batch.revision, is_whole=False)
                    self.revision = batch.revision
                    if self._tail.take_over(self):
                        self._is_released.clear()
                        break
                elif batch.revision < revision:
                    return False
        return True

    async def _send_slowly(
        self, entries: Iterable[KeyValue | Deleted], revision: int, *, is_whole: bool, has_more: bool = False
    ) -> None:
        """Send each line when the member has read those before."""
        for line in _lines(self._prefix, entries, revision, self._tail.offset(), is_whole=is_whole, has_more=has_more):
            await self.connection.drained()
            self.connection.send_line(self._addressed(line))

    def _addressed(self, line: bytes) -> bytes:
        return b'{"state":{"id":' + json.dumps(self._number).encode() + line

    def _fail(self, kind: str, reason: str) -> None:
        self.connection.send({"failed": {"id": self._number, "kind": kind, "reason": reason}})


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
