"""The root's work grows no faster than the number of its agents, and a change reaches only those that it changes."""

from __future__ import annotations

import cProfile
from dataclasses import replace

import pytest
from support.simple_tree import agent
from support.tree_changes import TreeChanges

from quaestor_actors.actors.messages.launcher import ApplyClusterSpec, ApplySpecDifference
from quaestor_actors.actors.messages.supervision import ActorCrashed
from quaestor_actors.core.agent.report import AgentReport
from quaestor_actors.core.changes import progress
from quaestor_actors.core.changes.planning import plan_change
from quaestor_actors.core.changes.verdict import ConfigurationChange
from quaestor_actors.core.chunked_map import CHUNK_SIZE
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Condition
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.core.tree import child_actors, cluster_agents, readiness


def count_calls(work, *arguments) -> int:
    """Return how many functions of Python some work calls, where each step of a generator counts."""
    with cProfile.Profile(builtins=False) as profile:
        work(*arguments)
    return sum(each.callcount for each in profile.getstats())


def build_cluster(count: int) -> ClusterSpec:
    after = (("A0", Condition.SERVING),)
    agents = (AgentSpec(agent_type=f"A{n}", executable="sleep", depends_on=after if n else ()) for n in range(count))
    return ClusterSpec(name="many", agents=tuple(agents))


def start_and_stop_supervisors(spec: ClusterSpec) -> None:
    names = [each.agent_type for each in spec.agents]
    carried = (child_actors.ChildSpec(name=n, stop_rank=0, stop_deadline_s=5, carrier="agents") for n in names)
    carrier = child_actors.ChildSpec(name="agents", stop_rank=1, stop_deadline_s=5)
    state = child_actors.create_supervisor_state([carrier, *carried])
    for event in (
        child_actors.StartChildren(),
        *(child_actors.ChildReady(name=name, incarnation=1, pid=1) for name in ("agents", *names)),
        child_actors.StopChildren(),
        *(child_actors.ChildEnded(name=name, incarnation=1) for name in (*names, "agents")),
    ):
        state, effects = child_actors.decide(state, event, 0.0)
        child_actors.compute_next_deadline(state)
    assert effects == (child_actors.ReportAllStopped(),)


def prove_first_configuration(spec: ClusterSpec) -> None:
    cluster, change = cluster_agents.create_cluster_agents(spec), ConfigurationChange(number=1, previous_spec=None)
    state = progress.follow_change(None, change, awaited_one_offs=())
    agents = progress.select_agents(change, spec)
    report = AgentReport(
        phase=AgentPhase.RUNNING, met_conditions=frozenset(Condition), change=1, finished=max(progress.TrialStage)
    )
    for name in agents:
        assert state.verdict is None
        cluster, _ = cluster_agents.decide(cluster, cluster_agents.AgentReported(agent=name, report=report), 0.0)
        state = progress.advance(state, cluster, agents, ())
    assert state.verdict is not None


def tell_systemd(spec: ClusterSpec) -> None:
    state = readiness.create_readiness(spec, now=0.0, watchdog_interval_s=None)
    state, _ = readiness.decide_readiness(state, readiness.RootMessageReceived(), 0.0)
    for each in spec.agents:
        event = readiness.MemberStatesChanged(states={f"{each.agent_type}/1": MemberState.SERVING})
        state, _ = readiness.decide_readiness(state, event, 0.0)
    assert state.has_announced_ready


@pytest.mark.parametrize("work", [start_and_stop_supervisors, prove_first_configuration, tell_systemd])
def test__five_times_the_agents__take_at_most_six_times_the_calls(work):
    few, many = (count_calls(work, build_cluster(count * CHUNK_SIZE)) for count in (1, 5))

    assert many <= 6 * few


def test__plan_of_one_changed_agent__takes_a_few_calls_for_each_other_agent():
    def count_calls_of_plan(count):
        old = build_cluster(count)
        new = replace(old, agents=(*old.agents[:5], replace(old.agents[5], arguments="2"), *old.agents[6:]))
        plan_change(old, None, old, {})
        return count_calls(plan_change, old, None, new, {})

    assert count_calls_of_plan(310) - count_calls_of_plan(10) <= 10 * 300


def test__change_of_one_agent__reaches_no_other_supervisor(start):
    stays, old = agent("Stays", count=1), agent("Changes", count=1, ports=(), arguments="1")
    tree = start(stays, old)
    tree.pass_time(1.0)
    plan, pids = tree.actors["agent/Stays"].plan, tree.pids

    changes = TreeChanges(tree)
    changes.begin(stays, replace(old, arguments="2"))
    tree.pass_time(30.0)
    changes.commit()

    assert [name for name, pid in tree.pids.items() if pid != pids[name]] == ["Changes/1"]
    assert tree.actors["agent/Stays"].plan is plan


def test__difference_after_a_lost_one__ends_the_root_instead_of_being_applied(start):
    tree = start(agent("Old", count=1))
    new = ApplyClusterSpec(spec=replace(tree.spec, agents=(agent("New", count=1),)))

    tree.send(tree.root, ApplySpecDifference.build(new, (), 2))
    tree.pass_time(1.0)

    (crash,) = (each for each in tree.heard if isinstance(each, ActorCrashed))
    assert "got configuration message 2 after 0" in crash.reason
    assert list(tree.pids) == ["Old/1"]
