"""Members of a cluster with several hosts are in one group, and send each other messages. Nothing is to be named."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest
from testbed.etcd import EtcdCluster, run_etcd
from testbed.groups import Groups, run_groups
from testbed.host_cluster import HostCluster, make_hosts, start_hosts
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster
from quaestor_actors.core.environment import COOKIE_VARIABLE

pytestmark = pytest.mark.long

MEMBER = Path(__file__).with_name("answering_member.py")


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[EtcdCluster]:
    with run_etcd(tmp_path) as found:
        yield found


@pytest.fixture
def hosts(tmp_path: Path, etcd: EtcdCluster) -> Iterator[list[HostCluster]]:
    """Give two hosts, each with a peers daemon of its own and a member of the group `shop`."""
    host, port = etcd.nodes[0].endpoint
    agents = f"""
- {{agentType: KeyValueStore, hostName: {host}, ports: [{port}], processCount: 0}}
- agentType: Worker
  executablePath: {sys.executable}
  commandLineArguments: "{MEMBER} shop"
  probe: none
  clusterShutdownAction: Kill
"""
    made = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=agents)
    with ExitStack() as daemons:
        for each in made:
            groups = daemons.enter_context(run_groups(each.directory / "peers"))
            each.environment_extra["QUAESTOR_PEERS_DIR"] = str(groups.folder)
        yield made
        for each in made:
            each.clean_up()


def groups_of(host: HostCluster) -> Groups:
    return Groups(host.directory / "peers")


def members(host: HostCluster) -> dict[str, int]:
    """Return the pids of the group's members by identifier, as the daemon of a host knows them."""
    return {each["identifier"]: each["pid"] for each in groups_of(host).group().get("peers", ())}


def start(hosts: list[HostCluster]) -> None:
    """Start the hosts, and wait until each one knows both members."""
    start_hosts(hosts)
    for host in hosts:
        wait_until(lambda host=host: members(host).keys() == {"Worker/1@a1", "Worker/1@a2"}, what="both members")


def test__members_on_two_hosts_reach_each_other_also_after_a_restart(
    hosts: list[HostCluster], etcd: EtcdCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, _ = hosts
    # One host has the cookie only in its environment.
    first.environment_extra[COOKIE_VARIABLE] = (tmp_path / "cookie").read_bytes().hex()
    start(hosts)
    for host in hosts:
        daemon = psutil.Process(groups_of(host).daemon())
        doors = [each.laddr.ip for each in daemon.net_connections("tcp") if each.status == psutil.CONN_LISTEN]
        assert [door.removeprefix("::ffff:") for door in doors] == [host.address]
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(tmp_path / "outside"))
    with (
        run_groups(tmp_path / "outside"),
        Cluster(
            "shop", "outside", etcd=etcd.nodes[0].address, cookie_file=str(tmp_path / "cookie"), leader=False
        ) as outside,
    ):
        for asked, other in (("a1", "a2"), ("a2", "a1")):
            answer = outside.ask(f"Worker/1@{asked}", {"ask": f"Worker/1@{other}"}, timeout_s=30)
            assert answer["member"] == f"Worker/1@{other}"
        before = members(first)["Worker/1@a2"]
        os.kill(before, signal.SIGKILL)
        after = wait_until(
            lambda: members(first).get("Worker/1@a2", before) - before and members(first)["Worker/1@a2"],
            what="the next process of the same name",
        )
        assert outside.ask("Worker/1@a1", {"ask": "Worker/1@a2"}, timeout_s=30)["pid"] == after
