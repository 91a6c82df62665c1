"""A tree at rest sends no messages."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.core.tree.child_actors import HEARTBEAT_TIMEOUT_S


def test__actors_that_beat__get_no_pings(start: Callable[..., SimpleTree], monkeypatch: pytest.MonkeyPatch) -> None:
    tree = start(agent())
    sent: list[str] = []
    monkeypatch.setattr(tree.bystander, "sees_message", lambda _sender, message: sent.append(type(message).__name__))
    tree.world.do_actors_beat = True
    tree.pass_time(2 * HEARTBEAT_TIMEOUT_S)
    assert "LivenessCheck" in sent
    sent.clear()
    tree.pass_time(100.0)
    assert sent == []
