"""Actors that die at moments, or for reasons, that no user can choose."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from support.simple_tree import SimpleTree, agent
from thespian.actors import PoisonMessage

from quaestor_actors.actors.messages.agent import AgentChanged
from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, TreeChanged

Start = Callable[..., SimpleTree]


def test__two_processes_of_one_member__the_successor_keeps_the_known_one(start: Start) -> None:
    tree = start(agent(count=1))
    known = tree.member("Worker/1")
    stray = tree.processes.start("Worker", tag=known.tag.replace(" 1 5001", " 7 5001"))
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert not stray.is_alive
    assert tree.member("Worker/1") is known
    assert not known.signals


@pytest.mark.parametrize("seed", range(0, 10, 2))
def test__configuration_changes_while_a_supervisor_starts__the_supervisor_gets_the_change(
    start: Start, seed: int
) -> None:
    tree = start(agent(), seed=seed)
    tree.kill("agent/Worker")
    for _ in range(seed):
        tree.step()
    tree.reload(replace(tree.spec, agents=(agent(count=3),)))
    tree.pass_time(1.0)
    assert tree.states == {f"Worker/{number}": "serving" for number in (1, 2, 3)}


@pytest.mark.parametrize("name", ["balancer", "agents", "prober"])
def test__crashed_actor__reports_the_reason_and_is_replaced(start: Start, name: str) -> None:
    tree = start(agent())
    before = tree.pids
    tree.send(tree.address_of(name), PoisonMessage("anything"))
    tree.pass_time(1.0)
    replaced = next(each for each in tree.status().actors if each.name == name)
    assert (replaced.state, replaced.restarts) == ("running", 1)
    told = [each for message in tree.heard if isinstance(message, TreeChanged) for each in message.actors]
    assert any(each.name == name and "a message could not be sent" in each.reason for each in told)
    assert tree.pids == before
    assert sorted(tree.discoverable) == [5001, 5002]


def test__supervisor_ends_before_it_reports_removed_members__they_disappear_from_the_status(start: Start) -> None:
    tree = start(agent(count=2))
    tree.send(tree.root, ApplyClusterSpec(spec=replace(tree.spec, agents=(agent(count=1),))))
    while True:
        tree.fates[AgentChanged] = "lost"
        tree.world.look()
        if not tree.step():
            break
    tree.fates.clear()
    assert list(tree.pids) == ["Worker/1"]
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert tree.states == {"Worker/1": "serving"}
