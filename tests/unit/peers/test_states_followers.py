"""Members that follow a shared state, while watches break, members hang, and etcd forgets: none misses a change."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, Coroutine
from contextlib import aclosing
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support import jumping_loop
from support.memory_store import MemoryStore
from support.profiles import examples

from quaestor_actors.cluster.errors import ChangesLostError
from quaestor_actors.cluster.state_copy import ChangeFeed, LocalStateCopy, Subscription
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.session_state import PeersSession
from quaestor_actors.core.store import Delete, Listing, Operation, Put, StoreUnavailableError, WatchBatch
from quaestor_actors.peers import states
from quaestor_actors.peers.own_etcd import STANDALONE_ETCD_SPEC
from quaestor_actors.peers.stores import ChosenEtcd

KEYS = ("apple", "pear", "plum", "fig", "lime")
PREFIX = keys.build_shared_state_prefix("shop", "stock")
Entry = tuple[str, str | None, int]


class Member:
    """A connection of the daemon, and the member's side of it."""

    def __init__(self, number: int, feed: Subscription) -> None:
        self.connection_id = number
        self.feed = feed
        self._room = asyncio.Event()
        self._room.set()

    @property
    def is_writable(self) -> bool:
        return self._room.is_set()

    async def wait_until_writable(self) -> None:
        await self._room.wait()

    def send_line(self, line: bytes) -> None:
        self.feed.receive(json.loads(line))

    def send(self, message: dict[str, Any]) -> None:
        self.feed.receive(message)

    def hang(self) -> None:
        self._room.clear()

    def go_on(self) -> None:
        self._room.set()


class World:
    """An etcd whose watches break, and a daemon with members."""

    address = "etcd"

    def __init__(self, random: Random, faults: float) -> None:
        self.random = random
        self.faults = faults
        self.store = MemoryStore(clock=lambda: 0.0)
        self.journal: list[Entry] = []
        self.list_members: list[Member] = []
        self.tasks: set[asyncio.Task[None]] = set()
        with patch.object(states, "EtcdStore", lambda *_, **__: self):
            store = ChosenEtcd(STANDALONE_ETCD_SPEC, is_own=True)
            self.daemon = states.SharedStateServer(store, self, get_session=PeersSession, get_last_error=lambda: "")

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(coroutine)
        self.tasks.add(task)
        return task

    # The store as the daemon reaches it

    async def _travel(self) -> None:
        await asyncio.sleep(self.random.uniform(0, 0.02))
        if self.random.random() < self.faults:
            raise StoreUnavailableError("broken")

    async def get(self, key: str) -> Listing:
        await self._travel()
        return await self.store.range(key)

    async def iter_pages(self, prefix: str, *, page_bytes: int) -> AsyncGenerator[Listing]:
        del page_bytes
        listing = await self.store.range(prefix)
        for at in range(0, len(listing.entries), 2):
            await self._travel()
            yield Listing(revision=listing.revision, entries=listing.entries[at : at + 2])
        if not listing.entries:
            yield listing

    async def watch(self, prefix: str, *, from_revision: int) -> AsyncGenerator[WatchBatch]:
        async with aclosing(self.store.watch(prefix, from_revision=from_revision)) as batches:
            async for batch in batches:
                await self._travel()
                if self.random.random() < 0.3 and batch.events:
                    # A watch that catches up gets several revisions at once.
                    batch = await self._with_later_changes(batch, batches)  # noqa: PLW2901 - it is extended
                yield batch

    async def _with_later_changes(self, batch: WatchBatch, batches: AsyncGenerator[WatchBatch]) -> WatchBatch:
        if self.journal[-1][2] <= batch.revision:
            return batch
        later = await anext(batches)
        return WatchBatch(revision=later.revision, events=batch.events + later.events)

    # What happens

    async def write(self) -> None:
        """Change some keys together."""
        chosen = self.random.sample(KEYS, self.random.randint(1, 3))
        there = {entry.key for entry in (await self.store.range(PREFIX)).entries}
        operations: list[Operation] = []
        for key in chosen:
            is_deleted = PREFIX + key in there and self.random.random() < 0.3
            text = str(len(self.journal) + len(operations))
            operations.append(Delete(key=PREFIX + key) if is_deleted else Put(key=PREFIX + key, value=text))
        revision = (await self.store.transact(operations)).revision
        for each in operations:
            text = each.value if isinstance(each, Put) else None
            self.journal.append((each.key.removeprefix(PREFIX), text, revision))

    async def join(self) -> None:
        """Have a member follow the state, or its changes."""
        revision = (await self.store.range(PREFIX)).revision
        feed = LocalStateCopy("stock", unsafe=True) if self.random.random() < 0.5 else ChangeFeed("stock", revision)
        self.list_members.append(Member(len(self.list_members), feed))
        self.daemon.subscribe_member(self.list_members[-1], "shop", {**feed.fields, "id": 1})

    async def hang(self) -> None:
        if self.list_members:
            member = self.random.choice(self.list_members)
            member.hang()
            asyncio.get_running_loop().call_later(self.random.choice([0.1, 5.0]), member.go_on)

    async def leave(self) -> None:
        if self.list_members:
            member = self.list_members.pop()
            self.daemon.on_connection_lost(member)  # type: ignore[arg-type]

    async def compact(self) -> None:
        """Have etcd forget old changes."""
        self.store.compact((await self.store.range(PREFIX)).revision)

    async def run(self, events: list[str]) -> None:
        for event in events:
            await getattr(self, event)()
            await asyncio.sleep(self.random.choice([0.0, 0.001, 0.03, 1.0]))
        self.faults = 0.0
        await asyncio.sleep(20)
        # The members know everything, so one watch is enough.
        await self.write()
        await asyncio.sleep(20)
        entries = (await self.store.range(PREFIX)).entries
        present = {entry.key.removeprefix(PREFIX): (entry.value, entry.mod_revision) for entry in entries}
        for member in self.list_members:
            if isinstance(member.feed, LocalStateCopy):
                assert (dict(member.feed.snapshot_entries()), member.feed.stale_reason) == (present, "")
            elif isinstance(member.feed, ChangeFeed):
                self.check(member.feed)
        for task in self.tasks:
            assert not task.done() or task.cancelled() or task.exception() is None
            task.cancel()

    def check(self, log: ChangeFeed) -> None:
        """Check that a log has each change once, up to one that etcd has forgotten."""
        since = log.fields["since"]
        expected = [(key, text) for key, text, revision in self.journal if revision > since]
        found = [(each.key, None if each.is_deleted else str(each.value)) for each in log.pop_changes()]
        assert found == expected[: len(found)]
        assert len(found) == len(expected) or log.answer is not None


def test__state_whose_parts_are_sent_anew__has_nothing_of_the_first_ones() -> None:
    copy = LocalStateCopy("stock", unsafe=True)
    deleted, present = ({"key": key, "value": "1", "revision": 2} for key in ("apple", "fig"))
    copy.on_chunk({"revision": 3, "entries": [deleted], "is_whole": True, "has_more": True})
    copy.on_chunk({"revision": 9, "entries": [present], "is_whole": True, "has_more": False})
    assert list(copy.snapshot_entries()) == ["fig"]


def test__changes_that_begin_at_a_compaction__count_as_lost_because_etcd_may_drop_a_deletion_there() -> None:
    async def story() -> None:
        world = World(Random(0), 0.0)
        member = Member(0, ChangeFeed("stock", await world.store.put(PREFIX + "fig", "1")))
        await world.store.delete(PREFIX + "fig")
        await world.compact()
        world.daemon.subscribe_member(member, "shop", {**member.feed.fields, "id": 1})
        await asyncio.sleep(1)
        with pytest.raises(ChangesLostError):
            member.feed.unwrap()

    jumping_loop.run(story())


@settings(max_examples=examples(1000), deadline=None)
@given(
    seed=st.integers(0, 2**32),
    faults=st.sampled_from([0.0, 0.05, 0.3]),
    events=st.lists(
        st.sampled_from(["write", "write", "write", "join", "join", "hang", "leave", "compact"]), max_size=40
    ),
)
def test__any_faults__no_member_misses_a_change_or_gets_one_twice(seed: int, faults: float, events: list[str]) -> None:
    async def story() -> None:
        await World(Random(seed), faults).run(events)

    jumping_loop.run(story())
