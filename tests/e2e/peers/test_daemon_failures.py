"""The peers daemon, or its etcd, is killed or paused while members lead."""

from __future__ import annotations

import os
import signal

import psutil
import pytest
from testbed.etcd import run_etcd
from testbed.groups import Groups, run_groups
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks

KILLS = 5
LONG_LEASE_S = 30.0
"""On a very busy machine, the next daemon may need more than the usual lease."""


@pytest.mark.long
def test__the_daemon_is_killed_again_and_again__the_leader_goes_on_with_its_term(groups: Groups) -> None:
    leader, follower = (groups.start("shop", name, lease_s=LONG_LEASE_S) for name in "ab")
    leader.expect(leads=True)
    before = groups.group()
    assert before["leader"]["since"]
    for _ in range(KILLS):
        daemon = groups.daemon()
        os.kill(daemon, signal.SIGKILL)

        def is_whole(former: int = daemon) -> bool:
            shown = groups.show()
            peers = groups.group().get("peers", [])
            return shown is not None and shown["pid"] != former and [each["is_here"] for each in peers] == [True, True]

        wait_until(is_whole, what="both members at the next daemon")
        after = groups.group()
        assert (after["leader"]["token"], after["why"]) == (before["leader"]["token"], before["why"])
        assert after["leader"]["since"]
        assert [each["since"] for each in after["peers"]] == [each["since"] for each in before["peers"]]
    assert leader.ask("term.write('bills', '1')")["answer"] is None
    assert leader.changes() == []
    assert follower.changes() == []
    assert follower.ask("cluster.stats().leader_changes")["answer"] == 0


def test__the_daemons_etcd_is_killed__the_leader_goes_on_with_its_term(groups: Groups) -> None:
    leader, follower = (groups.start("shop", name, lease_s=LONG_LEASE_S) for name in "ab")
    token = leader.expect(leads=True)["token"]
    os.kill(groups.etcd(), signal.SIGKILL)
    wait_until(lambda: leader.ask("term.write('bills', '1')").get("answer", ...) is None, what="a write")
    assert groups.group()["leader"]["token"] == token
    assert leader.changes() == follower.changes() == []


@pytest.mark.long
def test__the_daemon_and_its_parent_are_killed__the_next_one_has_the_same_leader(
    groups: Groups,
) -> None:
    leader = groups.start("shop", "a", lease_s=LONG_LEASE_S)
    token = leader.expect(leads=True)["token"]
    etcd, daemon = groups.etcd(), groups.daemon()
    parent = psutil.Process(daemon).ppid()
    for pid in (parent, daemon):
        os.kill(pid, signal.SIGKILL)
    wait_until(lambda: read_start_ticks(etcd) is None, what="the end of etcd")
    wait_until(lambda: groups.group().get("peers", [{}])[0].get("is_here"), what="the member at the next daemon")
    assert groups.group()["leader"]["token"] == token


@pytest.mark.long
def test__the_daemon_hangs__its_leader_steps_down_before_a_member_elsewhere_leads(groups: Groups) -> None:
    with run_etcd(groups.folder.parent) as etcd, run_groups(groups.folder.with_name("elsewhere")) as elsewhere:
        address = [node.address for node in etcd.nodes]
        leader, other = (
            each.start("shop", name, etcd=address, lease_s=2) for each, name in ((groups, "a"), (elsewhere, "b"))
        )
        leader.expect(leads=True)
        daemon = groups.daemon()
        os.kill(daemon, signal.SIGSTOP)
        ended = leader.expect(leads=False)
        begun = other.expect(leads=True)
        assert ended["at"] < begun["at"]
        assert leader.ask("cluster.get_leader_info()")["answer"] is None
        os.kill(daemon, signal.SIGCONT)
        wait_until(lambda: leader.ask("cluster.get_leader_info().identifier").get("answer") == "b", what="the group")
        other.kill()
        leader.expect(leads=True)


@pytest.mark.long
@pytest.mark.before_release
def test__the_daemon_keeps_crashing__a_member_elsewhere_leads(groups: Groups) -> None:
    with run_etcd(groups.folder.parent) as etcd, run_groups(groups.folder.with_name("elsewhere")) as elsewhere:
        address = [node.address for node in etcd.nodes]
        leader, other = (
            each.start("shop", name, etcd=address, lease_s=5) for each, name in ((groups, "a"), (elsewhere, "b"))
        )
        leader.expect(leads=True)

        def crash_after_renewal() -> bool:
            if groups.group():
                os.kill(groups.daemon(), signal.SIGKILL)
            return any(each["leads"] for each in other.changes())

        wait_until(crash_after_renewal, timeout_s=60, what="another leader")
        assert leader.expect(leads=False)["at"] < other.expect(leads=True)["at"]
        assert "this one takes a new lease" in (groups.folder / "daemon.log").read_text()
