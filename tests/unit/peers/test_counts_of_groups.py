"""The peers daemon keeps counters only for groups that have members."""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import Any

from quaestor_actors.core.peers.group import GroupState
from quaestor_actors.peers.parts import LazyDaemonComponents


def test__group_without_members__its_counts_are_forgotten() -> None:
    session: Any = SimpleNamespace(
        session_state=SimpleNamespace(groups={"stays": GroupState()}), state_change_counts=Counter(stays=1, gone=1)
    )
    sessions: Any = [session]
    unused: Any = SimpleNamespace(connections={}, loop=None)
    components = LazyDaemonComponents(sessions, unused)
    components.message_router.delivered_count_by_group.update(stays=2, gone=2)
    components.message_router.failed_count_by_group.update(stays=3, gone=3)
    components.forget_counts_of_ended_groups()
    assert (components.count_messages("stays"), components.count_messages("gone")) == ((2, 3), (0, 0))
    assert session.state_change_counts == {"stays": 1}
