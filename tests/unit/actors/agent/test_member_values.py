"""No two processes of an agent have the same item of `memberValues`, whatever a change does to the list."""

from __future__ import annotations

import signal
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from support.simple_tree import SimpleTree, agent, cluster
from support.tree_changes import TreeChanges

from quaestor_actors.actors.messages.agent import MemberCommand
from quaestor_actors.core.agent.launch import LaunchSpec
from quaestor_actors.core.changes.plan import build_plan
from quaestor_actors.core.spec import AgentSpec, Floating, StopSpec

Start = Callable[..., SimpleTree]


def trainer(values: str, name: str = "W", **changes: Any) -> AgentSpec:
    stop = StopSpec(deadline_s=2.0)
    return agent(name, count=len(values), ports=(), member_values=tuple(values), stop=stop, **changes)


def watch_values(tree: SimpleTree) -> Callable[[], list[str]]:
    """Make members slow to stop, and fail as soon as a value runs twice. Return a function that lists the values."""
    values = dict(zip((each.pid for each in tree.spawned), tree.spec.agents[0].member_values, strict=True))
    spawn = tree.processes.spawn

    def list_values() -> list[str]:
        return sorted(values[each.pid] for each in tree.spawned if each.is_alive)

    def spawn_and_check(spec: LaunchSpec, **others: Any) -> Any:
        if spec.member_value in list_values():
            tree.bystander.objections.append(f"{spec.member_value} runs twice")
        watched = spawn(spec, **others)
        values[watched.process.pid] = spec.member_value
        tree.processes.process(watched.process.pid).ignores.add(signal.SIGTERM)
        return watched

    for each in tree.spawned:
        each.ignores.add(signal.SIGTERM)
    tree.processes.spawn = spawn_and_check
    return list_values


@pytest.mark.parametrize("is_good", [True, False])
@pytest.mark.parametrize(("values", "name"), [("bca", "W"), ("bc", "W"), ("zabc", "W"), ("xya", "W"), ("abc", "X")])
def test__change__and_the_way_back__run_no_value_twice(start: Start, values: str, name: str, *, is_good: bool) -> None:
    tree = start(trainer("abc"))
    list_values, changes = watch_values(tree), TreeChanges(tree)
    changes.begin(trainer(values, name))
    for _ in range(12):
        tree.pass_time(2.1)
    changes.commit() if is_good else changes.roll_back()
    for _ in range(6):
        tree.pass_time(2.1)
    assert list_values() == sorted(values if is_good else "abc")
    assert set(tree.states.values()) == {"serving"}


def test__stopped_member__whose_value_moves__stays_stopped(start: Start) -> None:
    tree = start(trainer("ab"))
    tree.command(MemberCommand.STOP, "W/2")
    TreeChanges(tree).begin(trainer("ba"), stopped=("W/2",))
    tree.pass_time(10.0)
    assert tree.states == {"W/1": "serving", "W/2": "stopped"}


def test__value_of_a_floating_member__cannot_move_in_one_change() -> None:
    old = trainer("ab", floating=Floating(agent="W", count=2), numbers=())
    refusals = [
        build_plan(cluster(old), cluster(replace(old, member_values=tuple(each)))).refusal for each in ("ba", "ax")
    ]
    assert "the value of W/1 cannot go to W/2" in (refusals[0] or "")
    assert refusals[1] is None
