"""Our stores for tests, and an asyncio loop to run them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from types import MappingProxyType
from typing import Any, ParamSpec

import pytest
from support.memory_store import MemoryStore
from testbed.etcd import run_etcd

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.etcd.store import MAX_PAGE_KEYS, RESPONSE_TIMEOUT_S, EtcdStore
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import Store
from quaestor_actors.testing.store_contract import (
    EVENT_TIMEOUT_S,
    StoreHarness,
    collect_watch_events,
    open_watch,
    read_next_batch,
    retry_until_available,
)

__all__ = [
    "EVENT_TIMEOUT_S",
    "KINDS",
    "MakeWorld",
    "OurStore",
    "World",
    "collect_watch_events",
    "on_loop",
    "open_etcd",
    "open_watch",
    "read_next_batch",
    "retry_until_available",
    "run_kind",
]

NOBODY: Mapping[str, str] = MappingProxyType({})

Test = ParamSpec("Test")


def on_loop(test: Callable[Test, Coroutine[Any, Any, None]]) -> Callable[Test, None]:
    """Run a test on a loop in a thread, as in an actor. Other tasks of the loop must not fail."""

    @wraps(test)
    def run(*args: Test.args, **kwargs: Test.kwargs) -> None:
        crashes: list[BaseException] = []
        loop = LoopThread(name="test", on_crash=crashes.append)
        loop.start()
        try:
            loop.call(_until_told(test(*args, **kwargs))).result()
        finally:
            loop.stop()
        assert crashes == []

    return run


async def _until_told(test: Coroutine[Any, Any, None]) -> None:
    # A future that goes from a loop to a thread replaces a TimeoutError by one without its message.
    try:
        await asyncio.wait_for(test, 60)
    except TimeoutError as error:
        raise AssertionError("the test waited in vain, see above") from error


@asynccontextmanager
async def open_etcd(
    spec: StoreSpec, *, timeout_s: float = RESPONSE_TIMEOUT_S, environ: Mapping[str, str] = NOBODY
) -> AsyncIterator[EtcdStore]:
    """Open a store in etcd until the block ends. It must leave no call behind."""
    store = EtcdStore(spec, environ=environ, log=logging.getLogger("test"), response_timeout_s=timeout_s)
    try:
        yield store
    finally:
        await store.close()


@dataclass(frozen=True)
class World:
    """A kind of store for one test."""

    open: Callable[[], AbstractAsyncContextManager[Store]]
    compact: Callable[[Store, int], Awaitable[None]]
    """Forgets the history before a revision."""
    shares_data: bool
    """Whether two stores see the same keys."""


MakeWorld = Callable[[], World]

KINDS = {"memory": 0, "etcd": 1, "etcd of three": 3}
"""The kinds of stores, each with its number of etcd servers."""


@contextmanager
def run_kind(kind: str, folder: Path) -> Iterator[Callable[[], World]]:
    """Run the servers of a kind of store until the block ends. Yield a function that returns its worlds."""
    if KINDS[kind] == 0:
        yield lambda: World(_open_memory, _compact_memory, shares_data=False)
        return
    with run_etcd(folder, size=KINDS[kind]) as cluster:

        async def compact(_store: Store, revision: int) -> None:
            await asyncio.to_thread(cluster.ctl, "compact", str(revision))

        yield lambda: World(lambda: open_etcd(cluster.spec()), compact, shares_data=True)


class OurStore(StoreHarness):
    """Describes our stores to the contract. The test module needs a fixture `make_world`."""

    shares_data: bool
    many_keys = MAX_PAGE_KEYS + 50

    @pytest.fixture(autouse=True)
    def _take_world(self, make_world: MakeWorld) -> None:
        self.world = make_world()
        self.shares_data = self.world.shares_data

    def open_store(self) -> AbstractAsyncContextManager[Store]:
        return self.world.open()

    async def compact(self, store: Store, revision: int) -> None:
        await self.world.compact(store, revision)

    def run_case(self, case: Coroutine[Any, Any, None]) -> None:
        """Run a case as in an actor. Other tasks of the loop must not fail."""
        on_loop(lambda: case)()


@asynccontextmanager
async def _open_memory() -> AsyncIterator[Store]:
    store = MemoryStore()
    try:
        yield store
    finally:
        await store.close()


async def _compact_memory(store: Store, revision: int) -> None:
    assert isinstance(store, MemoryStore)
    store.compact(revision)
