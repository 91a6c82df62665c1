"""Members with an etcd of the user's own, which has outages."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.programs import one_daemon
from testbed.etcd import EtcdCluster, run_etcd
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster, Etcd, JoinError, LeaderChanged, StoreUnavailableError, Term


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("sdk")


@pytest.fixture(scope="module", autouse=True)
def groups(folder: Path) -> Iterator[Groups]:
    with one_daemon(folder) as found:
        yield found


@pytest.fixture(scope="module")
def etcd(folder: Path) -> Iterator[EtcdCluster]:
    with run_etcd(folder) as found:
        yield found


@pytest.mark.long
def test__a_lost_etcd_ends_the_term_and_its_work_and_a_new_term_begins_with_it(etcd: EtcdCluster) -> None:
    tokens = []

    def work(term: Term) -> None:
        tokens.append(term.token)
        term.wait()

    address = etcd.nodes[0].address
    with Cluster("outage", "a", etcd=address, lease_s=2, on_start=lambda it: it.run_while_leading(work)) as cluster:
        events = cluster.events()
        wait_until(lambda: tokens)
        etcd.nodes[0].pause()
        try:
            wait_until(lambda: not cluster.is_leader())
            assert cluster.get_leader_info() is None
            wait_until(lambda: cluster.trouble)
            assert cluster.stats().is_etcd_lost
            with pytest.raises(StoreUnavailableError):
                cluster.read("key")
        finally:
            etcd.nodes[0].resume()
        wait_until(cluster.is_leader)
        wait_until(lambda: len(tokens) == 2)
        assert tokens == sorted(tokens)
        wait_until(lambda: not cluster.trouble)
        assert cluster.read("key") is None
    changes = [event for event in events if isinstance(event, LeaderChanged)]
    assert [change.new and change.new.identifier for change in changes[:3]] == ["a", None, "a"]
    assert changes[1].why == "this host has lost its connection to etcd"


def test__all_ways_to_name_an_etcd_lead_to_one_group(etcd: EtcdCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    address = etcd.nodes[0].address
    with Cluster("named", "a", etcd=f"http://{address}") as first, Cluster("named", "b", etcd=[address]):
        monkeypatch.setenv("QUAESTOR_ETCD", address)
        with Cluster("named", "c", etcd=Etcd([address])), Cluster("named", "d") as last:
            assert len(last.members()) == 4
            assert last.get_leader_info() == first.get_leader_info()
            etcdctl = etcd.ctl("get", "--prefix", "quaestor/peers/named/leader/", "--print-value-only")
            assert sorted(etcdctl.split()) == ["a", "b", "c", "d"]


def test__a_group_with_two_etcds_is_refused(etcd: EtcdCluster) -> None:
    with Cluster("split", "a"), pytest.raises(JoinError, match="two leaders: name the same `etcd` for all of them"):
        Cluster("split", "b", etcd=etcd.nodes[0].address)
