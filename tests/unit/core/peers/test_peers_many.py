"""The work of the peers daemon for each member does not grow with the number of members."""

from __future__ import annotations

import sys
from types import FrameType

import pytest
from unit.core.peers.many_peers import ManyPeers

from quaestor_actors.core.peers import keys
from quaestor_actors.core.peers.session_state import HeartbeatReceived


def calls_for_each(members: int, groups: int) -> float:
    """Return how many functions are called for each member that joins, gives a sign of life, and ends."""
    daemon, calls = ManyPeers(), 0

    def count(_frame: FrameType, event: str, _arg: object) -> None:
        nonlocal calls
        calls += event in {"call", "c_call"}

    sys.setprofile(count)
    try:
        for number in range(members):
            daemon.join(number, f"group {number % groups}")
        for number in range(members):
            daemon.on(HeartbeatReceived(number=number))
        for number in range(members):
            daemon.end(number)
    finally:
        sys.setprofile(None)
    assert daemon.told["ChangeStore"] == 2 * members + groups
    assert not daemon.store.listing(keys.GROUP_KEYS_PREFIX).entries
    assert not daemon.state.follower.hashes
    assert not daemon.state.members
    return calls / members


@pytest.mark.parametrize(("members", "groups"), [(200, 1), (200, 20)])
def test__work_for_a_member__is_the_same_among_hundreds(members: int, groups: int) -> None:
    assert calls_for_each(members, groups) < 1.2 * calls_for_each(20, max(1, groups // 10))
