"""The process that runs the supervisors of all agents: what happens to one, and what happens to all."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.profiles import seeds
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import ConfigureAgent
from quaestor_actors.actors.messages.launcher import TreeChanged

Start = Callable[..., SimpleTree]
OTHER = agent("Other", count=1, first_port=6001)


def restarts(tree: SimpleTree) -> dict[str, int]:
    return {each.name: each.restarts for each in tree.status().actors if each.name.startswith("agent")}


def reported(tree: SimpleTree) -> set[str]:
    """Return the actors whose restarts the launcher has heard of."""
    changes = [each for message in tree.heard if isinstance(message, TreeChanged) for each in message.actors]
    return {each.name for each in changes if each.restarts}


@pytest.mark.parametrize("seed", seeds(2))
def test__exception_in_one_supervisor__restarts_that_one_alone_and_no_member(start: Start, seed: int) -> None:
    tree = start(agent(), OTHER, seed=seed)
    before = tree.pids
    for number in (1, 2):
        # It has no plan, which is a bug of the sender.
        tree.send(tree.address_of("agent/Worker"), ConfigureAgent(plan=None))  # type: ignore[arg-type]
        tree.pass_time(1.0)
        assert restarts(tree) == {"agents": 0, "agent/Worker": number, "agent/Other": 0}
    assert tree.pids == before
    assert len(tree.spawned) == 3
    assert set(tree.states.values()) == {"serving"}
    assert sorted(tree.discoverable) == [5001, 5002, 6001]
    assert reported(tree) == {"agent/Worker"}
    supervisor = next(each for each in tree.status().actors if each.name == "agent/Worker")
    assert "'NoneType' object has no attribute" in supervisor.reason
    tree.processes.exit(tree.member("Worker/1"))
    tree.pass_time(5.0)
    assert set(tree.states.values()) == {"serving"}


def test__killed_carrier__no_member_is_restarted_and_only_one_loss_is_reported(start: Start) -> None:
    tree = start(agent(), OTHER)
    before = tree.pids
    tree.kill("agents")
    while tree.step():
        assert sorted(tree.discoverable) == [5001, 5002, 6001]
    tree.pass_time(1.0)
    assert tree.pids == before
    assert restarts(tree) == {"agents": 1, "agent/Worker": 1, "agent/Other": 1}
    assert reported(tree) == {"agents"}
