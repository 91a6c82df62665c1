"""There is a prober where members are checked, and only there."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from support.simple_tree import SimpleTree, agent

from quaestor_actors.core.member.state import Health
from quaestor_actors.core.probe import ProbeKind, ProbeSpec

Start = Callable[..., SimpleTree]


def test__checks_are_configured_later__a_prober_begins_to_watch(start: Start) -> None:
    tree = start(agent(probe=ProbeSpec(kind=ProbeKind.NONE)))
    assert tree.states == {"Worker/1": "serving", "Worker/2": "serving"}
    assert "prober" not in tree.actors
    tree.reload(replace(tree.spec, agents=(agent(),)))
    tree.pass_time(3.0)
    assert "prober" in tree.actors
    assert tree.states == {"Worker/1": "serving", "Worker/2": "serving"}
    tree.world.healths[tree.member("Worker/2").start_ticks] = Health.NOT_SERVING
    tree.settle()
    assert tree.shown("Worker/2").reason.startswith("the test says not_serving; unhealthy")
