"""The registry, the coordinator, groups and shared states follow etcd alike, whatever it loses, forgets or refuses."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import pytest
from support import jumping_loop
from support.memory_store import MemoryStore
from unit.core.followed_store import VALUES, Coordinator, FaultyStore, Groups, Registry, SharedState, Subject, now

from quaestor_actors.core import follower
from quaestor_actors.core.follower import MAX_ETCD_RETRY_DELAY_S, MAX_WATCH_LAG_S, RETRY_DELAY_AFTER_REFUSAL_S
from quaestor_actors.core.store import StoreDeniedError

Story = Callable[[Subject, FaultyStore], Awaitable[None]]
BACK_S = 2 * MAX_ETCD_RETRY_DELAY_S + MAX_WATCH_LAG_S
"""A copy is right so long after etcd answers again."""
CHECK_S = 10.0


@pytest.fixture(autouse=True)
def _check_often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each simulated second costs the renewal of a lease."""
    monkeypatch.setattr(follower, "MIN_CHECK_INTERVAL_S", CHECK_S)


async def is_right(subject: Subject) -> bool:
    entries = (await subject.store.data.range(subject.prefix)).entries
    return subject.known() == {each.key: each.mod_revision for each in entries if each.value in VALUES}


def run(kind: Callable[[FaultyStore], Subject], story: Story) -> None:
    """Tell a story that begins with the keys 1 and 2, and after which the copy is right and follows."""

    async def tell() -> None:
        store = FaultyStore()
        subject = kind(store)
        for number in (1, 2):
            await store.data.put(subject.key(number), "{}")
        await asyncio.sleep(1.0)
        assert len(subject.known()) == 2
        await story(subject, store)
        assert await is_right(subject)
        assert subject.trouble() == ""
        await store.data.put(subject.key(9), "{}")
        await asyncio.sleep(0.01)
        assert await is_right(subject)
        subject.stop()

    jumping_loop.run(tell())


async def lose(store: FaultyStore, change: Awaitable[object]) -> None:
    store.drops_changes = True
    await change
    await asyncio.sleep(0.01)
    store.drops_changes = False


async def cut_off(subject: Subject, store: FaultyStore) -> None:
    store.cut()
    await asyncio.sleep(0.01)
    assert subject.trouble() == "no connection to etcd"


async def watch_loses_a_deletion(subject: Subject, store: FaultyStore) -> None:
    await lose(store, store.data.delete(subject.key(1)))
    assert not await is_right(subject)
    await asyncio.sleep(CHECK_S + MAX_WATCH_LAG_S)


async def watch_loses_a_write_among_others(subject: Subject, store: FaultyStore) -> None:
    await lose(store, store.data.put(subject.key(1), "[]"))
    for _ in range(int(CHECK_S) + 2):
        await store.data.put(subject.key(2), "{}")
        await asyncio.sleep(1.0)


async def watch_loses_a_deletion_and_breaks(subject: Subject, store: FaultyStore) -> None:
    await lose(store, store.data.delete(subject.key(1)))
    await store.data.put(subject.key(3), "{}")
    await asyncio.sleep(0.01)
    await cut_off(subject, store)
    store.errors.clear()
    await asyncio.sleep(MAX_ETCD_RETRY_DELAY_S)
    assert await is_right(subject) or subject.trouble()
    await asyncio.sleep(BACK_S)


async def etcd_compacts_during_an_outage(subject: Subject, store: FaultyStore) -> None:
    await cut_off(subject, store)
    await store.data.delete(subject.key(1))
    store.data.compact(await store.data.put(subject.key(3), "{}"))
    store.errors.clear()
    await asyncio.sleep(MAX_ETCD_RETRY_DELAY_S)


async def etcd_returns_with_lower_revisions(subject: Subject, store: FaultyStore) -> None:
    await cut_off(subject, store)
    store.data = MemoryStore(clock=now)
    await store.data.put(subject.key(3), "{}")
    store.errors.clear()
    await asyncio.sleep(MAX_ETCD_RETRY_DELAY_S)
    assert await is_right(subject)
    await asyncio.sleep(BACK_S)


async def etcd_returns_with_another_history(subject: Subject, store: FaultyStore) -> None:
    await cut_off(subject, store)
    store.data = MemoryStore(clock=now)
    for number in range(3, 20):
        await store.data.put(subject.key(number), "{}")
    store.errors.clear()
    await asyncio.sleep(BACK_S)


async def etcd_is_replaced_behind_a_silent_watch(subject: Subject, store: FaultyStore) -> None:
    store.data = MemoryStore(clock=now)
    await store.data.put(subject.key(3), "{}")
    await asyncio.sleep(CHECK_S + 1.0)


async def etcd_refuses_everything(subject: Subject, store: FaultyStore) -> None:
    store.calls.clear()
    store.cut(StoreDeniedError("permission denied"))
    await store.data.delete(subject.key(1))
    await asyncio.sleep(4 * RETRY_DELAY_AFTER_REFUSAL_S - 0.1)
    assert subject.trouble() == "permission denied"
    assert 0 < max(store.calls.values()) <= 4
    store.errors.clear()
    await asyncio.sleep(2 * RETRY_DELAY_AFTER_REFUSAL_S)


async def etcd_refuses_only_watches(subject: Subject, store: FaultyStore) -> None:
    store.calls.clear()
    store.cut(StoreDeniedError("permission denied"), only="watch")
    for _ in range(int(4 * RETRY_DELAY_AFTER_REFUSAL_S)):
        await asyncio.sleep(0.99)
        assert subject.trouble() == "permission denied"
    assert store.calls["watch"] == 3
    store.errors.clear()
    await asyncio.sleep(RETRY_DELAY_AFTER_REFUSAL_S)


async def etcd_is_away_for_long(subject: Subject, store: FaultyStore) -> None:
    await cut_off(subject, store)
    await asyncio.sleep(5.0)
    store.calls.clear()
    await asyncio.sleep(10.0)
    assert max(store.calls.values()) == pytest.approx(10.0 / MAX_ETCD_RETRY_DELAY_S, abs=1)
    store.errors.clear()
    await asyncio.sleep(BACK_S)


async def nothing_changes_and_no_key_is_read(_: Subject, store: FaultyStore) -> None:
    await asyncio.sleep(CHECK_S)
    store.listed_keys = 0
    await asyncio.sleep(2 * CHECK_S)
    assert store.listed_keys == 0


async def slow_watch_is_not_taken_for_a_loss(subject: Subject, store: FaultyStore) -> None:
    await asyncio.sleep(CHECK_S - 2.0)
    store.calls.clear()
    store.lag_s = MAX_WATCH_LAG_S - 1.0
    for number in range(3, 9):
        await store.data.put(subject.key(number), "{}")
    await asyncio.sleep(7 * store.lag_s)
    assert (store.calls["range"], store.calls["watch"]) == (2, 0)
    store.lag_s = 0.0


async def watch_that_overtakes_a_check_is_not_taken_for_a_loss(subject: Subject, store: FaultyStore) -> None:
    await asyncio.sleep(CHECK_S - 2.0)
    store.calls.clear()
    store.list_s = 0.5
    for number in range(10, 25):
        await store.data.put(subject.key(number), "{}")
        await asyncio.sleep(0.2)
    await asyncio.sleep(MAX_WATCH_LAG_S)
    assert (store.calls["range"], store.calls["watch"]) == (2, 0)


@pytest.mark.parametrize(
    "story",
    [
        watch_loses_a_deletion,
        watch_loses_a_write_among_others,
        watch_loses_a_deletion_and_breaks,
        etcd_compacts_during_an_outage,
        etcd_returns_with_lower_revisions,
        etcd_returns_with_another_history,
        etcd_is_replaced_behind_a_silent_watch,
        etcd_refuses_everything,
        etcd_refuses_only_watches,
        etcd_is_away_for_long,
        nothing_changes_and_no_key_is_read,
        slow_watch_is_not_taken_for_a_loss,
        watch_that_overtakes_a_check_is_not_taken_for_a_loss,
    ],
)
@pytest.mark.parametrize("kind", [Registry, Coordinator, Groups, SharedState])
def test__copy__follows_etcd(kind: Callable[[FaultyStore], Subject], story: Story) -> None:
    run(kind, story)


def test__members_with_the_same_copy__share_one_watch_and_get_no_value_twice_after_an_outage() -> None:
    async def story(subject: Subject, store: FaultyStore) -> None:
        assert isinstance(subject, SharedState)
        for _ in range(5):
            await store.data.put("other", "")
            subject.join()
            await asyncio.sleep(0.01)
        assert store.watches == 1
        parts = [each.copy.received_chunk_count for each in subject.members]
        await cut_off(subject, store)
        store.errors.clear()
        await asyncio.sleep(BACK_S)
        assert [each.copy.received_chunk_count for each in subject.members] == parts
        await watch_loses_a_deletion(subject, store)
        assert store.watches == 1

    run(SharedState, story)


def test__state_with_other_values_at_the_same_revisions__is_sent_again() -> None:
    async def story(subject: Subject, store: FaultyStore) -> None:
        assert isinstance(subject, SharedState)
        await cut_off(subject, store)
        store.data = MemoryStore(clock=now)
        for number in (1, 2):
            await store.data.put(subject.key(number), "[]")
        store.errors.clear()
        await asyncio.sleep(BACK_S)
        assert subject.members[0].copy.get("1") == ("[]", 2)

    run(SharedState, story)
