"""Actors that end or crash at any moment: the others go on, and a successor takes over."""

from __future__ import annotations

import shutil
import signal
from collections.abc import Callable
from dataclasses import replace

import pytest
from support.simple_tree import SimpleTree, agent
from thespian.actors import PoisonMessage

from quaestor_actors.actors.messages.agent import AgentChanged, MemberCommand
from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, TreeChanged
from quaestor_actors.core.member.state import Health

Start = Callable[..., SimpleTree]


def test__killed_agent_supervisor__its_successor_adopts_and_starts_nothing(start: Start) -> None:
    tree = start(agent())
    before = tree.pids
    for _ in range(3):
        tree.kill("agent/Worker")
        tree.pass_time(1.0)
    assert tree.pids == before
    assert tree.states == {"Worker/1": "serving", "Worker/2": "serving"}
    assert len(tree.spawned) == 2
    tree.processes.exit(tree.member("Worker/1"))
    tree.settle()
    failed = tree.shown("Worker/1")
    assert failed.reason.startswith("ended; exit status unknown")
    assert failed.failed_at is not None
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    after = tree.shown("Worker/1")
    assert (after.failed_at, after.last_failure) == (failed.failed_at, failed.last_failure)


@pytest.mark.parametrize("seed", range(10))
def test__agent_supervisor_ends_just_after_a_start__its_successor_finds_the_member(start: Start, seed: int) -> None:
    tree = start(agent(), seed=seed)
    tree.dies_after = ("agent/Worker", 0)
    tree.processes.exit(tree.member("Worker/1"))
    tree.pass_time(1.0)
    assert tree.dies_after is None
    (process,) = tree.starts_of("Worker/1")[1:]
    assert tree.shown("Worker/1").pid == process.pid
    assert tree.shown("Worker/1").state == "serving"
    assert tree.discoverable[5001].incarnation == 2


def test__killed_root__members_are_adopted_and_stopped_ones_stay_stopped(start: Start) -> None:
    tree = start(agent(count=3))
    tree.command(MemberCommand.STOP, "Worker/2")
    before = tree.pids
    assert sorted(before) == ["Worker/1", "Worker/3"]
    tree.kill("root")
    tree.pass_time(5.0)
    assert tree.incarnation == 2
    assert tree.pids == before
    assert tree.states == {"Worker/1": "serving", "Worker/2": "stopped", "Worker/3": "serving"}
    assert sorted(tree.discoverable) == [5001, 5003]


def test__pid_of_a_lost_member_is_used_again__the_other_process_is_left_alone(start: Start) -> None:
    tree = start(agent(count=1))
    former = tree.member("Worker/1")
    tree.kill("agent/Worker")
    tree.processes.exit(former)
    tree.processes.next_pid = former.pid
    stranger = tree.processes.start("other")
    assert stranger.pid == former.pid
    tree.pass_time(1.0)
    assert tree.shown("Worker/1").state == "serving"
    assert tree.member("Worker/1") is not stranger
    assert not stranger.signals


def test__killed_registry__its_successor_gets_all_registrations_and_clients_notice_nothing(start: Start) -> None:
    tree = start(agent())
    before = tree.discoverable
    tree.kill("registry")
    while tree.step():
        assert tree.discoverable == before
    tree.pass_time(3.0)
    assert tree.discoverable == before
    tree.processes.exit(tree.member("Worker/1"))
    tree.settle()
    assert tree.discoverable[5001].incarnation == 2


def test__two_processes_of_one_member__the_successor_keeps_the_known_one(start: Start) -> None:
    tree = start(agent(count=1))
    known = tree.member("Worker/1")
    stray = tree.processes.start("Worker", tag=known.tag.replace(" 1 5001", " 7 5001"))
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert not stray.is_alive
    assert tree.member("Worker/1") is known
    assert not known.signals


def test__full_disk__members_keep_running_and_are_found_by_their_marks(start: Start) -> None:
    tree = start(agent())
    shutil.rmtree(tree.directory / "agents")
    tree.processes.exit(tree.member("Worker/1"))
    tree.settle()
    before = tree.pids
    assert set(tree.states.values()) == {"serving"}
    tree.kill("agent/Worker")
    tree.pass_time(1.0)
    assert tree.pids == before
    assert set(tree.states.values()) == {"serving"}
    assert sorted(tree.discoverable) == [5001, 5002]


@pytest.mark.parametrize("seed", range(10))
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


def test__actors_that_keep_crashing__the_root_gives_up_and_the_guardian_starts_a_new_tree(start: Start) -> None:
    tree = start(agent())
    before = tree.pids
    for _ in range(40):
        for name in ("registry", "balancer", "agent/Worker"):
            if name in tree.actors and tree.incarnation == 1:
                tree.kill(name)
        tree.pass_time(0.3)
    tree.pass_time(20.0)
    assert tree.incarnation == 2
    assert tree.pids == before
    assert sorted(tree.discoverable) == [5001, 5002]


def test__replaced_prober__watches_every_member_again(start: Start) -> None:
    tree = start(agent())
    tree.kill("prober")
    tree.pass_time(1.0)
    tree.world.healths[tree.member("Worker/2").start_ticks] = Health.NOT_SERVING
    tree.settle()
    assert tree.shown("Worker/2").reason.startswith("the test says not_serving; unhealthy")


def test__replaced_supervisor__registers_only_serving_members(start: Start) -> None:
    tree = start(agent())
    tree.world.healths[tree.member("Worker/1").start_ticks] = Health.UNREACHABLE
    tree.settle()
    tree.kill("agent/Worker")
    while tree.step():
        assert 5001 not in tree.discoverable
    assert sorted(tree.discoverable) == [5002]


def test__command_while_a_supervisor_is_replaced__its_successor_carries_it_out(start: Start) -> None:
    tree = start(agent())
    for _ in range(2):
        tree.kill("agent/Worker")
        tree.settle()
    assert "agent/Worker" not in tree.actors, "it is backing off"
    tree.command(MemberCommand.STOP, "Worker/2")
    tree.pass_time(1.0)
    assert tree.states == {"Worker/1": "serving", "Worker/2": "stopped"}
    assert list(tree.pids) == ["Worker/1"]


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


def test__agent_removed_while_its_supervisor_backs_off__its_members_end_and_are_deregistered(start: Start) -> None:
    tree = start(agent("Store", count=1, first_port=6001), agent())
    for _ in range(2):
        tree.kill("agent/Store")
        tree.settle()
    assert "agent/Store" not in tree.actors, "it is backing off"
    tree.reload(replace(tree.spec, agents=tree.spec.agents[1:]))
    tree.pass_time(30.0)
    assert list(tree.members) == ["Worker/1", "Worker/2"]
    assert sorted(tree.discoverable) == [5001, 5002]


@pytest.mark.parametrize("after", range(14))
def test__root_ends_while_an_agent_is_removed__its_members_end(start: Start, after: int) -> None:
    tree = start(agent("Store", count=1, first_port=6001), agent())
    before = tree.pids
    tree.member("Store/1").ignores = {signal.SIGTERM}
    tree.dies_after = ("root", after)
    tree.reload(replace(tree.spec, agents=tree.spec.agents[1:]))
    tree.pass_time(1.0)
    tree.kill("root")
    tree.pass_time(60.0)
    assert tree.pids == {name: before[name] for name in ("Worker/1", "Worker/2")}
    assert len(tree.spawned) == 3, "no member was started for that"
    assert set(tree.states) == {"Worker/1", "Worker/2"}
    assert "agent/Store" not in tree.actors


def test__removed_agent_is_configured_again_after_the_root_has_ended__it_serves_again(start: Start) -> None:
    tree = start(agent("Store", count=1, first_port=6001), agent())
    whole = tree.spec
    tree.member("Store/1").ignores = {signal.SIGTERM}
    tree.reload(replace(whole, agents=whole.agents[1:]))
    tree.kill("root")
    tree.pass_time(1.0)
    tree.reload(whole)
    tree.pass_time(60.0)
    assert tree.states == {"Store/1": "serving", "Worker/1": "serving", "Worker/2": "serving"}


def test__cluster_stops_while_the_carrier_of_the_supervisors_backs_off__all_members_end(start: Start) -> None:
    tree = start(agent())
    for _ in range(2):
        tree.kill("agents")
        tree.settle()
    assert "agents" not in tree.actors, "it is backing off"
    tree.stop()
    tree.pass_time(30.0)
    assert tree.has_stopped
    assert not tree.members
