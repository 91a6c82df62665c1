"""The registrar's rules for following the store by lists and watches."""

from __future__ import annotations

from itertools import pairwise

import pytest
from unit.core.registry.registrar_world import FOLLOW, LEASE, Host, World, at, key_at

from quaestor_actors.core.follower import MAX_ETCD_RETRY_DELAY_S, MIN_ETCD_RETRY_DELAY_S, RETRY_DELAY_AFTER_REFUSAL_S
from quaestor_actors.core.registry.registrar import AllAnnounced, Event, LogWarning, RegistrarSettings
from quaestor_actors.core.store import Listing, WatchBatch
from quaestor_actors.core.store_requests import (
    KeyChangesReceived,
    KeysListed,
    ListAllKeys,
    ListOrWatchFailed,
    WatchKeys,
)

RULES = RegistrarSettings()


@pytest.fixture
def world() -> World:
    return World()


def test__store__is_listed_and_then_watched_from_the_next_revision(world: World) -> None:
    world.store.put(key_at(1))
    world.store.put(key_at(2))
    host = Host(world.store)
    host.answer(FOLLOW)
    assert host.all(ListAllKeys) == [ListAllKeys(number=1)]
    assert host.all(WatchKeys) == [WatchKeys(number=2, from_revision=world.store.revision + 1)]


def test__broken_watch__is_replaced_by_a_list_after_a_delay(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1))
    host.fail(FOLLOW)
    assert not host.all(ListAllKeys)
    world.pass_time(MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert len(host.all(ListAllKeys)) == 1
    assert host.ports() == [1]


def test__compacted_store__is_listed_after_a_pause(world: World) -> None:
    host = world.start()
    world.store.put(key_at(1))
    world.store.put(key_at(2))
    world.store.delete(key_at(1))
    world.store.compact()
    host.answer(FOLLOW)
    assert not host.all(ListAllKeys)
    world.pass_time(MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert len(host.all(ListAllKeys)) == 1
    assert host.ports() == [2]
    assert host.state.last_error is None


def test__store_that_has_lost_its_data__is_listed_and_written_again(world: World) -> None:
    host = world.start(at(1))
    for _ in range(5):
        world.store.put(key_at(2))
    world.settle()
    world.store.wipe()
    for kind in sorted(host.pending):
        host.fail(kind)
    world.pass_time(2.0, answering=True)
    assert host.all(ListAllKeys)
    assert world.store.under(host.state.lease) == {key_at(1)}
    assert host.state.follower.revision == world.store.revision


def test__without_a_lease__the_store_is_listed_after_an_outage(world: World) -> None:
    host = Host(world.store)
    world.hosts.append(host)
    host.on(AllAnnounced())
    world.store.put(key_at(1))
    host.answer(FOLLOW)
    host.fail(LEASE)
    # The store has lost its data, and has as many revisions as before.
    world.store.wipe()
    world.store.put(key_at(2))
    host.fail(FOLLOW)
    world.pass_time(RULES.grace_s + MIN_ETCD_RETRY_DELAY_S, answering=True)
    assert host.ports() == [2]


def test__late_answer_to_an_abandoned_watch_or_list__is_dropped(world: World) -> None:
    host = world.start()
    number = host.state.follower.list_or_watch_request_id
    host.on(ListOrWatchFailed(number=number, reason="no answer"))
    before = host.state
    batch = WatchBatch(revision=99)
    host.on(KeyChangesReceived(number=number, batch=batch))
    host.on(KeysListed(number=number, listing=Listing(revision=99, entries=())))
    host.on(ListOrWatchFailed(number=number, reason="no answer", is_compacted=True))
    assert host.state == before


def test__garbage__is_skipped_with_one_warning(world: World) -> None:
    world.store.put("services/x", "services//Worker/h/0/http", key_at(1))
    host = Host(world.store)
    world.hosts.append(host)
    host.on(AllAnnounced())
    world.settle()
    world.store.put("services/y")
    world.store.delete("services/x")
    world.settle()
    assert host.ports() == [1]
    assert len(host.all(LogWarning)) == 1
    assert "services//Worker/h/0/http" in host.all(LogWarning)[0].text


def test__store_that_refuses__is_asked_again_late(world: World) -> None:
    host = Host(world.store)
    world.hosts.append(host)
    host.fail(FOLLOW, refused=True)
    world.pass_time(RETRY_DELAY_AFTER_REFUSAL_S - MIN_ETCD_RETRY_DELAY_S)
    assert len(host.all(ListAllKeys)) == 1
    world.pass_time(MIN_ETCD_RETRY_DELAY_S)
    assert len(host.all(ListAllKeys)) == 2


def test__store_that_does_not_answer__is_asked_again_at_growing_pauses(world: World) -> None:
    host = world.start()
    tries = []
    for _ in range(1200):
        if FOLLOW in host.pending:
            tries.append(world.store.now)
            host.fail(FOLLOW)
        world.pass_time(0.01)
    pauses = [after - before for before, after in pairwise(tries)]
    assert pauses[0] == pytest.approx(MIN_ETCD_RETRY_DELAY_S, abs=0.02)
    assert pauses[-1] == pytest.approx(MAX_ETCD_RETRY_DELAY_S, abs=0.02)
    assert all(later >= earlier - 0.02 for earlier, later in pairwise(pauses))


@pytest.mark.parametrize("fault", ["compacted", "behind"])
def test__store_whose_watches_always_fail__is_listed_with_pauses(world: World, fault: str) -> None:
    host = world.start()
    world.store.put(key_at(1))
    world.settle()
    host.fail(FOLLOW)
    for _ in range(1000):
        pending = host.pending.pop(FOLLOW, None)
        if pending is not None and isinstance(pending.effect, ListAllKeys):
            listing = Listing(revision=world.store.revision, entries=())
            host.on(KeysListed(number=pending.effect.number, listing=listing))
        elif pending is not None:
            number = pending.effect.number if isinstance(pending.effect, WatchKeys) else 0
            answers: dict[str, Event] = {
                "compacted": ListOrWatchFailed(number=number, reason="compacted", is_compacted=True),
                "behind": KeyChangesReceived(number=number, batch=WatchBatch(revision=1)),
            }
            host.on(answers[fault])
        world.pass_time(0.01)
    assert 10 <= len(host.all(ListAllKeys)) <= 10.0 / MIN_ETCD_RETRY_DELAY_S
