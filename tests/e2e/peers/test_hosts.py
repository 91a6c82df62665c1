"""Three machines keep an etcd together, and lose each other, their power and their disks."""

from __future__ import annotations

import os
import signal

import pytest
from testbed.groups import MemberProcess, processes_in
from testbed.peer_hosts import PeerHost, PeerHosts
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

ADD = "cluster.state('stock').change('apples', lambda count: count + 1, default=0)"
READ = "cluster.state('stock').read('apples')"
LEASE_S = 2


def answer(member: MemberProcess, question: str) -> object:
    """Return the answer of a member, which repeats its question while etcd does not answer."""
    return wait_until(lambda: member.ask(question).get("answer"), what=question)


def leader_of(members: list[MemberProcess]) -> int:
    """Return the number of the member that leads."""

    def leading() -> list[int]:
        return [number for number, each in enumerate(members) if each.ask("cluster.is_leader()").get("answer")]

    return wait_until(leading, what="a leader")[0]


def trouble(host: PeerHost) -> str:
    """Return what a machine says of its etcd."""
    return next((store["trouble"] or "" for store in (host.groups.show() or {}).get("stores", ())), "")


def has_lease(host: PeerHost) -> bool:
    """Return whether a machine's daemon holds a lease."""
    return any(store["lease_left_s"] for store in (host.groups.show() or {}).get("stores", ()))


def expect_trouble(host: PeerHost, words: str) -> None:
    """Wait until a machine says something of its etcd."""
    wait_until(lambda: words in trouble(host), what=words)


def test__machine_of_the_leader__is_lost_and_comes_back(hosts: PeerHosts) -> None:
    members = hosts.start(lease_s=LEASE_S)
    lost = leader_of(members)
    assert answer(members[lost], ADD) == 1
    hosts[lost].kill()
    others = [member for number, member in enumerate(members) if number != lost]
    leader_of(others)
    assert answer(others[0], ADD) == 2
    hosts[lost].boot()
    back = hosts[lost].begin(hosts=hosts.addresses)
    back.expect(joined=...)
    assert answer(back, READ) == 2


@pytest.mark.before_release
def test__peers_daemon_is_killed__its_etcd_and_the_leader_go_on(hosts: PeerHosts) -> None:
    members = hosts.start()
    leader = leader_of(members)
    etcd = processes_in(hosts[leader].folder, "etcd")
    token = answer(members[leader], "cluster.term.token")
    # The lease does not wait for the link to the other hosts, which takes seconds on a busy machine.
    host, daemon = hosts[leader], hosts[leader].groups.daemon()
    away = host.cookie.rename(host.cookie.with_suffix(".away"))
    os.kill(daemon, signal.SIGKILL)
    wait_until(lambda: has_lease(host), what="the renewal of the lease")
    away.rename(host.cookie)
    assert answer(members[leader], ADD) == 1
    assert processes_in(hosts[leader].folder, "etcd") == etcd
    assert answer(members[leader], "cluster.term and cluster.term.token") == token


@pytest.mark.before_release
def test__two_machines_with_new_disks__wait_until_an_operator_has_the_third_go_on_alone(hosts: PeerHosts) -> None:
    members = hosts.start()
    assert [answer(members[0], ADD) for _ in range(3)] == [1, 2, 3]
    for host in hosts[1:]:
        host.kill()
        host.wipe()
        host.boot()
    # Their former members may still be in the group: a lease begins anew when etcd gets another leader.
    others = [host.begin(f"new{host.number}", hosts=hosts.addresses) for host in hosts[1:]]
    expect_trouble(hosts[1], "10.77.0.1:7170 has the data, but no majority")
    (hosts[0].folder / "etcd-7170" / "alone").touch()
    for member in others:
        member.expect(joined=...)
        # etcd drops what it does not know to be confirmed by others: at most the last change.
        assert answer(member, READ) in {2, 3}


@pytest.mark.before_release
def test__firewall_between_the_etcds__is_named_with_the_port(hosts: PeerHosts) -> None:
    for host in hosts:
        host.block_port(17170)
        host.begin(hosts=hosts.addresses)
    expect_trouble(hosts[0], "no way to port 17170 of 10.77.0.2 and port 17170 of 10.77.0.3, where etcd listens")
