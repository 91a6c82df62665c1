"""How long daemons stay that keep an etcd together, and what survives when one of them ends in any way."""

from __future__ import annotations

import os
import signal

import pytest
from testbed.peer_hosts import PeerHost, PeerHosts
from testbed.waiting import wait_until

pytestmark = pytest.mark.long


def members(host: PeerHost) -> set[str]:
    """Return the members that a host knows."""
    return {each["identifier"] for each in host.groups.group().get("peers", ())}


def noted(host: PeerHost) -> str:
    """Return what a daemon has noted about etcds that it keeps for other hosts alone."""
    note = host.folder / "kept.json"
    return note.read_text() if note.exists() else ""


@pytest.mark.before_release
def test__host_without_members__keeps_its_etcd_until_all_have_ended(hosts: PeerHosts) -> None:
    for host in hosts:
        host.groups.start_daemon("--idle", "10", inside=host.prefix)
    first, second, third = hosts.start(lease_s=2)
    third.kill()
    second.kill()
    wait_until(lambda: members(hosts[0]) == {"host1"}, what="the other members to leave")
    # Its daemon stays, so that there is a majority.
    assert first.ask("cluster.state('stock').update({'apples': 5})")["answer"] is None
    for host in hosts[1:]:
        wait_until(lambda host=host: "10.77.0.1" in noted(host), what="the note for the next daemon")
    for host in hosts[1:]:
        os.kill(host.groups.daemon(), signal.SIGKILL)
    wait_until(lambda: first.ask("cluster.state('stock').read('apples')").get("answer") == 5, what="the majority")
    first.kill()
    for host in hosts:
        wait_until(lambda host=host: host.groups.show() is None, what="the end of all daemons")
