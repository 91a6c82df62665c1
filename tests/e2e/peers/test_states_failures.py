"""Shared states when the daemon, etcd or all are killed, and when etcd refuses, forgets or loses changes."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import takewhile
from pathlib import Path

import pytest
from testbed.etcd import EtcdCluster, run_etcd
from testbed.etcd_programs import needs_packaged_etcd
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Change, ChangesLostError, Cluster, ClusterError, StoreUnavailableError
from quaestor_actors.cluster.state import State


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[EtcdCluster]:
    with run_etcd(tmp_path, "--quota-backend-bytes=4000000") as found:
        yield found


class Writer:
    """Counts in a state, from one thread, until it is stopped."""

    def __init__(self, state: State) -> None:
        self.confirmed: list[int] = []
        self._state = state
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        number = 0
        while not self._is_over.is_set():
            number += 1
            with suppress(StoreUnavailableError):
                self._state["count"] = number
                self.confirmed.append(number)

    def stop(self) -> None:
        self._is_over.set()
        self._thread.join()

    def go_on(self) -> None:
        """Wait until it has written some more."""
        before = len(self.confirmed)
        wait_until(lambda: len(self.confirmed) > before + 5, what="writes")


@pytest.mark.long
def test__daemon_and_etcd_are_killed__nothing_confirmed_is_lost_and_changes_have_no_gap(groups: Groups) -> None:
    with Cluster("shop", "a") as first, Cluster("shop", "b") as second:
        stock, other = first.state("stock"), second.state("stock")
        changes = other.changes()
        writer = Writer(stock)
        kills: list[Callable[[], int]] = [groups.daemon, groups.etcd] * 2
        for pid_of in kills:
            writer.go_on()
            os.kill(pid_of(), signal.SIGKILL)
        writer.go_on()
        writer.stop()
        stock["end"] = True
        seen = [each.value for each in takewhile(lambda each: each.key != "end", changes)]
        assert seen == sorted(seen)
        assert len(seen) == len(set(seen))
        assert set(writer.confirmed) <= set(seen)
        assert stock.read("count") == stock["count"] == seen[-1]
        wait_until(lambda: other == stock)


@pytest.mark.long
def test__all_are_killed__the_state_is_whole_and_its_changes_go_on(groups: Groups) -> None:
    member = groups.start("shop", "a")
    expected = {str(number): number for number in range(100)}
    member.ask(f"cluster.state('stock').update({expected})")
    revision = member.ask("cluster.state('stock').revision")["answer"]
    member.ask("cluster.state('stock').write('last', 1)")
    os.kill(member.process.pid, signal.SIGKILL)
    os.kill(groups.etcd(), signal.SIGKILL)
    os.kill(groups.daemon(), signal.SIGKILL)
    with Cluster("shop", "b") as cluster:
        stock = cluster.state("stock")
        assert stock == {**expected, "last": 1}
        assert next(stock.changes(since=revision)) == Change("last", 1, is_deleted=False, revision=revision + 1)


@pytest.mark.long
def test__member_that_hangs__delays_no_other_and_has_everything_later(groups: Groups) -> None:
    member = groups.start("shop", "b")
    assert member.ask("len(cluster.state('stock'))")["answer"] == 0
    with Cluster("shop", "a") as first, Cluster("shop", "c") as third:
        stock, other = first.state("stock"), third.state("stock")
        stock["0"] = 0
        member.signal(signal.SIGSTOP)
        expected = {str(number): str(number) * 100_000 for number in range(20)}
        for key, value in expected.items():
            stock[key] = value
        wait_until(lambda: other == expected)
        member.signal(signal.SIGCONT)
        wait_until(lambda: member.ask("cluster.state('stock').copy()").get("answer") == expected)


@pytest.mark.long
def test__large_state__reaches_a_late_member_and_no_leader_changes(groups: Groups) -> None:
    with Cluster("shop", "a", lease_s=2) as first:
        stock = first.state("stock")
        for part in range(20):
            stock.update({f"{part}-{number}": "x" * 9_000 for number in range(100)})
        member = groups.start("shop", "b")
        assert member.ask("len(cluster.state('stock'))")["answer"] == 2000
        stock["last"] = 1
        wait_until(lambda: member.ask("cluster.state('stock').get('last')").get("answer") == 1)
        assert first.stats().leader_changes <= 1


@needs_packaged_etcd
def test__etcd_that_may_lose_data__is_refused_unless_it_is_accepted(groups: Groups, etcd: EtcdCluster) -> None:  # noqa: ARG001 - the folder
    with Cluster("shop", "a", etcd=etcd.nodes[0].address) as cluster:
        for _ in range(2):
            with pytest.raises(ClusterError, match=r"may lose data .* or accept that with state"):
                cluster.state("stock")
        stock = cluster.state("stock", unsafe=True)
        stock["apple"] = 5
        assert cluster.state("stock") == {"apple": 5}
        etcd.ctl("put", "quaestor/values//shop/stock/apple", "green")
        with pytest.raises(ClusterError, match=r"the value of apple is no JSON .*: write it anew"):
            stock.read("apple")
        stock["apple"] = 6
        assert stock == {"apple": 6}


def test__forgotten_and_lost_changes__are_an_error_with_the_remedy(groups: Groups, etcd: EtcdCluster) -> None:  # noqa: ARG001
    node = etcd.nodes[0]
    with Cluster("shop", "a", etcd=node.address, lease_s=2) as cluster:
        stock = cluster.state("stock", unsafe=True)
        begin = stock.revision
        stock["apple"] = 1
        stock["apple"] = 2
        etcd.ctl("compact", str(stock.revision))
        with pytest.raises(ChangesLostError, match=f"the changes since {begin} are not kept any more"):
            next(stock.changes(since=begin))
        changes = stock.changes()
        stock["apple"] = 3
        assert next(changes).value == 3
        node.kill()
        node.wipe()
        node.start()
        with pytest.raises(ChangesLostError, match="etcd has lost data"):
            next(changes)
        wait_until(lambda: stock == {})
        wait_until(cluster.is_leader)
        stock["apple"] = 4
        assert stock == {"apple": 4}


def test__full_etcd__is_an_error_with_the_remedy(groups: Groups, etcd: EtcdCluster) -> None:  # noqa: ARG001
    def fill(state: State) -> None:
        for number in range(20):
            state[str(number)] = "x" * 900_000

    with Cluster("shop", "a", etcd=etcd.nodes[0].address) as cluster:
        stock = cluster.state("stock", unsafe=True)
        with pytest.raises(StoreUnavailableError, match=r"database is full: delete data.*; "):
            fill(stock)
        with pytest.raises(StoreUnavailableError, match="nothing was written"):
            stock["apple"] = 1
        assert "apple" not in stock
        assert stock.read("apple") is None
