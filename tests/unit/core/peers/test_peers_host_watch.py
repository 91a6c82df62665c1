"""A host is lost after two missing answers, and each loss has its consequence in words."""

from __future__ import annotations

import pytest

from quaestor_actors.cluster.snapshot_states import EtcdHostState
from quaestor_actors.core.etcd.majority import describe_missing_majority
from quaestor_actors.core.peers.hosts import WatchedHost, record_check

SERVES, LOST, WAITS = EtcdHostState.SERVES, EtcdHostState.LOST, EtcdHostState.WAITS


def test__a_single_missing_answer_changes_nothing() -> None:
    known = WatchedHost()
    seen = []
    for now, answer in enumerate([SERVES, LOST, SERVES, LOST, LOST, LOST, WAITS, SERVES]):
        known = record_check(known, answer, now)
        seen.append((known.state, known.since))
    assert seen == [
        (SERVES, None),
        (SERVES, None),
        (SERVES, None),
        (SERVES, None),
        (LOST, 4),
        (LOST, 4),
        (WAITS, 6),
        (SERVES, 7),
    ]


@pytest.mark.parametrize(
    ("hosts", "lost", "text"),
    [
        (3, ["b"], ""),
        (3, ["c", "b"], "no majority: b and c do not answer, and 1 must come back"),
        (2, ["b"], "no majority: b does not answer, and 1 must come back"),
        (5, ["b", "c", "d", "e"], "no majority: b, c, d and e do not answer, and 2 must come back"),
        (1, [], ""),
    ],
)
def test__without_a_majority__the_missing_hosts_are_named(hosts: int, lost: list[str], text: str) -> None:
    assert describe_missing_majority(hosts, lost) == text
