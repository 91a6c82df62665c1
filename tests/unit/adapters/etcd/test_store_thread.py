"""Requests of state machines, with the store in memory and with an etcd that does not run."""

from __future__ import annotations

import logging
import queue
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

from support.memory_store import MemoryStore
from testbed.ports import free_port

from quaestor_actors.adapters.etcd.store import EtcdStore
from quaestor_actors.adapters.etcd.store_thread import StoreThread
from quaestor_actors.core.registry.registrar import Event
from quaestor_actors.core.registry.store_keys import (
    LABELS_KEY_PREFIX,
    OWNER_KEY_PREFIX,
    LeaseOwner,
    decode_owner,
    parse_owner_key,
)
from quaestor_actors.core.spec import StoreSpec
from quaestor_actors.core.store import Deleted, HasRevision, KeyValue, Listing, Put, Store, StoreDeniedError
from quaestor_actors.core.store_requests import (
    ChangeStore,
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    KeyWriteFailed,
    KeyWriteSucceeded,
    LeaseConfirmed,
    LeaseGone,
    LeaseRequestFailed,
    ListAllKeys,
    ListOrWatchFailed,
    RevokeLease,
    TransactionFailed,
    TransactionFinished,
    WatchKeys,
    WriteKeys,
)

WAIT_S = 10.0
OWNER = LeaseOwner(cluster="hello", host="a1", pid=17)

E = TypeVar("E", bound=Event | TransactionFinished | TransactionFailed)


class Story:
    """A store thread and its events."""

    def __init__(self, *stores: Store, owner: LeaseOwner | None = OWNER) -> None:
        self.events: queue.Queue[Event | TransactionFinished | TransactionFailed | BaseException] = queue.Queue()
        put = self.events.put
        self.thread = StoreThread(stores, prefix="services/", owner=owner, on_event=put, on_crash=put)

    def next_event(self, kind: type[E]) -> E:
        """Return the next event, which must be of this kind."""
        event = self.events.get(timeout=WAIT_S)
        assert isinstance(event, kind), event
        return event

    def grant(self) -> int:
        self.thread.perform(GrantLease(ttl_s=10))
        return self.next_event(LeaseConfirmed).lease

    def list(self, number: int = 1) -> dict[str, KeyValue]:
        self.thread.perform(ListAllKeys(number=number))
        return {entry.key: entry for entry in self.next_event(KeysListed).listing.entries}

    def write(self, lease: int, *keys: str) -> KeyWriteSucceeded:
        self.thread.perform(WriteKeys(lease=lease, puts=tuple((key, "Worker") for key in keys), removals=()))
        return self.next_event(KeyWriteSucceeded)


@contextmanager
def running(*stores: Store, owner: LeaseOwner | None = OWNER) -> Iterator[Story]:
    story = Story(*stores, owner=owner)
    story.thread.start()
    try:
        yield story
    finally:
        story.thread.stop()


def dead_etcd() -> EtcdStore:
    spec = StoreSpec(endpoints=(("127.0.0.1", free_port()),))
    return EtcdStore(spec, environ={}, log=logging.getLogger("test"))


def test__lease__is_granted_with_its_owners_record__kept_alive__and_revoked() -> None:
    store = MemoryStore()
    with running(store) as story:
        lease = story.grant()
        record = story.thread._loop.call(store.range(OWNER_KEY_PREFIX)).result().entries[0]
        assert (parse_owner_key(record.key), decode_owner(record.value)) == (lease, OWNER)
        assert record.lease == lease
        story.thread.perform(KeepLeaseAlive(lease=lease))
        assert story.next_event(LeaseConfirmed).lease == lease
        story.thread.perform(RevokeLease(lease=lease))
        story.thread.perform(KeepLeaseAlive(lease=lease))
        assert story.next_event(LeaseGone).lease == lease


def test__labels__are_written_and_followed__and_a_user_who_may_not_still_registers() -> None:
    async def deny(*_: object, **__: object) -> None:
        raise StoreDeniedError("permission denied")

    listings: queue.Queue[Listing] = queue.Queue()
    with running(store := MemoryStore()) as story:
        write = WriteKeys(lease=story.grant(), puts=(("services/a", "Worker"),), removals=(), labels="{}")
        story.thread.spawn(lambda: story.thread.report_listings(LABELS_KEY_PREFIX, listings.put))
        assert listings.get(timeout=WAIT_S).entries == ()
        story.thread.perform(write)
        story.next_event(KeyWriteSucceeded)
        while not (entries := listings.get(timeout=WAIT_S).entries):
            pass
        assert [(each.value, each.lease) for each in entries] == [("{}", write.lease)]

        vars(store)["put"] = deny
        story.thread.perform(write)
        assert story.next_event(KeyWriteSucceeded).put_keys == ("services/a",)


def test__written_keys__are_listed() -> None:
    with running(MemoryStore()) as story:
        lease = story.grant()
        done = story.write(lease, "services/a", "services/b")
        assert done == KeyWriteSucceeded(
            lease=lease, put_keys=("services/a", "services/b"), revision=done.revision, removed_keys=()
        )
        found = story.list()
        assert {key: (each.value, each.lease, each.mod_revision) for key, each in found.items()} == {
            "services/a": ("Worker", lease, done.revision),
            "services/b": ("Worker", lease, done.revision),
        }


def test__removal__spares_keys_under_another_lease() -> None:
    store = MemoryStore()
    with running(store) as story:
        lease, other = story.grant(), story.grant()
        story.write(lease, "services/a", "services/b", "services/c")
        story.write(other, "services/b")
        removals = tuple((key, lease) for key in ("services/a", "services/b", "services/c", "services/gone"))
        story.thread.perform(WriteKeys(lease=lease, puts=(), removals=removals))
        assert story.next_event(KeyWriteSucceeded).removed_keys == tuple(key for key, _ in removals)
        assert set(story.list()) == {"services/b"}


def test__write_under_an_ended_lease__reports_the_lease() -> None:
    with running(MemoryStore()) as story:
        story.thread.perform(WriteKeys(lease=4711, puts=(("services/a", "x"),), removals=()))
        failed = story.next_event(KeyWriteFailed)
        assert (failed.keys, failed.expired_lease) == (("services/a",), 4711)


def test__change__is_made_if_its_conditions_hold() -> None:
    with running(MemoryStore(), owner=None) as story:
        lease = story.grant()
        change = ChangeStore(
            number=1,
            operations=(Put(key="services/a", value="x", lease=lease),),
            conditions=(HasRevision(key="services/a", mod_revision=0),),
        )
        story.thread.perform(change)
        made = story.next_event(TransactionFinished)
        assert (made.number, made.has_succeeded) == (1, True)
        assert story.list()["services/a"].mod_revision == made.revision
        story.thread.perform(change)
        assert not story.next_event(TransactionFinished).has_succeeded


def test__change_with_a_put_under_an_ended_lease__fails() -> None:
    with running(MemoryStore(), owner=None) as story:
        story.thread.perform(
            ChangeStore(number=7, operations=(Put(key="services/a", value="x", lease=4711),), conditions=())
        )
        assert story.next_event(TransactionFailed).number == 7
        assert not story.list()


def test__lease_without_an_owner__has_no_owners_record() -> None:
    store = MemoryStore()
    with running(store, owner=None) as story:
        story.grant()
        assert story.thread._loop.call(store.range(OWNER_KEY_PREFIX)).result().entries == ()


def test__watch__delivers_changes_until_another_one_replaces_it() -> None:
    with running(MemoryStore()) as story:
        lease = story.grant()
        story.thread.perform(WatchKeys(number=1, from_revision=1))
        assert story.next_event(KeyChangesReceived).batch.events == ()
        story.thread.perform(WriteKeys(lease=lease, puts=(("services/a", "x"),), removals=()))
        # The two come in any order.
        events = [story.events.get(timeout=WAIT_S) for _ in range(2)]
        watched = next(each for each in events if isinstance(each, KeyChangesReceived))
        assert [event.key for event in watched.batch.events] == ["services/a"]
        story.thread.perform(WatchKeys(number=2, from_revision=watched.batch.revision + 1))
        assert story.next_event(KeyChangesReceived).number == 2
        story.thread.perform(RevokeLease(lease=lease))
        last = story.next_event(KeyChangesReceived)
        assert (last.number, [type(event) for event in last.batch.events]) == (2, [Deleted])


def test__watch_from_a_compacted_revision__reports_that() -> None:
    store = MemoryStore()
    with running(store) as story:
        done = [story.write(story.grant(), "services/a") for _ in range(3)][-1]

        async def compact() -> None:
            store.compact(done.revision)

        story.thread._loop.call(compact()).result()
        story.thread.perform(WatchKeys(number=3, from_revision=1))
        failed = story.next_event(ListOrWatchFailed)
        assert (failed.number, failed.is_compacted) == (3, True)


def test__store_that_never_answers__is_left_for_the_next_one() -> None:
    with running(dead_etcd(), MemoryStore()) as story:
        story.thread.perform(ListAllKeys(number=1))
        failed = story.next_event(ListOrWatchFailed)
        assert (failed.number, failed.is_compacted, failed.is_refused) == (1, False, False)
        assert "no connection to 127.0.0.1:" in failed.reason
        story.grant()
        story.list(number=2)


def test__every_failed_request__has_a_reason() -> None:
    with running(dead_etcd()) as story:
        story.thread.perform(GrantLease(ttl_s=10))
        assert "no connection" in story.next_event(LeaseRequestFailed).reason
        story.thread.perform(KeepLeaseAlive(lease=1))
        assert "no connection" in story.next_event(LeaseRequestFailed).reason
        story.thread.perform(WatchKeys(number=1, from_revision=1))
        assert "no connection" in story.next_event(ListOrWatchFailed).reason
        story.thread.perform(WriteKeys(lease=1, puts=(("services/a", "x"),), removals=()))
        assert "no connection" in story.next_event(KeyWriteFailed).reason
        story.thread.perform(ChangeStore(number=1, operations=(Put(key="services/a", value="x"),), conditions=()))
        assert "no connection" in story.next_event(TransactionFailed).reason
