"""Registrations that the registry sends to the balancer in several messages."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.registry import registry_actor

Start = Callable[..., SimpleTree]


def test__registrations_in_several_messages__the_balancer_waits_for_all_and_drops_removed_ones(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(registry_actor, "MAX_REGISTRATIONS_PER_MESSAGE", 1)
    spec = agent(count=3)
    tree = start(spec)
    tree.kill("balancer")
    handed_out = set()
    while tree.step():
        handed_out.add(tuple(sorted(tree.discoverable)))
    assert handed_out == {(), (5001, 5002, 5003)}
    tree.reload(replace(tree.spec, agents=(replace(spec, process_count=1),)))
    tree.pass_time(1.0)
    assert sorted(tree.discoverable) == [5001]
