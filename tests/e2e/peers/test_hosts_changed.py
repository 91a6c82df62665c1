"""Operators name other machines than before, and the etcd of the machines follows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from testbed.groups import MemberProcess
from testbed.peer_hosts import PeerHost, PeerHosts, run_peer_hosts, why_impossible
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

ADD = "cluster.state('stock').change('apples', lambda count: count + 1, default=0)"


@pytest.fixture
def four(tmp_path: Path) -> Iterator[PeerHosts]:
    """Give four machines; skip if this machine cannot make them."""
    if (why := why_impossible()) is not None:
        pytest.skip(why)
    with run_peer_hosts(tmp_path, 4) as found:
        yield found


def restart(hosts: Sequence[PeerHost], members: Sequence[MemberProcess], addresses: list[str]) -> list[MemberProcess]:
    """Start one member after the other again, with another list of hosts."""
    started = []
    for host, member in zip(hosts, members, strict=True):
        member.kill()
        started.append(host.begin(hosts=addresses))
        started[-1].expect(joined=...)
    return started


def answer(member: MemberProcess, question: str) -> object:
    """Return the answer of a member, which repeats its question while etcd does not answer."""
    return wait_until(lambda: member.ask(question).get("answer"), what=question)


@pytest.mark.before_release
def test__machine_that_is_replaced__gives_its_place_to_the_new_one(four: PeerHosts) -> None:
    before, after = four.addresses[:3], [*four.addresses[:2], four.addresses[3]]
    members = [host.begin(hosts=before) for host in four[:3]]
    for member in members:
        member.expect(joined=...)
    assert answer(members[0], ADD) == 1
    four[2].kill()
    first, _ = restart(four[:2], members[:2], after)
    new = four[3].begin(hosts=after)
    new.expect(joined=...)
    assert answer(new, ADD) == 2
    # The former one is back with its data, and its services do not know of the change.
    four[2].boot()
    four[2].begin(hosts=before)
    text = f"{four.addresses[0]}:7170 names other hosts"
    wait_until(lambda: text in str(four[2].groups.show()), what=text)
    # The new one counts for the majority.
    four[1].kill()
    assert answer(first, ADD) == 3
