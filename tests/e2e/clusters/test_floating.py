"""Floating agents on three hosts with a real etcd: their places, and the takeover when a host is lost."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import psutil
import pytest
from support.discovery import discovery
from testbed.cluster import WORKER
from testbed.etcd import EtcdCluster, run_etcd
from testbed.floating_hosts import NAMES, Host, Hosts, boot_now, overlap_s, run_hosts
from testbed.namespaces import why_not
from testbed.waiting import wait_until

TTL_S = 4
"""The time of leases that healthy hosts keep even on a very busy machine."""
START_S = 5.0
"""The longest start of a member, a Python program on a very busy machine."""
LONG_TTL_S = 30
"""The time of leases whose end no test waits for."""
KILL_S = 2.0
"""The longest time until a killed process has ended, on a very busy machine."""
ONE = "Witness/1"
NO_NAMESPACES = why_not()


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


@pytest.mark.long
def test__three_hosts__run_each_member_once_and_one_host_coordinates(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, floating="{count: 3}") as hosts:
        hosts.wait_running(ONE, "Witness/2", "Witness/3")
        wait_hosts(hosts, *NAMES)
        assert hosts.coordinator() in NAMES
        assert overlap_s(hosts.testimonies()) == 0.0
        for name in NAMES:
            view = hosts[name].status()["coordination"]
            assert (view["host"], view["trouble"]) == (name, "")


@pytest.mark.long
def test__host_that_stops_in_order__its_members_run_elsewhere_at_once(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, names=("a1", "a2"), ttl_s=LONG_TTL_S) as hosts:
        wait_hosts(hosts, "a1", "a2")
        first = hosts.wait_running(ONE)[ONE]
        assert hosts[first].stop() == 0
        last = moved(hosts, ONE, first, START_S)
        assert hosts.keys("hosts/").keys() == {last}
        assert not hosts[first].everything()
        assert hosts[last].stop() == 0
        assert hosts.keys("") == {f"slots/{ONE}": last, "agreement": hosts.keys("")["agreement"]}
        assert not hosts[last].everything()
        before, after = hosts.testimonies(ONE)
        assert before.last < after.began
        assert before.token < after.token


def let_pass(seconds: float) -> None:
    """Wait while nothing should happen."""
    until = boot_now() + seconds
    wait_until(lambda: boot_now() > until, seconds + 60, "time to pass")


def power_off(host: Host) -> None:
    host.kill_all()


def lose_tree(host: Host) -> None:
    host.kill_tree()


def cut_off(host: Host) -> None:
    assert host.proxy is not None
    host.proxy.cut()


@pytest.mark.long
@pytest.mark.parametrize("lose", [power_off, lose_tree, cut_off])
def test__lost_host__its_member_has_ended_before_another_host_starts_it(
    tmp_path: Path, etcd: EtcdCluster, record_property: Callable[[str, object], None], lose: Callable[[Host], None]
) -> None:
    with run_hosts(tmp_path, etcd, ttl_s=TTL_S) as hosts:
        wait_hosts(hosts, *NAMES)
        first = hosts.wait_running(ONE)[ONE]
        lost_at = boot_now()
        lose(hosts[first])
        moved(hosts, ONE, first, TTL_S + START_S + 1.0)
        before, after = hosts.testimonies(ONE)
        assert before.last < after.began
        assert before.token < after.token
        gap = f"ran {before.last - lost_at:.2f} s longer, and elsewhere after {after.began - lost_at:.2f} s"
        record_property("figures", f"{lose.__name__}, lease {TTL_S} s: {gap}")
        # The warden, the last process there, ends, too.
        if lose is not cut_off:
            wait_until(lambda: not hosts[first].everything(), 60, "the warden to end")


@pytest.mark.long
@pytest.mark.skipif(bool(NO_NAMESPACES), reason=NO_NAMESPACES)
def test__host_without_network__its_member_has_ended_before_another_host_starts_it(
    tmp_path: Path, etcd: EtcdCluster, record_property: Callable[[str, object], None]
) -> None:
    with run_hosts(tmp_path, etcd, ttl_s=TTL_S, with_namespaces=True) as hosts:
        wait_hosts(hosts, *NAMES)
        first = hosts.wait_running(ONE)[ONE]
        cable = hosts[first].namespace
        assert cable is not None
        lost_at = boot_now()
        cable.cut()
        second = moved(hosts, ONE, first, TTL_S + START_S + 1.0)
        before, after = hosts.testimonies(ONE)
        assert before.last < after.began
        gap = f"ran {before.last - lost_at:.2f} s longer, and elsewhere after {after.began - lost_at:.2f} s"
        record_property("figures", f"cable pulled out, lease {TTL_S} s: {gap}")
        cable.heal()
        wait_hosts(hosts, *NAMES)
        let_pass(2 * TTL_S)
        assert hosts.executing() == {ONE: [second]}
        assert len(hosts.testimonies()) == 2


@pytest.mark.long
def test__hanging_coordinator_actor__its_members_end_in_spite_of_their_supervisor(
    tmp_path: Path, etcd: EtcdCluster
) -> None:
    with run_hosts(tmp_path, etcd, ttl_s=TTL_S) as hosts:
        wait_hosts(hosts, *NAMES)
        first = hosts.wait_running(ONE)[ONE]
        hung = psutil.Process(hosts[first].actor_pid("coordinator"))
        hung.suspend()
        second = moved(hosts, ONE, first, TTL_S + START_S + 1.0)
        let_pass(TTL_S)
        assert hosts.executing() == {ONE: [second]}
        assert overlap_s(hosts.testimonies()) == 0.0
        hung.resume()
        wait_hosts(hosts, *NAMES)
        let_pass(2 * TTL_S)
        assert hosts.executing() == {ONE: [second]}
        assert len(hosts.testimonies()) == 2


@pytest.mark.long
def test__returning_host__no_member_moves_again(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, ttl_s=TTL_S) as hosts:
        wait_hosts(hosts, *NAMES)
        first = hosts.wait_running(ONE)[ONE]
        cut = hosts[first].proxy
        assert cut is not None
        cut.cut()
        moved(hosts, ONE, first, TTL_S + START_S + 1.0)
        coordinator = wait_until(hosts.coordinator, 10, "a coordinator")
        running = pids(hosts)
        cut.heal()
        wait_hosts(hosts, *NAMES)
        let_pass(2 * TTL_S)
        assert (pids(hosts), hosts.coordinator()) == (running, coordinator)
        assert len(hosts.testimonies()) == 2


@pytest.mark.long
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


@pytest.mark.long
def test__floating_service__is_found_on_the_host_that_took_over(tmp_path: Path, etcd: EtcdCluster) -> None:
    started = f"executablePath: {WORKER}, commandLineArguments: 'Worker {{Port}}', hostName: localhost"
    worker = f"- {{agentType: Worker, {started}, serviceNames: [Worker], floating: {{}}}}"
    more = worker, "- {agentType: LoadBalancer, hostName: 127.0.0.1, ports: [BALANCER_PORT]}"
    with run_hosts(tmp_path, etcd, names=("a1", "a2"), ttl_s=TTL_S, more_agents=more) as hosts, ExitStack() as stack:
        ports = {name: host.balancer_port for name, host in hosts.by_name.items()}
        clients = {name: stack.enter_context(discovery(port)) for name, port in ports.items()}
        wait_hosts(hosts, "a1", "a2")
        found = [wait_until(client.all_or_nothing, 60, "the service") for client in clients.values()]
        assert found[0] == found[1]
        first = wait_until(lambda: hosts.keys("claims/").get("Worker/1"), 60, "a claim")
        (second,) = {"a1", "a2"} - {first}
        hosts[first].kill_all()
        client = clients[second]
        wait_until(
            lambda: client.all_or_nothing() not in ([], found[0]), TTL_S + START_S + 1.0, "the service elsewhere"
        )
        assert len(client.all()) == 1


@pytest.mark.long
def test__lost_actors__no_member_is_replaced(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, names=("a1",), ttl_s=LONG_TTL_S) as hosts:
        hosts.wait_running(ONE)
        running, host = pids(hosts), hosts["a1"]
        for name in ("coordinator", "agent/Witness", "root"):
            former = host.actor_pid(name)
            psutil.Process(former).kill()
            wait_until(lambda name=name, former=former: host.actor_is_replaced(name, former), 60, f"another {name}")
        wait_until(host.wardens, 60, "the warden")[0].kill()
        let_pass(2.0)
        assert pids(hosts) == running
        assert len(wait_until(host.wardens, 60, "another warden")) == 1


@pytest.mark.long
def test__ended_member__restarts_on_the_same_host(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, names=("a1", "a2"), ttl_s=LONG_TTL_S) as hosts:
        hosts.wait_running(ONE)
        first = hosts.testimonies(ONE)[0]
        psutil.Process(first.pid).kill()
        wait_until(lambda: len(hosts.testimonies(ONE)) == 2, 60, "another process")
        second = hosts.testimonies(ONE)[1]
        assert (second.host, second.token) == (first.host, first.token)


@pytest.mark.long
def test__changed_count__takes_effect_and_no_remaining_member_moves(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, names=("a1", "a2"), ttl_s=LONG_TTL_S, floating="{count: 2}") as hosts:
        hosts.wait_running(ONE, "Witness/2")
        before = pids(hosts)
        _scale(hosts, 4)
        hosts.wait_running(*(f"Witness/{number}" for number in range(1, 5)))
        _scale(hosts, 1)
        hosts.wait_running(ONE)
        assert pids(hosts) == {ONE: before[ONE]}
        wait_until(lambda: hosts.keys("slots/").keys() == hosts.keys("claims/").keys() == {ONE}, 60, "the keys to go")


def _scale(hosts: Hosts, count: int) -> None:
    for host in hosts.by_name.values():
        host.floating = f"{{count: {count}}}"
        host.configure_floating()
        assert host.launcher is not None
        host.launcher.send_signal(signal.SIGHUP)


@pytest.mark.long
def test__long_outage_of_the_store__ends_floating_members_until_it_returns(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, names=("a1", "a2"), ttl_s=TTL_S) as hosts:
        hosts.wait_running(ONE)
        for host in hosts.by_name.values():
            cut_off(host)
        wait_until(lambda: not hosts.executing(), 60, "everything to end")
        for host in hosts.by_name.values():
            assert host.proxy is not None
            host.proxy.heal()
        hosts.wait_running(ONE)
        assert overlap_s(hosts.testimonies()) == 0.0
