"""Operators see which of the hosts that keep an etcd together is missing, and what this means."""

from __future__ import annotations

import json

import pytest
from testbed.command_line import quaestor
from testbed.peer_hosts import PeerHost, PeerHosts
from testbed.waiting import wait_until

pytestmark = pytest.mark.long


def run(host: PeerHost, *arguments: str) -> str:
    """Return what a command prints on a host."""
    return quaestor(*arguments, environment={"QUAESTOR_PEERS_DIR": str(host.folder)}).out


def expect(host: PeerHost, *texts: str) -> None:
    wait_until(lambda: all(text in run(host, "peers") for text in texts), what=f"{texts} in the list")


def read_changes(host: PeerHost, other: PeerHost) -> list[str]:
    """Return the states that a host has recorded of another one."""
    events = json.loads(run(host, "events", "host", "-o", "json"))["events"]
    return [each["after"] for each in events if each["subject"] == f"host at {other.address}:7170"]


@pytest.mark.before_release
def test__hosts_that_are_missing__are_named_with_the_consequence(
    hosts: PeerHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Nothing between the hosts takes this way.
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    first, second, third = hosts
    members = [host.begin(hosts=hosts.addresses, lease_s=2) for host in (first, second)]
    expect(first, f"the first start needs all hosts at once, and {third.address}:7170 does not answer")
    expect(first, "not joined yet: shop/host1 (pid ")
    for member in (*members, third.begin(hosts=hosts.addresses, lease_s=2)):
        member.expect(joined=...)
    third.kill()
    expect(first, f"host {third.address}:7170 ", "the other 2 of 3 hosts keep the groups going", "leads")
    second.kill()
    lost = f"{second.address}:7170 and {third.address}:7170 do not answer"
    expect(first, f"no member here leads: no majority: {lost}, and 1 must come back")
    # The majority is missed at once, but a host counts as lost only after two checks.
    wait_until(lambda: read_changes(first, second)[-1:] == ["lost"], what="the second host to be lost")
    second.boot()
    second.begin(hosts=hosts.addresses, lease_s=2).expect(joined=...)
    expect(first, "the other 2 of 3 hosts")
    wait_until(lambda: read_changes(first, second)[-2:] == ["lost", "answers"], what="the second host to be back")
