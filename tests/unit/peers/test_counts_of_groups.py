"""The peers daemon keeps counters only for groups that have members."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import Any

from quaestor_actors.core.peers.group import GroupState
from quaestor_actors.peers.parts import LazyParts


def test__group_without_members__its_counts_are_forgotten() -> None:
    session: Any = SimpleNamespace(
        state=SimpleNamespace(groups={"stays": GroupState()}), state_changes=Counter(stays=1, gone=1)
    )
    sessions: Any = [session]
    unused: Any = SimpleNamespace(connections={}, loop=None)
    components = LazyParts(sessions, unused)
    components.router.delivered.update(stays=2, gone=2)
    components.router.failed.update(stays=3, gone=3)
    components.forget_ended_groups()
    assert (components.count_messages("stays"), components.count_messages("gone")) == ((2, 3), (0, 0))
    assert session.state_changes == {"stays": 1}
