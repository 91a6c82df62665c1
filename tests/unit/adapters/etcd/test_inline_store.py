"""Requests to a store in memory, performed in the caller's own thread."""

from __future__ import annotations

from typing import Any

from quaestor_actors.adapters.etcd.inline_store import InlineStoreRunner
from quaestor_actors.adapters.etcd.memory import MemoryStore
from quaestor_actors.core.store import Deleted, KeyValue
from quaestor_actors.core.store_requests import (
    GrantLease,
    KeepLeaseAlive,
    KeyChangesReceived,
    KeysListed,
    KeyWriteSucceeded,
    LeaseConfirmed,
    LeaseGone,
    ListAllKeys,
    ListOrWatchFailed,
    RevokeLease,
    WatchKeys,
    WriteKeys,
)


def test__each_request__is_answered_when_the_call_returns() -> None:
    events: list[Any] = []

    def answers_to(request: Any) -> list[Any]:
        events.clear()
        store.perform(request)
        return list(events)

    store = InlineStoreRunner(MemoryStore(), prefix="s/", on_event=events.append, on_crash=events.append)
    store.start()
    (held,) = answers_to(GrantLease(ttl_s=10.0))
    assert isinstance(held, LeaseConfirmed)
    assert answers_to(KeepLeaseAlive(lease=held.lease)) == [held]
    (listed,) = answers_to(ListAllKeys(number=1))
    assert isinstance(listed, KeysListed)
    (begun,) = answers_to(WatchKeys(number=2, from_revision=listed.listing.revision + 1))
    assert isinstance(begun, KeyChangesReceived)
    for number in range(3):
        done, told = answers_to(WriteKeys(lease=held.lease, puts=((f"s/{number}", "v"),), removals=()))
        assert isinstance(done, KeyWriteSucceeded)
        assert isinstance(told, KeyChangesReceived)
        assert [type(each) for each in told.batch.events] == [KeyValue]
    (told,) = answers_to(RevokeLease(lease=held.lease))
    assert [type(each) for each in told.batch.events] == [Deleted] * 3
    assert answers_to(KeepLeaseAlive(lease=held.lease)) == [LeaseGone(lease=held.lease)]
    events.clear()
    store.stop()
    store.stop()
    assert not [each for each in events if not isinstance(each, ListOrWatchFailed)]
