"""The process that runs the supervisors of all agents: what happens to one, and what happens to all."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest
from support.simple_tree import SimpleTree, agent

from quaestor_actors.actors.messages.agent import ConfigureAgent
from quaestor_actors.actors.messages.launcher import TreeChanged
from quaestor_actors.core.agent.rules import CONCURRENT_STARTS_PER_CPU
from quaestor_actors.core.agent.start_slots import MAX_START_SLOT_HOLD_S
from quaestor_actors.core.member.state import Health

Start = Callable[..., SimpleTree]
OTHER = agent("Other", count=1, first_port=6001)


def restarts(tree: SimpleTree) -> dict[str, int]:
    return {each.name: each.restarts for each in tree.status().actors if each.name.startswith("agent")}


def reported(tree: SimpleTree) -> set[str]:
    """Return the actors whose restarts the launcher has heard of."""
    changes = [each for message in tree.heard if isinstance(message, TreeChanged) for each in message.actors]
    return {each.name for each in changes if each.restarts}


@pytest.mark.parametrize("seed", range(5))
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


def test__suspended_carrier__is_found_and_replaced(start: Start) -> None:
    tree = start(agent(), OTHER)
    before = tree.pids
    tree.hang(tree.process_of_actor("agents"))
    tree.pass_time(15.0)
    assert restarts(tree) == {"agents": 1, "agent/Worker": 1, "agent/Other": 1}
    assert tree.pids == before


def test__start_on_a_busy_machine__gets_the_time_back_that_others_have_taken(start: Start) -> None:
    tree = start(agent(count=1, startup_deadline_s=8.0), first=Health.NOT_SERVING)
    process = tree.member("Worker/1")
    tree.world.waited_s[process.pid] = 30.0
    tree.pass_time(37.0)
    assert tree.member("Worker/1") is process
    tree.pass_time(2.0)
    assert "did not serve within 8 s" in tree.shown("Worker/1").reason
    assert not process.is_alive


@pytest.mark.parametrize("health", [Health.SERVING, Health.NOT_SERVING])
def test__start_while_the_prober_hangs__is_judged_by_the_next_prober(start: Start, health: Health) -> None:
    tree = start(agent(count=1, startup_deadline_s=3.0), first=Health.NOT_SERVING)
    process = tree.member("Worker/1")
    prober = tree.process_of_actor("prober")
    tree.hang(prober)
    tree.world.healths[process.start_ticks] = health
    tree.pass_time(4.0)
    assert process.is_alive
    tree.pass_time(16.0)
    assert not prober.is_alive
    assert process.is_alive == (health is Health.SERVING)


def test__many_agents_start__their_members_take_turns_but_a_failed_one_is_replaced_at_once(start: Start) -> None:
    most = CONCURRENT_STARTS_PER_CPU * (os.cpu_count() or 1)
    agents = [agent(f"Svc{n}", count=1, first_port=7000 + n, startup_deadline_s=60.0) for n in range(most + 3)]
    tree = start(*agents, first=Health.NOT_SERVING)
    assert len(tree.members) == most
    first, second = list(tree.members)[:2]
    tree.world.healths[tree.member(first).start_ticks] = Health.SERVING
    tree.settle()
    assert len(tree.members) == most + 1
    tree.processes.exit(tree.member(first), 1)
    tree.settle()
    assert first in tree.members
    tree.processes.exit(tree.member(second), 1)
    tree.pass_time(MAX_START_SLOT_HOLD_S)
    assert len(tree.members) == len(agents)


def test__agent_with_its_own_limit__waits_for_no_other_agent(start: Start) -> None:
    most = CONCURRENT_STARTS_PER_CPU * (os.cpu_count() or 1)
    agents = [agent(f"Svc{n}", count=1, first_port=7000 + n, startup_deadline_s=60.0) for n in range(most)]
    own = agent("Own", count=4, first_port=8000, start_concurrency=4, startup_deadline_s=60.0)
    tree = start(*agents, own, first=Health.NOT_SERVING)
    assert len(tree.members) == most + 4
