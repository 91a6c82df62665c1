"""A change that would move an item of `memberValues` between floating members."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from support.simple_tree import agent, cluster

from quaestor_actors.core.changes.plan import build_plan
from quaestor_actors.core.spec import AgentSpec, Floating, StopSpec


def trainer(values: str, name: str = "W", **changes: Any) -> AgentSpec:
    stop = StopSpec(deadline_s=2.0)
    return agent(name, count=len(values), ports=(), member_values=tuple(values), stop=stop, **changes)


def test__value_of_a_floating_member__cannot_move_in_one_change() -> None:
    old = trainer("ab", floating=Floating(agent="W", count=2), numbers=())
    refusals = [
        build_plan(cluster(old), cluster(replace(old, member_values=tuple(each)))).refusal for each in ("ba", "ax")
    ]
    assert "the value of W/1 cannot go to W/2" in (refusals[0] or "")
    assert refusals[1] is None
