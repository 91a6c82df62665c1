"""Everything that follows etcd, each with its real machine, on a store in memory that fails on demand."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from typing import Any
from unittest.mock import patch

from support.memory_store import MemoryStore

from quaestor_actors.adapters.etcd.store_thread import StoreRequestExecutor
from quaestor_actors.cluster.state_copy import LocalStateCopy
from quaestor_actors.core.hosts import cluster_keys, coordination
from quaestor_actors.core.peers import keys, session
from quaestor_actors.core.peers.session_state import PeersSession, SessionSettings
from quaestor_actors.core.registry import registrar, store_keys
from quaestor_actors.core.registry.registrar import AllAnnounced, RegistrarSettings
from quaestor_actors.core.store import Listing, StoreError, StoreUnavailableError, WatchBatch
from quaestor_actors.core.store_requests import ClockAdvanced, StoreRequest
from quaestor_actors.peers import states
from quaestor_actors.peers.own_etcd import STANDALONE_ETCD_SPEC
from quaestor_actors.peers.stores import ChosenEtcd

VALUES = ("{}", "[]")
"""Those that tests write. Followers write other keys, too."""


def now() -> float:
    return asyncio.get_running_loop().time()


class FaultyStore:
    """The way to a store. Tests change `data` directly."""

    address = "etcd"

    def __init__(self) -> None:
        self.data = MemoryStore(clock=now)
        self.errors: dict[str, StoreError] = {}
        """By the name of a method; "": all of them."""
        self.drops_changes = False
        self.lag_s = 0.0
        """The delay of each batch of changes."""
        self.list_s = 0.0
        """The delay of the answer to each read."""
        self.calls: Counter[str] = Counter()
        self.listed_keys = 0
        self._watches: set[asyncio.Queue[WatchBatch | StoreError]] = set()

    @property
    def watches(self) -> int:
        return len(self._watches)

    def cut(self, error: StoreError | None = None, *, only: str = "") -> None:
        """End all watches, and fail calls until `errors` is cleared."""
        self.errors[only] = error or StoreUnavailableError("no connection to etcd")
        for watch in self._watches:
            watch.put_nowait(self.errors[only])

    def _call(self, name: str) -> None:
        self.calls[name] += 1
        if error := self.errors.get(name) or self.errors.get(""):
            raise type(error)(str(error))

    def __getattr__(self, name: str) -> Any:
        async def call(*arguments: Any, **options: Any) -> Any:
            self._call(name)
            return await getattr(self.data, name)(*arguments, **options)

        return call

    async def range(self, prefix: str) -> Listing:
        self._call("range")
        listing = await self.data.range(prefix)
        self.listed_keys += len(listing.entries)
        await asyncio.sleep(self.list_s)
        return listing

    async def get(self, key: str) -> Listing:
        return await self.range(key + "\0")

    async def iter_pages(self, prefix: str, *, page_bytes: int) -> AsyncGenerator[Listing]:
        del page_bytes
        yield await self.range(prefix)

    async def watch(self, prefix: str, *, from_revision: int) -> AsyncGenerator[WatchBatch]:
        self._call("watch")
        found: asyncio.Queue[WatchBatch | StoreError] = asyncio.Queue()
        task = asyncio.create_task(self._read(self.data.watch(prefix, from_revision=from_revision), found))
        self._watches.add(found)
        try:
            while isinstance(each := await found.get(), WatchBatch):
                await asyncio.sleep(self.lag_s if each.events else 0.0)
                yield each
            raise each
        finally:
            task.cancel()
            self._watches.discard(found)

    async def _read(self, watch: AsyncGenerator[WatchBatch], found: asyncio.Queue[Any]) -> None:
        try:
            async with aclosing(watch) as batches:
                async for batch in batches:
                    if not (batch.events and self.drops_changes):
                        found.put_nowait(batch)
        except StoreError as error:
            found.put_nowait(error)


class Subject:
    """A follower of a store. Its keys are known by numbers."""

    prefix: str

    def __init__(self, store: FaultyStore) -> None:
        self.store = store
        self.tasks: list[asyncio.Task[None]] = []

    def spawn(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        self.tasks.append(asyncio.create_task(coroutine))
        return self.tasks[-1]

    def key(self, number: int) -> str:
        return f"{self.prefix}{number}"

    def known(self) -> dict[str, int]:
        """Return the revision of each key in its copy."""
        raise NotImplementedError

    def trouble(self) -> str:
        raise NotImplementedError

    def stop(self) -> None:
        for task in self.tasks:
            if not task.cancel() and not task.cancelled():
                task.result()


class Machine(Subject):
    """A pure machine with the performer of its requests."""

    state: Any
    decide: Callable[..., Any]
    rules: Any

    def __init__(self, store: FaultyStore, state: Any) -> None:
        super().__init__(store)
        self.state = state
        self.events: asyncio.Queue[Any] = asyncio.Queue()
        self.events.put_nowait(ClockAdvanced())
        self.spawn(self._run())

    def deadline(self) -> float | None:
        raise NotImplementedError

    def trouble(self) -> str:
        return "" if self.state.follower.outage is None else str(self.state.follower.outage.reason)

    async def _run(self) -> None:
        store: Any = self.store
        performer = StoreRequestExecutor([store], prefix=self.prefix, owner=None, on_event=self.events.put_nowait)
        deadline = None
        while True:
            try:
                async with asyncio.timeout_at(deadline):
                    event = await self.events.get()
            except TimeoutError:
                event = ClockAdvanced()
            self.state, effects = type(self).decide(self.state, event, now(), self.rules)
            for effect in effects:
                if isinstance(effect, StoreRequest):
                    performer.start_request(self, effect)
            deadline = self.deadline()


class Registry(Machine):
    prefix, decide, rules = store_keys.LOCATION_KEY_PREFIX, registrar.decide, RegistrarSettings()

    def __init__(self, store: FaultyStore) -> None:
        super().__init__(store, registrar.create_registrar(now=now()))
        self.events.put_nowait(AllAnnounced())

    def deadline(self) -> float | None:
        return registrar.compute_next_deadline(self.state, now(), self.rules)

    def key(self, number: int) -> str:
        return f"{self.prefix}/Worker/h/{number}/http"

    def known(self) -> dict[str, int]:
        return {key: each.mod_revision for key, each in self.state.stored.items()}


class Coordinator(Machine):
    prefix, decide = cluster_keys.build_cluster_prefix("demo"), coordination.decide
    rules = coordination.HostCoordinationSettings(cluster="demo", host="a1", hosts=("a1",))

    def __init__(self, store: FaultyStore) -> None:
        super().__init__(store, coordination.create_coordination_state(now=now()))

    def deadline(self) -> float | None:
        return coordination.find_next_deadline(self.state, now(), self.rules)

    def known(self) -> dict[str, int]:
        return {key: each.mod_revision for key, each in self.state.entries.items() if each.value in VALUES}


class Groups(Machine):
    prefix, decide, rules = keys.GROUP_KEYS_PREFIX, session.decide, SessionSettings(boot="b")

    def __init__(self, store: FaultyStore) -> None:
        super().__init__(store, session.create_session(now=now()))

    def deadline(self) -> float | None:
        return session.compute_next_deadline(self.state, self.rules)

    def key(self, number: int) -> str:
        return keys.build_member_key("shop", str(number))

    def known(self) -> dict[str, int]:
        members = (each for group in self.state.groups.values() for each in group.members.items())
        return {keys.build_member_key("shop", name): member.revision for name, member in members}


class Member:
    """A connection of the daemon, and the copy at its other end."""

    is_writable = True

    def __init__(self, number: int) -> None:
        self.connection_id = number
        self.copy = LocalStateCopy("stock", unsafe=True)

    async def wait_until_writable(self) -> None:
        pass

    def send_line(self, line: bytes) -> None:
        self.send(json.loads(line))

    def send(self, message: dict[str, Any]) -> None:
        self.copy.receive(message)


class SharedState(Subject):
    prefix = keys.build_shared_state_prefix("shop", "stock")

    def __init__(self, store: FaultyStore) -> None:
        super().__init__(store)
        with patch.object(states, "EtcdStore", lambda *_, **__: store):
            self._daemon = states.SharedStateServer(
                ChosenEtcd(STANDALONE_ETCD_SPEC, is_own=True), self, get_session=PeersSession, get_last_error=lambda: ""
            )
        self.members: list[Member] = []
        self.join()

    def join(self) -> None:
        member: Any = Member(len(self.members))
        self.members.append(member)
        self._daemon.subscribe_member(member, "shop", {**member.copy.fields, "id": 1})

    def known(self) -> dict[str, int]:
        first, *others = (each.copy.snapshot_entries() for each in self.members)
        assert all(each == first for each in others)
        return {self.prefix + key: revision for key, (_, revision) in first.items()}

    def trouble(self) -> str:
        return self.members[0].copy.end_reason or self.members[0].copy.stale_reason
