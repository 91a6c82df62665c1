"""The contract tests that every implementation of `core.store.Store` must pass.

Each method that begins with `test` checks one promise. It takes no arguments and fails by an exception, so that pytest,
unittest and other runners can call it. docs/reference/testing.md has an example.
"""
# ruff: noqa: S101 - assertions are how the contract tells; `pytest.register_assert_rewrite` makes them talk.
# ruff: noqa: PLR2004 - the name of a case says what it shows, and its numbers are the expectation itself.

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, contextmanager
from functools import cached_property, wraps
from itertools import count, pairwise
from typing import Any, TypeVar
from unittest import SkipTest
from uuid import uuid4

from quaestor_actors.core.store import (
    MAX_OPERATIONS,
    NO_LEASE,
    CompactedError,
    Condition,
    Delete,
    Deleted,
    HasLease,
    HasRevision,
    KeyValue,
    LeaseNotFoundError,
    Operation,
    Put,
    Store,
    StoreDeniedError,
    StoreError,
    StoreUnavailableError,
    WatchBatch,
)

__all__ = ["KeysContract", "StoreContract", "StoreHarness", "WatchesContract"]

LONG_LEASE_TTL_S = 60.0
UNKNOWN_LEASE_ID = 123_456_789

EVENT_TIMEOUT_S = 20.0
"""How long a test case waits for an event that should come at once."""

RETRY_DELAY_S = 0.02

WatchStream = AsyncGenerator[WatchBatch]


class StoreHarness(ABC):
    """The base class of the store contract tests, with the settings and hooks that a subclass overrides.

    Each test case needs a new instance of the class, which pytest and unittest create anyway.
    """

    shares_data = True
    """Whether two stores from `open_store` share their keys. It is False for stores in memory."""

    shortest_ttl_s = 1.0
    """The duration of the shortest lease that the store grants.

    Some cases wait until such a lease ends.
    """

    many_keys = 5_050
    """A key count that exceeds the store's page size for listings, if it has one."""

    timeout_s = 60.0
    """The timeout of each test case, in seconds."""

    @abstractmethod
    def open_store(self) -> AbstractAsyncContextManager[Store]:
        """Return a context manager that opens a store, and closes it at the end."""

    async def compact(self, store: Store, revision: int) -> None:  # noqa: ARG002 - for overriding methods
        """Compact the store's history before a revision.

        Unless this is overridden, the cases about compaction are skipped.
        """
        raise SkipTest("this store's history cannot be compacted")

    def run_case(self, case: Coroutine[Any, Any, None]) -> None:
        """Run a test case on a new event loop. Override this for a store that needs another kind of loop."""
        asyncio.run(case)

    @cached_property
    def prefix(self) -> str:
        """The unique prefix of this test case's keys.

        The store may have other keys, but they must not change during the case.
        """
        return f"contract/{uuid4().hex}/"


StoreHarnessT = TypeVar("StoreHarnessT", bound=StoreHarness)


def as_test_case(method: Callable[[StoreHarnessT], Coroutine[Any, Any, None]]) -> Callable[[StoreHarnessT], None]:
    """Turn a coroutine method into a synchronous test method that any test runner can call."""

    @wraps(method)
    def run(self: StoreHarnessT) -> None:
        self.run_case(asyncio.wait_for(method(self), self.timeout_s))

    return run


@contextmanager
def expect_error(kind: type[BaseException]) -> Iterator[None]:
    """Assert that the block raises an error of this kind, and that a `StoreError` has a message."""
    caught: BaseException | None = None
    try:
        yield
    except kind as error:
        caught = error
    assert caught is not None, f"{kind.__name__} was not raised"
    assert str(caught) or not isinstance(caught, StoreError), f"{kind.__name__} does not say why, for people"


@asynccontextmanager
async def open_watch(store: Store, prefix: str, *, from_revision: int) -> AsyncIterator[tuple[WatchStream, int]]:
    """Open a watch for the block, retrying if needed, and yield it with its first revision."""
    watch: Any = None

    async def establish() -> WatchBatch:
        nonlocal watch
        watch = store.watch(prefix, from_revision=from_revision)
        return await read_next_batch(watch)

    first = await retry_until_available(establish)
    assert first.events == ()
    async with aclosing(watch):
        yield watch, first.revision


async def read_next_batch(watch: WatchStream, timeout_s: float = EVENT_TIMEOUT_S) -> WatchBatch:
    async with asyncio.timeout(timeout_s):
        return await anext(watch)


async def collect_watch_events(watch: WatchStream, number: int) -> list[KeyValue | Deleted]:
    """Read batches from a watch until they have at least `number` changes, and return those."""
    events: list[KeyValue | Deleted] = []
    while len(events) < number:
        events.extend((await read_next_batch(watch)).events)
    return events


async def retry_until_available(
    call: Callable[[], Coroutine[Any, Any, Any]], timeout_s: float = EVENT_TIMEOUT_S
) -> Any:
    """Repeat a call until the store is available, and return the answer."""
    async with asyncio.timeout(timeout_s):
        while True:
            try:
                return await call()
            except StoreUnavailableError:
                await asyncio.sleep(RETRY_DELAY_S)


class KeysContract(StoreHarness):
    """The contract tests for a store's keys and transactions. See `StoreContract`."""

    @as_test_case
    async def test__put__is_listed_with_its_revisions(self) -> None:
        async with self.open_store() as store:
            key = self.prefix + "a"
            created = await store.put(key, "1")
            changed = await store.put(key, "2")
            listing = await store.range(self.prefix)
            assert listing.entries == (KeyValue(key=key, value="2", create_revision=created, mod_revision=changed),)
            assert listing.revision == changed == created + 1

    @as_test_case
    async def test__put__anew_after_delete__is_created_anew(self) -> None:
        async with self.open_store() as store:
            key = self.prefix + "a"
            await store.put(key, "1")
            assert await store.delete(key)
            created = await store.put(key, "1")
            (entry,) = (await store.range(key)).entries
            assert (entry.create_revision, entry.mod_revision) == (created, created)

    @as_test_case
    async def test__delete__of_what_is_not_there__changes_nothing(self) -> None:
        async with self.open_store() as store:
            revision = await store.put(self.prefix + "a", "1")
            assert not await store.delete(self.prefix + "b")
            assert await store.delete(self.prefix + "a")
            assert (await store.range(self.prefix)).revision == revision + 1

    @as_test_case
    async def test__range__is_sorted_and_of_the_prefix_alone(self) -> None:
        async with self.open_store() as store:
            names = ["b", "a", "a/b", "a b", "ä", "z", "\U0001f41d", "\uffee"]
            for name in names:
                await store.put(f"{self.prefix}in/{name}", name)
            for name in ("i", "in", "in0", "io"):
                await store.put(self.prefix + name, "outside")
            listing = await store.range(self.prefix + "in/")
            assert [entry.value for entry in listing.entries] == sorted(names)

    @as_test_case
    async def test__range__of_nothing__is_empty_at_the_present_revision(self) -> None:
        async with self.open_store() as store:
            revision = await store.put(self.prefix + "a", "1")
            listing = await store.range(self.prefix + "none/")
            assert (listing.revision, listing.entries) == (revision, ())

    @as_test_case
    async def test__range__of_everything__has_all_prefixes(self) -> None:
        async with self.open_store() as store:
            await store.put(self.prefix + "a", "1")
            assert self.prefix + "a" in [entry.key for entry in (await store.range("")).entries]

    @as_test_case
    async def test__text__comes_back_as_it_was(self) -> None:
        async with self.open_store() as store:
            key, value = f"{self.prefix}Gerät/☃/\U0001f41d", "line 1\nline 2\t\0ü"
            await store.put(key, value)
            (entry,) = (await store.range(key)).entries
            assert (entry.key, entry.value) == (key, value)
            await store.put(key, "")
            assert (await store.range(key)).entries[0].value == ""

    @as_test_case
    async def test__range__of_more_than_a_page__is_complete_and_of_one_revision(self) -> None:
        async with self.open_store() as store:
            keys = [f"{self.prefix}{number:05}" for number in range(self.many_keys)]
            for start in range(0, len(keys), MAX_OPERATIONS):
                await store.transact([Put(key=key, value="") for key in keys[start : start + MAX_OPERATIONS]])
            listing = await store.range(self.prefix)
            assert [entry.key for entry in listing.entries] == keys
            assert max(entry.mod_revision for entry in listing.entries) == listing.revision

    @as_test_case
    async def test__range__while_others_write__is_of_one_revision(self) -> None:
        async with self.open_store() as store:
            keys = [f"{self.prefix}{number:05}" for number in range(self.many_keys)]
            for start in range(0, len(keys), MAX_OPERATIONS):
                await store.transact([Put(key=key, value="0") for key in keys[start : start + MAX_OPERATIONS]])

            async def write(number: int) -> None:
                await store.transact([Put(key=key, value=str(number)) for key in (keys[0], keys[-1])])

            async def keep_writing() -> None:
                for number in count(2):
                    await write(number)
                    await asyncio.sleep(0)

            await write(1)
            writing = asyncio.create_task(keep_writing())
            for _ in range(5):
                listing = await store.range(self.prefix)
                first, last = listing.entries[0], listing.entries[-1]
                assert (first.value, first.mod_revision) == (last.value, last.mod_revision)
                assert first.mod_revision <= listing.revision
            writing.cancel()
            await asyncio.wait([writing])

    @as_test_case
    async def test__transaction__has_one_revision_and_one_batch(self) -> None:
        async with self.open_store() as store:
            a, b, c = (self.prefix + name for name in "abc")
            start = await store.put(a, "old")
            async with open_watch(store, self.prefix, from_revision=start + 1) as (watch, _):
                operations: list[Operation] = [
                    Put(key=c, value="3"),
                    Delete(key=a),
                    Put(key=b, value="2"),
                    Delete(key=self.prefix),
                ]
                outcome = await store.transact(operations)
                batch = await read_next_batch(watch)
            revision = start + 1
            assert (outcome.succeeded, outcome.revision, batch.revision) == (True, revision, revision)
            assert batch.events == (
                KeyValue(key=c, value="3", create_revision=revision, mod_revision=revision),
                Deleted(key=a, mod_revision=revision),
                KeyValue(key=b, value="2", create_revision=revision, mod_revision=revision),
            )

    @as_test_case
    async def test__transaction__without_effect__has_no_revision(self) -> None:
        async with self.open_store() as store:
            revision = await store.put(self.prefix + "a", "1")
            outcome = await store.transact([Delete(key=self.prefix + "b")])
            assert (outcome.succeeded, outcome.revision) == (True, revision)
            outcome = await store.transact([])
            assert (outcome.succeeded, outcome.revision) == (True, revision)

    @as_test_case
    async def test__conditions__decide_alone_and_together(self) -> None:
        async with self.open_store() as store:
            key, absent, leased = (self.prefix + name for name in ("key", "absent", "leased"))
            lease = (await store.grant(LONG_LEASE_TTL_S)).lease
            await store.put(leased, "1", lease=lease)
            revision = await store.put(key, "1")
            true: list[Condition] = [
                HasRevision(key=key, mod_revision=revision),
                HasRevision(key=absent, mod_revision=0),
                HasLease(key=leased, lease=lease),
                HasLease(key=key, lease=NO_LEASE),
            ]
            false: list[Condition] = [
                HasRevision(key=key, mod_revision=revision - 1),
                HasRevision(key=key, mod_revision=0),
                HasRevision(key=absent, mod_revision=revision),
                HasLease(key=leased, lease=NO_LEASE),
                HasLease(key=leased, lease=lease + 1),
                HasLease(key=key, lease=lease),
                HasLease(key=absent, lease=NO_LEASE),
                HasLease(key=absent, lease=lease),
            ]
            for condition in true:
                assert (await store.transact([], conditions=[condition])).succeeded, condition
            assert (await store.transact([], conditions=true)).succeeded
            for condition in false:
                outcome = await store.transact([Put(key=key, value="2")], conditions=[*true, condition])
                assert (outcome.succeeded, outcome.revision) == (False, revision), condition
            assert (await store.range(key)).entries[0].value == "1"
            await store.revoke(lease)

    @as_test_case
    async def test__transactions__at_the_same_time__exactly_one_wins(self) -> None:
        async with self.open_store() as one, self.open_store() as other:
            stores = [one, other] if self.shares_data else [one, one]
            key = self.prefix + "key"

            async def claim(number: int) -> int | None:
                put = Put(key=key, value=str(number))
                condition = HasRevision(key=key, mod_revision=0)
                return number if (await stores[number % 2].transact([put], conditions=[condition])).succeeded else None

            winners = [winner for winner in await asyncio.gather(*map(claim, range(20))) if winner is not None]
            assert [entry.value for entry in (await one.range(key)).entries] == [str(winner) for winner in winners]
            assert len(winners) == 1

    @as_test_case
    async def test__transaction__that_is_too_large_or_contradicts_itself__is_denied(self) -> None:
        async with self.open_store() as store:
            puts = [Put(key=f"{self.prefix}{number}", value="") for number in range(MAX_OPERATIONS + 1)]
            assert (await store.transact(puts[:-1])).succeeded
            with expect_error(StoreDeniedError):
                await store.transact(puts)
            for second in (Put(key=puts[0].key, value="2"), Delete(key=puts[0].key)):
                with expect_error(StoreDeniedError):
                    await store.transact([puts[0], second])


class WatchesContract(StoreHarness):
    """The contract tests for a store's watches and leases. See `StoreContract`."""

    @as_test_case
    async def test__watch__yields_the_past_and_then_the_present_in_order(self) -> None:
        async with self.open_store() as store:
            keys = [f"{self.prefix}{number}" for number in range(10)]
            start = await store.put(keys[0], "")
            for key in keys[1:5]:
                await store.put(key, "")
            await store.put("elsewhere/" + self.prefix, "")
            async with open_watch(store, self.prefix, from_revision=start + 1) as (watch, revision):
                assert revision == start + 5
                for key in keys[5:]:
                    await store.put(key, "")
                await store.delete(keys[0])
                events = await collect_watch_events(watch, 10)
            assert [event.key for event in events] == [*keys[1:], keys[0]]
            assert isinstance(events[-1], Deleted)
            revisions = [event.mod_revision for event in events]
            assert all(before < after for before, after in pairwise(revisions))

    @as_test_case
    async def test__watch__of_a_long_past__has_batches_that_can_be_resumed_from(self) -> None:
        """Check that a watch over a long history can be resumed after any batch, without gaps or repeats.

        For that, a batch's revision must be the revision of its last change. etcd sends a long history in batches of a
        thousand revisions.
        """
        number = 2_500
        async with self.open_store() as store:
            start = await store.put(self.prefix, "")
            for first in range(0, number, 100):
                await asyncio.gather(*(store.put(f"{self.prefix}{first + each}", "") for each in range(100)))
            seen: list[str] = []
            revision = start
            while len(seen) < number:
                async with open_watch(store, self.prefix, from_revision=revision + 1) as (watch, _):
                    batch = await read_next_batch(watch)
                assert batch.revision == batch.events[-1].mod_revision
                seen.extend(event.key for event in batch.events)
                revision = batch.revision
            assert len(set(seen)) == number == len(seen)

    @as_test_case
    async def test__watch__from_the_future__is_silent_until_then(self) -> None:
        async with self.open_store() as store:
            start = await store.put(self.prefix + "a", "")
            async with open_watch(store, self.prefix, from_revision=start + 3) as (watch, revision):
                assert revision == start
                for name in "bcd":
                    await store.put(self.prefix + name, "")
                assert (await read_next_batch(watch)).revision == start + 3

    @as_test_case
    async def test__watches__are_independent(self) -> None:
        async with self.open_store() as store:
            start = await store.put(self.prefix, "")
            async with open_watch(store, self.prefix + "a", from_revision=start) as (slow, _):
                async with open_watch(store, self.prefix + "a", from_revision=start) as (closed, _):
                    await store.put(self.prefix + "a", "1")
                    await read_next_batch(closed)
                await store.put(self.prefix + "a", "2")
                events = await collect_watch_events(slow, 2)
            assert [event.value for event in events if isinstance(event, KeyValue)] == ["1", "2"]

    @as_test_case
    async def test__watch__of_a_cancelled_task__ends_with_it(self) -> None:
        async with self.open_store() as store:
            revision = (await store.range(self.prefix)).revision
            async with open_watch(store, self.prefix, from_revision=revision + 1) as (watch, _):
                waiting = asyncio.create_task(read_next_batch(watch))
                await asyncio.wait([waiting], timeout=0.01)
                waiting.cancel()
                with expect_error(asyncio.CancelledError):
                    await waiting
                with expect_error(StopAsyncIteration):
                    await anext(watch)

    @as_test_case
    async def test__watch__of_what_is_compacted__says_so(self) -> None:
        async with self.open_store() as store:
            start = await store.put(self.prefix, "1")
            for value in "234":
                last = await store.put(self.prefix, value)
            await self.compact(store, last)
            with expect_error(CompactedError):
                await self._watch_once(store, start)
            async with open_watch(store, self.prefix, from_revision=last + 1) as (watch, _):
                await store.put(self.prefix, "5")
                assert (await read_next_batch(watch)).revision == last + 1
            assert (await store.range(self.prefix)).entries[0].value == "5"

    @as_test_case
    async def test__lease__that_is_revoked__takes_its_keys_at_one_revision(self) -> None:
        async with self.open_store() as store:
            lease = (await store.grant(LONG_LEASE_TTL_S)).lease
            keys = [f"{self.prefix}{number}" for number in range(3)]
            for key in keys:
                await store.put(key, "", lease=lease)
            kept = self.prefix + "kept"
            await store.put(kept, "", lease=lease)
            revision = await store.put(kept, "no lease any more")
            async with open_watch(store, self.prefix, from_revision=revision + 1) as (watch, _):
                await store.revoke(lease)
                batch = await read_next_batch(watch)
            assert {event.key for event in batch.events} == set(keys)
            assert {(type(event), event.mod_revision) for event in batch.events} == {(Deleted, revision + 1)}
            assert [entry.key for entry in (await store.range(self.prefix)).entries] == [kept]

    @as_test_case
    async def test__lease__that_ends__is_seen_by_a_watch(self) -> None:
        async with self.open_store() as store:
            lease = await store.grant(self.shortest_ttl_s)
            revision = await store.put(self.prefix, "", lease=lease.lease)
            assert (await store.range(self.prefix)).entries[0].lease == lease.lease
            async with open_watch(store, self.prefix, from_revision=revision + 1) as (watch, _):
                batch = await read_next_batch(watch)
            assert batch.events == (Deleted(key=self.prefix, mod_revision=revision + 1),)
            with expect_error(LeaseNotFoundError):
                await store.keep_alive(lease.lease)

    @as_test_case
    async def test__lease__that_is_kept_alive__lasts(self) -> None:
        async with self.open_store() as store:
            kept, other = await store.grant(self.shortest_ttl_s), await store.grant(self.shortest_ttl_s)
            await store.put(self.prefix + "kept", "", lease=kept.lease)
            revision = await store.put(self.prefix + "other", "", lease=other.lease)
            async with open_watch(store, self.prefix + "other", from_revision=revision + 1) as (watch, _):
                ended = asyncio.create_task(read_next_batch(watch))
                while not ended.done():
                    assert await store.keep_alive(kept.lease) == kept.ttl_s
                    await asyncio.wait([ended], timeout=self.shortest_ttl_s / 10)
            assert [entry.key for entry in (await store.range(self.prefix)).entries] == [self.prefix + "kept"]
            await store.revoke(kept.lease)

    @as_test_case
    async def test__lease__says_how_long_it_lasts(self) -> None:
        async with self.open_store() as store:
            granted = await store.grant(LONG_LEASE_TTL_S)
            assert granted.ttl_s >= LONG_LEASE_TTL_S
            state = await store.lease_state(granted.lease)
            assert (state.lease, state.ttl_s) == (granted.lease, granted.ttl_s)
            assert LONG_LEASE_TTL_S - EVENT_TIMEOUT_S < state.remaining_s <= state.ttl_s
            fraction = await store.grant(0.3)
            assert fraction.ttl_s >= 0.3
            assert fraction.lease not in {NO_LEASE, granted.lease}

    @as_test_case
    async def test__lease__that_is_no_more__fails_whatever_needs_it(self) -> None:
        async with self.open_store() as store:
            revoked = (await store.grant(LONG_LEASE_TTL_S)).lease
            await store.revoke(revoked)
            revision = (await store.range(self.prefix)).revision
            for lease in (revoked, UNKNOWN_LEASE_ID):
                leased = Put(key=self.prefix + "a", value="", lease=lease)
                for call in (
                    store.put(leased.key, "", lease=lease),
                    store.transact([Put(key=self.prefix + "b", value=""), leased]),
                    store.keep_alive(lease),
                    store.lease_state(lease),
                    store.revoke(lease),
                ):
                    with expect_error(LeaseNotFoundError):
                        await call
                unmet = HasRevision(key=self.prefix, mod_revision=1)
                assert not (await store.transact([leased], conditions=[unmet])).succeeded
            listing = await store.range(self.prefix)
            assert (listing.revision, listing.entries) == (revision, ())

    @as_test_case
    async def test__close__ends_watches_and_everything(self) -> None:
        async with self.open_store() as store:
            assert store.address
            revision = (await store.range(self.prefix)).revision
            async with open_watch(store, self.prefix, from_revision=revision + 1) as (watch, _):
                waiting = asyncio.create_task(read_next_batch(watch))
                await asyncio.wait([waiting], timeout=0.01)
                await store.close()
                with expect_error(StoreUnavailableError):
                    await waiting
            with expect_error(StoreUnavailableError):
                await store.put(self.prefix, "")
            await store.close()

    async def _watch_once(self, store: Store, revision: int) -> None:
        """A store may report compaction before or after it confirms the watch, so wait for the first changes."""
        async with open_watch(store, self.prefix, from_revision=revision) as (watch, _):
            await read_next_batch(watch)


class StoreContract(KeysContract, WatchesContract):
    """All contract tests for a store's keys, transactions, watches and leases.

    Derive a class that opens your store:

        class TestMyStore(StoreContract):
            @asynccontextmanager
            async def open_store(self):
                store = MyStore()
                yield store
                await store.close()

    If your store can forget its past, override `compact`, too. `StoreHarness` has further settings. The cases take some
    seconds, because a lease of `shortest_ttl_s` has to end several times. `KeysContract` and `WatchesContract` have
    half of the cases each.
    """
