"""Writes of shared states, while requests and answers are lost or late, leases end, and daemons are replaced."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any, TypeVar
from unittest.mock import Mock, patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support import jumping_loop
from support.memory_store import MemoryStore
from support.profiles import examples

from quaestor_actors.core.follower import Follower, GrantedLease
from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.peer import PeerRecord
from quaestor_actors.core.peers.session_state import LocalMember, PeersSession
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.store import (
    Condition,
    Listing,
    Operation,
    Outcome,
    Put,
    StoreError,
    StoreFullError,
    StoreUnavailableError,
)
from quaestor_actors.peers import states
from quaestor_actors.peers.own_etcd import STANDALONE_ETCD_SPEC
from quaestor_actors.peers.stores import ChosenEtcd

Answer = TypeVar("Answer")
KEYS = ("apple", "pear")
PREFIX = keys.build_shared_state_prefix("shop", "stock")
LOCAL = LocalMember(
    group="shop",
    peer=PeerRecord(identifier="a", process=ProcessId(pid=1, start_ticks=1)),
    value="",
    heard_at=0.0,
)
CONNECTION = Mock(number=1)
LATE_S = (0.0, 0.3, 1.5, 4.0, 30.0)
"""How late a request that was not answered may take effect."""


@dataclass
class Write:
    """A write that a member has asked for."""

    number: int
    began_at: float
    ended_at: float = 0.0
    outcome: dict[str, Any] | None = None
    """None: the daemon has ended before, or the member has not waited for it."""

    @property
    def is_unknown(self) -> bool:
        return self.outcome is None or "may have been written" in self.outcome.get("reason", "")


@dataclass
class World:
    """An etcd, and a host with a daemon."""

    random: Random
    faults: float
    """The part of all requests that are not answered."""
    store: MemoryStore = field(default_factory=lambda: MemoryStore(clock=lambda: 0.0))
    session: PeersSession = field(default_factory=PeersSession)
    writes: list[Write] = field(default_factory=list)
    effects: dict[int, list[int]] = field(default_factory=dict)
    """The revisions at which each write has taken effect."""
    late: set[asyncio.Task[None]] = field(default_factory=set)
    running: set[asyncio.Task[None]] = field(default_factory=set)
    """The tasks of the present daemon."""
    token: int = 0
    is_full: bool = False
    late_requests: list[Callable[[], Awaitable[Outcome]]] = field(default_factory=list)
    holds_next: bool = False
    """Whether the next transaction that etcd would take joins `late_requests`, unanswered. Then etcd is full."""
    daemon: states.SharedStateServer = field(init=False)

    # The store as the daemon reaches it

    address = "etcd"

    async def get(self, key: str) -> Listing:
        return await self._carried(lambda: self.store.range(key))

    async def transact(self, operations: tuple[Operation, ...], *, conditions: tuple[Condition, ...] = ()) -> Outcome:
        async def take_effect() -> Outcome:
            if self.is_full and any(isinstance(each, Put) for each in operations):
                raise StoreFullError("etcd is full")
            if self.holds_next:
                self.holds_next, self.is_full = False, True
                self.late_requests.append(take_effect)
                raise StoreUnavailableError("no answer")
            outcome = await self.store.transact(operations, conditions=conditions)
            for each in operations:
                if outcome.succeeded and isinstance(each, Put) and each.key.startswith(PREFIX):
                    self.effects.setdefault(int(each.value), []).append(outcome.revision)
            return outcome

        outcome = await self._carried(take_effect)
        if self.random.random() < self.faults / 10:
            # etcd may say so after it has made the change.
            raise StoreFullError("etcd is full")
        return outcome

    async def _carried(self, do: Callable[[], Awaitable[Answer]]) -> Answer:
        """Carry a request to etcd, and its answer back, or lose one of them, or have the request arrive late."""
        await asyncio.sleep(self.random.uniform(0, 0.01))
        if self.random.random() > self.faults:
            return await do()
        delay_s = self.random.choice(LATE_S)

        async def arrive() -> None:
            await asyncio.sleep(delay_s)
            with suppress(StoreError):
                await do()

        if self.random.random() < 0.8:
            task = asyncio.create_task(arrive())
            self.late.add(task)
        await asyncio.sleep(self.random.choice([0.01, 1.0]))
        raise StoreUnavailableError("no answer")

    # The host

    async def begin(self) -> None:
        """Start a daemon with a lease of its own, and a member that leads."""
        lease = (await self.store.grant(1e9)).lease
        candidate = keys.build_candidate_key("shop", lease, "a")
        self.token = await self.store.put(candidate, "a", lease=lease)
        self.session = PeersSession(follower=Follower(lease=GrantedLease(number=lease, expires_at=1e9)))

    def start_daemon(self) -> None:
        with patch.object(states, "EtcdStore", lambda *_, **__: self):
            self.daemon = states.SharedStateServer(
                ChosenEtcd(STANDALONE_ETCD_SPEC, is_own=self.random.random() < 0.5),
                loop=None,  # type: ignore[arg-type]
                get_session=lambda: self.session,
                get_last_error=lambda: "",
            )

    async def replace_daemon(self) -> None:
        """Kill the daemon. Its successor goes on with the lease, and first shuts it out."""
        for task in self.running:
            task.cancel()
        self.running.clear()
        await asyncio.sleep(self.random.choice([0.0, 0.5]))
        assert self.session.lease is not None
        lease = self.session.lease.number
        with suppress(StoreError):
            revision = await self.store.put(keys.build_daemon_key(lease), "", lease=lease)
            self.session = PeersSession(follower=self.session.follower, takeover_revision=revision)
        self.start_daemon()

    async def lose_lease(self) -> None:
        """End the lease. The daemon notices some time later, and gets another one."""
        assert self.session.lease is not None
        with suppress(StoreError):
            await self.store.revoke(self.session.lease.number)
        await asyncio.sleep(self.random.choice([0.0, 0.5, 2.0]))
        self.session = PeersSession()
        await asyncio.sleep(self.random.choice([0.0, 0.1]))
        await self.begin()

    async def write(self) -> None:
        """Write a number that nobody else writes, on any condition."""
        loop, key = asyncio.get_running_loop(), self.random.choice(KEYS)
        write = Write(len(self.writes), loop.time())
        self.writes.append(write)
        found = (await self.store.range(PREFIX + key)).entries
        revisions = {key: found[0].mod_revision if found else 0} if self.random.random() < 0.5 else {}
        values: dict[str, str | None] = {key: str(write.number)}
        if self.random.random() < 0.3:
            values[KEYS[key == KEYS[0]]] = None
        token = self.token if self.random.random() < 0.3 else None
        fields = {"id": write.number, "state": "stock", "values": values, "revisions": revisions}
        answer = loop.create_task(self.daemon.write(CONNECTION, LOCAL, fields | {"token": token, "unsafe": True}))
        self.running.add(answer)
        answer.add_done_callback(self.running.discard)
        try:
            async with asyncio.timeout(self.random.choice([0.005, 0.3, 10.0, 10.0])):
                write.outcome = await asyncio.shield(answer)
        except TimeoutError:
            # The member waits no longer.
            self.daemon.cancel(CONNECTION, write.number)
        except StoreError as error:
            # The daemon says this to the member.
            write.outcome = {"kind": "etcd", "reason": str(error)}
        finally:
            write.ended_at = loop.time()

    async def set(self, value: str | None, **revisions: int) -> dict[str, Any]:
        """Write the first key, or delete it, and return the outcome."""
        fields = {"id": 0, "state": "stock", "values": {KEYS[0]: value}, "revisions": revisions}
        return await self.daemon.write(CONNECTION, LOCAL, fields | {"token": None, "unsafe": True})

    async def list_values(self) -> list[str]:
        return [each.value for each in (await self.store.range(PREFIX)).entries]

    async def write_often(self) -> None:
        """Write as a member does that waits for each outcome."""
        for _ in range(6):
            await self.write()
            await asyncio.sleep(self.random.choice([0.0, 0.2]))

    def start_members(self) -> None:
        self.running |= {asyncio.create_task(self.write_often()) for _ in range(3)}

    async def run(self, events: list[str]) -> None:
        await self.begin()
        self.start_daemon()
        for event in events:
            self.start_members()
            await asyncio.sleep(self.random.choice([0.01, 0.5, 5.0]))
            await getattr(self, event)()
        self.start_members()
        while self.running:
            await asyncio.wait(self.running)
            self.running = {each for each in self.running if not each.done()}
        if self.late:
            await asyncio.wait(self.late)

    def check(self) -> None:
        """Check what must be true when all requests have arrived."""
        for write in self.writes:
            effects = self.effects.get(write.number, [])
            if write.is_unknown:
                assert len(effects) <= 1, f"{write} has taken effect {len(effects)} times"
            elif "kind" in (write.outcome or {}):
                assert not effects, f"{write} has taken effect"
            else:
                assert write.outcome == {"revision": effects[0]}
                assert len(effects) == 1, f"{write} has taken effect {len(effects)} times"
        for unknown in (each for each in self.writes if each.is_unknown and each.number in self.effects):
            for later in self.writes:
                if later.began_at > unknown.ended_at and "revision" in (later.outcome or {}):
                    assert self.effects[unknown.number] < self.effects[later.number], f"{unknown} has undone {later}"


@settings(max_examples=examples(1000), deadline=None)
@given(
    seed=st.integers(0, 2**32),
    faults=st.sampled_from([0.0, 0.1, 0.5, 0.9]),
    events=st.lists(st.sampled_from(["replace_daemon", "lose_lease"]), max_size=4),
)
def test__any_faults__each_write_takes_effect_as_its_answer_says(seed: int, faults: float, events: list[str]) -> None:
    world = World(Random(seed), faults)
    jumping_loop.run(world.run(events))
    world.check()


async def begin_with_value() -> tuple[World, int]:
    """Return a world without faults in which the first key is 1, and the revision of that. All are alike."""
    world = World(Random(0), 0.0)
    await world.begin()
    world.start_daemon()
    with patch("os.urandom", bytes):
        return world, (await world.set("1"))["revision"]


@pytest.mark.parametrize("is_conditional", [False, True])
def test__etcd_returns_with_an_older_copy__writes_succeed(*, is_conditional: bool) -> None:
    async def run() -> None:
        world, revision = await begin_with_value()
        await world.set("2")
        world.store = (await begin_with_value())[0].store
        assert "revision" in await world.set("3", **({KEYS[0]: revision} if is_conditional else {}))
        assert await world.list_values() == ["3"]

    jumping_loop.run(run())


def test__unanswered_write_finds_an_older_slot__is_not_confirmed() -> None:
    async def run() -> None:
        world, _ = await begin_with_value()
        await world.set("2")
        world.store, world.holds_next = (await begin_with_value())[0].store, True
        assert "may have been written" in (await world.set("3"))["reason"]

    jumping_loop.run(run())


def test__full_etcd__deletes_and_no_late_request_undoes_a_later_write() -> None:
    async def run() -> None:
        world, revision = await begin_with_value()
        world.holds_next = True
        assert "may have been written" in (await world.set("2"))["reason"]
        assert (await world.set("3"))["reason"] == "etcd is full; nothing was written"
        assert (await world.set(None, apple=revision - 1))["kind"] == "changed"
        world.holds_next = True
        assert "may have been written" in (await world.set(None))["reason"]
        assert "revision" in await world.set(None)
        assert await world.list_values() == []
        world.is_full = False
        await world.set("4")
        assert [(await arrive()).succeeded for arrive in world.late_requests] == [False, False]

    jumping_loop.run(run())
