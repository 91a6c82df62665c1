"""Floating agents on three hosts with a real etcd: their places, and the takeover when a host is lost."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest
from testbed.etcd import EtcdCluster, run_etcd
from testbed.floating_hosts import NAMES, Host, Hosts, boot_now, overlap_s, run_hosts
from testbed.waiting import wait_until

TTL_S = 4
"""The time of leases that healthy hosts keep even on a very busy machine."""
START_S = 5.0
"""The longest start of a member, a Python program on a very busy machine."""
KILL_S = 2.0
"""The longest time until a killed process has ended, on a very busy machine."""
ONE = "Witness/1"


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    """Yield an etcd of one node."""
    with run_etcd(tmp_path_factory.mktemp("etcd")) as cluster:
        yield cluster


def wait_hosts(hosts: Hosts, *names: str) -> None:
    """Wait until exactly these hosts are present in etcd."""
    wait_until(lambda: hosts.keys("hosts/").keys() == set(names), 60, f"{names} to be there")


def moved(hosts: Hosts, member: str, former: str, within_s: float) -> str:
    """Wait until a member executes on another host, and return that host."""
    others = [name for name in hosts.by_name if name != former]
    return hosts.wait_running(member, timeout_s=within_s, on=others)[member]


def pids(hosts: Hosts) -> dict[str, int]:
    """Return the running processes, by member."""
    executing = hosts.executing()
    return {each.member: each.pid for each in hosts.testimonies() if each.host in executing.get(each.member, ())}


def check_stays(hosts: Hosts, host: str) -> None:
    """Check that the member stays on a host after all others are back, and is restarted there with the same token."""
    wait_hosts(hosts, *NAMES)
    for each in hosts.by_name.values():
        wait_until(lambda each=each: len(each.status()["coordination"]["hosts"]) == len(NAMES), 60, "it to see all")
    _, moved = hosts.testimonies(ONE)
    psutil.Process(moved.pid).kill()
    wait_until(lambda: len(hosts.testimonies(ONE)) == 3, 60, "another process")
    last = hosts.testimonies(ONE)[-1]
    assert (last.host, last.token, overlap_s(hosts.testimonies())) == (host, moved.token, 0.0)


def power_off(host: Host) -> None:
    host.kill_all()


def lose_tree(host: Host) -> None:
    host.kill_tree()


def cut_off(host: Host) -> None:
    assert host.proxy is not None
    host.proxy.cut()


@pytest.mark.long
@pytest.mark.parametrize("lose", [power_off, pytest.param(lose_tree, marks=pytest.mark.before_release), cut_off])
def test__lost_host__its_member_has_ended_before_another_host_starts_it(
    tmp_path: Path, etcd: EtcdCluster, record_property: Callable[[str, object], None], lose: Callable[[Host], None]
) -> None:
    with run_hosts(tmp_path, etcd, ttl_s=TTL_S) as hosts:
        wait_hosts(hosts, *NAMES)
        first = hosts.wait_running(ONE)[ONE]
        lost_at = boot_now()
        lose(hosts[first])
        second = moved(hosts, ONE, first, TTL_S + START_S + 1.0)
        before, after = hosts.testimonies(ONE)
        assert before.last < after.began
        assert before.token < after.token
        gap = f"ran {before.last - lost_at:.2f} s longer, and elsewhere after {after.began - lost_at:.2f} s"
        record_property("figures", f"{lose.__name__}, lease {TTL_S} s: {gap}")
        if lose is cut_off:
            hosts[first].proxy.heal()
            check_stays(hosts, second)
        else:
            # The warden, the last process there, ends, too.
            wait_until(lambda: not hosts[first].everything(), 60, "the warden to end")


@pytest.mark.long
@pytest.mark.before_release
def test__continued_host__runs_its_member_only_until_the_kill(
    tmp_path: Path, etcd: EtcdCluster, record_property: Callable[[str, object], None]
) -> None:
    with run_hosts(tmp_path, etcd, ttl_s=TTL_S) as hosts:
        wait_hosts(hosts, *NAMES)
        first = hosts.wait_running(ONE)[ONE]
        paused = hosts[first].pause()
        moved(hosts, ONE, first, TTL_S + START_S + 1.0)
        before, after = hosts.testimonies(ONE)
        assert before.last < after.began
        resumed_at = boot_now()
        for process in reversed(paused):
            process.resume()
        wait_until(lambda: not psutil.pid_exists(before.pid), 60, "the copy that is out of date to end")
        last = hosts.testimonies(ONE)[0].last
        assert last - resumed_at < KILL_S
        record_property("figures", f"paused, lease {TTL_S} s: two copies executed for {last - resumed_at:.3f} s")
        wait_hosts(hosts, *NAMES)
        assert pids(hosts) == {ONE: after.pid}


@pytest.mark.long
def test__lost_coordinator__another_one_takes_over_and_no_other_member_moves(
    tmp_path: Path, etcd: EtcdCluster, record_property: Callable[[str, object], None]
) -> None:
    with run_hosts(tmp_path, etcd, ttl_s=TTL_S, floating="{count: 2}") as hosts:
        hosts.wait_running(ONE, "Witness/2")
        wait_hosts(hosts, *NAMES)
        lost = hosts.coordinator()
        elsewhere = {each.member: each.pid for each in hosts.testimonies() if each.host != lost}
        lost_at = boot_now()
        hosts[lost].kill_all()
        wait_until(lambda: hosts.coordinator() not in {lost, ""}, TTL_S + 1.0 + START_S, "another coordinator")
        record_property("figures", f"coordinator lost, lease {TTL_S} s: another after {boot_now() - lost_at:.2f} s")
        hosts.wait_running(ONE, "Witness/2", timeout_s=TTL_S + START_S + 1.0, on=[n for n in NAMES if n != lost])
        assert elsewhere.items() <= pids(hosts).items()
