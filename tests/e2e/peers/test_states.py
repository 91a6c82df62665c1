"""Shared states of a group on one machine: a dictionary that all members change."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import pytest
from support.programs import one_daemon, running
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import (
    Change,
    Cluster,
    ClusterError,
    NotLeaderError,
    StoreUnavailableError,
    aio,
    state_copy,
)
from quaestor_actors.cluster.draft import Draft
from quaestor_actors.cluster.state import State


@pytest.fixture(scope="module", autouse=True)
def groups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Groups]:
    with one_daemon(tmp_path_factory.mktemp("states")) as found:
        yield found


@pytest.fixture(scope="module")
def members(groups: Groups) -> Iterator[tuple[Cluster, Cluster]]:  # noqa: ARG001 - the daemon runs
    with Cluster("shop", "a") as first, Cluster("shop", "b") as second:
        yield first, second


@pytest.fixture
def pair(members: tuple[Cluster, Cluster], request: pytest.FixtureRequest) -> tuple[State, State]:
    """Return the same new state, as two members have it."""
    name = request.node.name
    return members[0].state(name), members[1].state(name)


def test__state__is_a_dictionary(pair: tuple[State, State]) -> None:
    stock, _ = pair
    assert not stock
    stock["apple"] = {"red": 5}
    stock["pear"] = None
    assert stock == {"apple": {"red": 5}, "pear": None}
    assert dict(stock) == stock.copy() == {**stock}
    assert sorted(stock) == ["apple", "pear"]
    assert "pear" in stock
    assert 5 not in stock
    assert stock.get("plum", 7) == stock.read("plum", 7) == 7
    assert stock.read("pear", 7) is None
    assert {"red": 5} in stock.values()
    del stock["pear"]
    stock.delete("pear")
    with pytest.raises(KeyError):
        del stock["pear"]
    with pytest.raises(KeyError):
        stock["pear"]
    assert len(stock) == 1


def test__values__are_copies_that_only_transact_writes_back(pair: tuple[State, State]) -> None:
    stock, _ = pair
    stock["apple"] = [1]
    stock["apple"].append(2)
    assert stock["apple"] == [1]
    stock.transact(lambda draft: draft["apple"].append(2))
    assert stock["apple"] == stock.read("apple") == [1, 2]


def test__write__is_known_here_at_once_and_to_others_soon(pair: tuple[State, State]) -> None:
    here, there = pair
    for number in range(20):
        here["count"] = number
        assert here["count"] == there.read("count") == number
    wait_until(lambda: there.get("count") == 19)


def test__write_that_does_not_reach_the_local_copy__raises_and_says_that_it_was_written(
    pair: tuple[State, State], monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose_changes(module: str) -> None:
        # As if the daemon had died between its answer and the change.
        monkeypatch.setattr(state_copy.LocalStateCopy, "on_chunk", lambda *_: None)
        monkeypatch.setattr(f"quaestor_actors.cluster.{module}.REQUEST_TIMEOUT_S", 0.05)

    async def write_with_asyncio() -> None:
        async with aio.Cluster("shop", "c") as member:
            state = await member.state(pair[0].name)
            lose_changes("aio.state")
            await state.write("apple", 1)

    with pytest.raises(StoreUnavailableError, match="the value was written"):
        asyncio.run(write_with_asyncio())
    lose_changes("state")
    with pytest.raises(StoreUnavailableError, match="the value was written"):
        pair[0]["pear"] = 2
    assert (pair[1].read("apple"), pair[1].read("pear")) == (1, 2)


def test__late_member__has_everything_before_state_returns(pair: tuple[State, State]) -> None:
    stock, _ = pair
    for number in range(5):
        stock.update({f"{number}-{each}": number for each in range(100)})
    with Cluster("shop", "late") as late:
        assert late.state(stock.name) == stock


def test__changes_by_many__are_not_lost(pair: tuple[State, State]) -> None:
    def count(state: State) -> None:
        for _ in range(10):
            state.change("count", lambda number: number + 1, default=0)

    with ThreadPoolExecutor() as pool:
        list(pool.map(count, pair * 2))
    assert pair[0].read("count") == 40


def test__update__is_seen_as_a_whole(pair: tuple[State, State]) -> None:
    here, there = pair
    seen: list[dict[str, int]] = []
    is_done = threading.Event()

    def look() -> None:
        while not is_done.is_set():
            seen.append(there.copy())

    thread = threading.Thread(target=look)
    thread.start()
    # Together they need more than one line to a member.
    large = "x" * 400_000
    for number in range(10):
        here.update({"a": [number, large], "b": [number, large]})
    is_done.set()
    thread.join()
    assert all(each.get("a") == each.get("b") for each in seen)


def test__transact__moves_things_between_keys(pair: tuple[State, State]) -> None:
    def move(draft: Draft) -> int:
        draft["left"] -= 1
        draft["right"] = draft.get("right", 0) + 1
        draft.pop("note", None)
        return draft["left"]

    def move_often(state: State) -> None:
        for _ in range(5):
            state.transact(move)

    pair[0].update({"left": 100, "note": "x"})
    wait_until(lambda: pair[1].get("note"))
    with ThreadPoolExecutor() as pool:
        list(pool.map(move_often, pair * 2))
    assert pair[0].transact(move) == 79
    assert pair[0].copy() == {"left": 79, "right": 21}


def test__transact__is_repeated_if_a_key_appears_that_it_found_missing(pair: tuple[State, State]) -> None:
    here, there = pair

    def sell(draft: Draft) -> None:
        if "closed" not in draft:
            there["closed"] = True
            draft["sold"] = 1

    here.transact(sell)
    assert here.copy() == {"closed": True}


def test__changes__go_on_after_any_of_them(pair: tuple[State, State]) -> None:
    stock, other = pair
    begin = stock.revision
    changes = stock.changes()
    other["apple"] = 1
    other.update({"apple": 2, "pear": 2})
    del other["apple"]
    expected = [("apple", 1, False), ("apple", 2, False), ("pear", 2, False), ("apple", None, True)]
    found = list(islice(changes, 4))
    assert [(each.key, each.value, each.is_deleted) for each in found] == expected
    assert list(islice(stock.changes(since=begin), 4)) == found
    # A program that ended between the two changes of one step gets both again.
    for at, rest in enumerate([1, 1, 3]):
        assert list(islice(stock.changes(since=found[at].revision), 4 - rest)) == found[rest:]


def test__slow_reader__gets_all_changes(pair: tuple[State, State], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(state_copy, "MAX_BUFFERED_BYTES", 2 * state_copy.CHANGE_OVERHEAD_BYTES)
    stock, other = pair
    changes = stock.changes()
    other["count"] = 0
    assert next(changes).value == 0
    for number in range(1, 20):
        other["count"] = number
    assert [each.value for each in islice(changes, 19)] == list(range(1, 20))


def test__reader_of_changes__ends_when_its_process_leaves(pair: tuple[State, State]) -> None:
    found: list[Change] = []
    with Cluster("shop", "c") as cluster:
        state = cluster.state(pair[0].name)
        thread = threading.Thread(target=lambda: found.extend(state.changes()))
        thread.start()
        while not found:
            state["apple"] = 1
    thread.join(60)
    assert not thread.is_alive()
    with pytest.raises(ClusterError, match="has left the group"):
        state["apple"] = 2
    assert state["apple"] == 1
    assert "left" in state.trouble


def test__forked_child__gets_an_error_and_no_old_values() -> None:
    text = """
        import os
        from quaestor_actors.cluster import Cluster, ClusterError

        def look(call):
            try:
                return call()
            except ClusterError as error:
                return str(error)[:37]

        with Cluster("forked", "a") as cluster:
            stock = cluster.state("stock")
            stock["apple"] = 1
            if os.fork() == 0:
                calls = (lambda: stock["apple"], stock.copy, lambda: len(stock), lambda: stock.write("apple", 2))
                print({look(each) for each in calls})
                os._exit(0)
            os.wait()
            print(stock)
        """
    with running(text) as program:
        assert program.line() == "{'this process was forked from a member'}"
        assert (program.line() or "").startswith("<stock: 1 keys at revision")


def test__write_in_a_signal_handler__works_in_the_middle_of_another_write() -> None:
    text = """
        import signal
        from quaestor_actors.cluster import Cluster

        with Cluster("signals", "a") as cluster:
            stock = cluster.state("stock")
            signal.signal(signal.SIGALRM, lambda *_: stock.change("signals", lambda number: number + 1, default=0))
            signal.setitimer(signal.ITIMER_REAL, 0.01, 0.2)
            number = 0
            while stock.get("signals", 0) < 5:
                number += 1
                stock["count"] = number
            signal.setitimer(signal.ITIMER_REAL, 0)
            print(stock.read("count") == number, stock.read("signals") >= 5)
        """
    with running(text) as program:
        assert program.line() == "True True"


def test__state_of_a_term__changes_only_in_that_term(members: tuple[Cluster, Cluster]) -> None:
    leader, other = members if members[0].is_leader() else members[::-1]
    term = leader.term
    assert term is not None
    stock = term.state("led")
    stock["apple"] = 1
    other.hand_over()
    with pytest.raises(NotLeaderError, match=f"the term {term.token} is over"):
        stock["apple"] = 2
    with pytest.raises(NotLeaderError):
        stock.change("apple", lambda number: number + 1)
    assert leader.state("led").read("apple") == 1


@pytest.mark.parametrize(
    ("values", "error", "message"),
    [
        ({"": 1}, ValueError, "a key of a state is a text of 1 to 512 bytes, not ''"),
        ({"é" * 257: 1}, ValueError, "1 to 512 bytes"),
        ({5: 1}, ValueError, "not 5"),
        ({"a": {1}}, TypeError, "a value of a state must be JSON: Object of type set"),
        ({"a": float("nan")}, ValueError, "must be JSON"),
        (
            {"a": "x" * 1_000_000},
            ValueError,
            "a: the change has 1,000,002 bytes as JSON, and etcd takes at most 1,000,000",
        ),
        ({str(key): key for key in range(101)}, ValueError, "at most 100 keys, not 101"),
    ],
)
def test__impossible_change__is_refused(
    pair: tuple[State, State], values: dict[Any, Any], error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        pair[0].update(values)
    assert not pair[0]


def test__largest_changes__reach_all(pair: tuple[State, State]) -> None:
    # A line to a member has each of these characters four times.
    text = '"' * 499_999
    pair[0]["large"] = text
    long = {f"{number:0512}": "x" * 9_900 for number in range(100)}
    pair[0].update(long)
    wait_until(lambda: len(pair[1]) == 101)
    assert pair[1] == {"large": text, **long}


def test__function_that_returns_nothing__is_refused(pair: tuple[State, State]) -> None:
    pair[0]["apple"] = [1]
    with pytest.raises(TypeError, match="the function for apple has returned None: it must return the new value"):
        pair[0].change("apple", lambda value: value.append(2))
    with pytest.raises(TypeError, match="ask the state itself for all keys"):
        pair[0].transact(list)
    assert pair[0].read("apple") == [1]


def test__async_function__is_refused(pair: tuple[State, State]) -> None:
    async def write(draft: Draft) -> None:
        draft["apple"] = 1

    with pytest.raises(TypeError, match="cannot be async"):
        pair[0].transact(write)
    with pytest.raises(TypeError, match="cannot be async"):
        pair[0].change("apple", write)
    assert pair[0].read("apple") is None


def test__asyncio__has_the_same_calls() -> None:
    async def main() -> None:
        async with aio.Cluster("async", "a") as first, aio.Cluster("async", "b") as second:
            here, there = await first.state("stock"), await second.state("stock")
            changes = there.changes()
            await here.write("apple", 1)
            await here.update({"apple": 2, "pear": 2})
            await asyncio.gather(*(each.change("pear", lambda number: number + 1) for each in (here, there) * 5))
            assert await there.read("pear") == 12
            assert await here.transact(lambda draft: draft.pop("pear")) == 12
            await here.delete("apple")
            assert here == {}
            found = [await anext(changes) for _ in range(15)]
            assert [each.value for each in found] == [1, 2, *range(2, 13), None, None]
            assert first.term is not None
            await (await first.term.state("stock")).write("apple", 1)
            assert here["apple"] == 1

    asyncio.run(main())
