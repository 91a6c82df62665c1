"""The agents of a cluster among each other: dependencies, restarts together, and the end of the cluster."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path

import pytest
from support.agent_story import create_agent_state

from quaestor_actors.core.agent.report import AgentReport, build_agent_report
from quaestor_actors.core.agent.state import AgentStartRequested
from quaestor_actors.core.agent.supervision import decide_agent
from quaestor_actors.core.member.state import Member, MemberRules
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import AutoShutdown, Intensity, Strategy
from quaestor_actors.core.spec import AgentSpec, ClusterSpec, Condition
from quaestor_actors.core.states import AgentPhase, MemberState
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.core.tree.cluster_agents import (
    AgentReported,
    ClusterReconfigured,
    RestartAgent,
    SendDependencies,
    StopCluster,
)

STARTED, SERVING, COMPLETED = Condition
ROOT = Path(__file__).parents[4]


def agent(name: str, *depends_on: tuple[str, Condition]) -> AgentSpec:
    return AgentSpec(agent_type=name, depends_on=depends_on)


THREE = ClusterSpec(name="demo", agents=(agent("A"), agent("B"), agent("C")), intensity=Intensity(limit=1, period_s=60))


class Story:
    """Passes the reports of agents on, and remembers the effects of the last one."""

    def __init__(self, spec: ClusterSpec) -> None:
        self.cluster = cluster_agents.create_cluster_agents(spec)
        self.now = 100.0
        self.effects: tuple[cluster_agents.Effect, ...] = ()

    def tell(self, event: cluster_agents.Event, *, after_s: float = 0.0) -> Story:
        self.now += after_s
        self.cluster, self.effects = cluster_agents.decide(self.cluster, event, self.now)
        return self

    def met_conditions(self, name: str, *conditions: Condition) -> Story:
        return self.tell(
            AgentReported(
                agent=name, report=AgentReport(phase=AgentPhase.RUNNING, met_conditions=frozenset(conditions))
            )
        )

    def phase(self, name: str, phase: AgentPhase, *, after_s: float = 0.0) -> Story:
        return self.tell(AgentReported(agent=name, report=AgentReport(phase=phase, reason="why")), after_s=after_s)

    @property
    def opened(self) -> list[str]:
        told = [effect.agent for effect in self.effects if isinstance(effect, SendDependencies)]
        return [name for name in told if self.cluster.agents[name].depends_on]

    @property
    def afresh(self) -> list[str]:
        return [effect.agent for effect in self.effects if isinstance(effect, RestartAgent)]


# Gates


def test__gate__no_dependencies__is_open_from_the_start() -> None:
    assert [each.dependencies.are_met for each in cluster_agents.create_cluster_agents(THREE).agents.values()] == [
        True
    ] * 3


@pytest.mark.parametrize("condition", Condition)
def test__gate__condition_reached__opens_once(condition: Condition) -> None:
    story = Story(replace(THREE, agents=(agent("A"), agent("B", ("A", condition)))))
    assert story.cluster.agents["B"].waits_for == (f"A ({condition.value})",)
    assert story.met_conditions("A", *(set(Condition) - {condition})).effects == ()
    assert story.met_conditions("A", condition).opened == ["B"]
    assert story.met_conditions("A").met_conditions("A", condition).effects == ()


def test__gate__several_dependencies__waits_for_all() -> None:
    story = Story(replace(THREE, agents=(agent("A"), agent("B"), agent("C", ("A", SERVING), ("B", STARTED)))))
    assert story.met_conditions("A", SERVING).effects == ()
    assert story.cluster.agents["C"].waits_for == ("B (started)",)
    assert story.met_conditions("B", STARTED).opened == ["C"]


def test__gate__dependency_is_no_longer_configured__opens() -> None:
    gated = agent("B", ("A", SERVING))
    story = Story(replace(THREE, agents=(agent("A"), gated)))
    assert story.tell(ClusterReconfigured(spec=replace(THREE, agents=(gated,)))).opened == ["B"]


def test__gate__new_dependency_of_an_open_agent__leaves_it_open() -> None:
    story = Story(THREE)
    story.tell(ClusterReconfigured(spec=replace(THREE, agents=(agent("A"), agent("B", ("A", SERVING))))))
    assert story.cluster.agents["B"].dependencies.are_met


def test__gate__while_the_cluster_ends__stays_closed() -> None:
    essential = replace(agent("C"), essential=True)
    story = Story(replace(THREE, agents=(agent("A"), agent("B", ("A", COMPLETED)), essential)))
    assert story.phase("C", AgentPhase.GAVE_UP).met_conditions("A", COMPLETED).effects == ()


def test__report__of_an_unknown_agent__changes_nothing() -> None:
    story = Story(THREE)
    before = story.cluster
    assert story.phase("X", AgentPhase.GAVE_UP).cluster == before


# The report of an agent


def report(*members: Member, phase: AgentPhase = AgentPhase.RUNNING) -> AgentReport:
    state = create_agent_state({each.member_id: "f1" for each in members})
    return build_agent_report(replace(state, phase=phase, members={each.member_id: each for each in members}))


UP = {"process": ProcessId(pid=1, start_ticks=1)}
SERVES = Member(member_id="W/1", state=MemberState.SERVING, process=UP["process"])
STARTS = Member(member_id="W/2", state=MemberState.STARTING, process=UP["process"])
DONE = Member(member_id="W/3", state=MemberState.STOPPED, completed=True, should_run=False)


def test__report_of__group__all_members_must_have_reached_it() -> None:
    assert report(SERVES).met_conditions == {STARTED, SERVING}
    assert report(SERVES, STARTS).met_conditions == {STARTED}
    assert report(SERVES, DONE).met_conditions == {STARTED}
    assert report(DONE).met_conditions == {STARTED, COMPLETED}
    assert report(replace(DONE, completed=False)).met_conditions == frozenset()


def test__report_of__foreign_process_of_another_user__has_started() -> None:
    assert STARTED in report(replace(SERVES, process=None, foreign=True)).met_conditions


def test__report_of__waiting_group__has_reached_nothing() -> None:
    assert report(SERVES, phase=AgentPhase.WAITING).met_conditions == frozenset()


def test__report_of__group_that_gave_up__carries_its_reason() -> None:
    state = decide_agent(create_agent_state({"W/1": "f1"}), [AgentStartRequested()], 0.0, MemberRules(), 0.5)[0]
    found = build_agent_report(replace(state, phase=AgentPhase.GAVE_UP, reason="too many restarts"))
    assert (found.phase, found.reason) == (AgentPhase.GAVE_UP, "too many restarts")


# Agents that gave up


def test__gave_up__essential_agent__ends_the_cluster_as_failed() -> None:
    story = Story(replace(THREE, agents=(agent("A"), replace(agent("B"), essential=True)))).phase(
        "B", AgentPhase.GAVE_UP
    )
    assert story.effects == (StopCluster(reason="the essential agent B gave up: why", is_failure=True),)
    assert story.phase("A", AgentPhase.GAVE_UP).effects == ()


def test__gave_up__no_intensity__stays_failed() -> None:
    assert Story(replace(THREE, intensity=Intensity(limit=0, period_s=60))).phase("A", AgentPhase.GAVE_UP).effects == ()


def test__gave_up__reported_again__counts_once() -> None:
    story = Story(THREE).phase("A", AgentPhase.GAVE_UP)
    assert story.effects == (RestartAgent(agent="A", reason="agent A gave up and is started afresh: why"),)
    assert story.phase("A", AgentPhase.GAVE_UP).effects == ()


def test__gave_up__more_often_than_the_intensity_allows__stays_failed_until_the_window_slides() -> None:
    story = Story(THREE).phase("A", AgentPhase.GAVE_UP).phase("A", AgentPhase.RUNNING)
    assert story.phase("A", AgentPhase.GAVE_UP, after_s=59).afresh == []
    assert story.phase("A", AgentPhase.RUNNING).phase("A", AgentPhase.GAVE_UP, after_s=61).afresh == ["A"]


def test__gave_up__one_for_one__leaves_other_agents_alone() -> None:
    assert Story(THREE).phase("B", AgentPhase.GAVE_UP).afresh == ["B"]


def test__gave_up__one_for_all__all_agents_start_afresh() -> None:
    assert Story(replace(THREE, strategy=Strategy.ONE_FOR_ALL)).phase("B", AgentPhase.GAVE_UP).afresh == ["B", "A", "C"]


def test__gave_up__rest_for_one__later_agents_start_afresh() -> None:
    assert Story(replace(THREE, strategy=Strategy.REST_FOR_ONE)).phase("B", AgentPhase.GAVE_UP).afresh == ["B", "C"]


# Auto shutdown


def significant(auto_shutdown: AutoShutdown) -> Story:
    agents = (replace(agent("A"), significant=True), replace(agent("B"), significant=True), agent("C"))
    return Story(replace(THREE, agents=agents, auto_shutdown=auto_shutdown))


OVER = "auto shutdown: agent {} is done (why)"


def test__done__any_significant__ends_the_cluster_in_order() -> None:
    story = significant(AutoShutdown.ANY_SIGNIFICANT).phase("A", AgentPhase.DONE)
    assert story.effects == (StopCluster(reason=OVER.format("A"), is_failure=False),)
    assert story.phase("B", AgentPhase.DONE).effects == ()


def test__done__all_significant__ends_the_cluster_with_the_last() -> None:
    story = significant(AutoShutdown.ALL_SIGNIFICANT)
    assert story.phase("A", AgentPhase.DONE).effects == ()
    assert story.phase("B", AgentPhase.DONE).effects == (StopCluster(reason=OVER.format("B"), is_failure=False),)


@pytest.mark.parametrize("auto_shutdown", AutoShutdown)
def test__done__agent_that_is_not_significant__ends_nothing(auto_shutdown: AutoShutdown) -> None:
    assert significant(auto_shutdown).phase("C", AgentPhase.DONE).effects == ()


def test__done__never__ends_nothing() -> None:
    assert significant(AutoShutdown.NEVER).phase("A", AgentPhase.DONE).phase("B", AgentPhase.DONE).effects == ()


# Order of the stop


def test__stop_ranks__dependent_agents_stop_first() -> None:
    agents = (agent("A"), agent("B", ("A", SERVING)), agent("C", ("B", SERVING)), agent("D", ("A", SERVING)))
    assert cluster_agents.compute_stop_ranks(agents) == {"A": 2, "B": 1, "C": 0, "D": 1}


def test__stop_ranks__each_agent_needs_all_before_it__takes_each_one_once() -> None:
    agents = [agent(f"A{number}", *((f"A{each}", SERVING) for each in range(number))) for number in range(100)]
    assert list(cluster_agents.compute_stop_ranks(agents).values()) == list(range(100))[::-1]


def test__stop_ranks__no_dependencies__all_at_once() -> None:
    assert cluster_agents.compute_stop_ranks([agent("A"), agent("B"), agent("C", ("X", SERVING))]) == {
        "A": 0,
        "B": 0,
        "C": 0,
    }


# docs/internals/development.md


def test__documented_tests__all_exist() -> None:
    page = (ROOT / "docs" / "internals" / "development.md").read_text()
    named = set(re.findall(r"`(test__\w+)`", page))
    existing = {
        name
        for path in (ROOT / "tests").rglob("test_*.py")
        for name in re.findall(r"^def (test__\w+)\(", path.read_text(), re.MULTILINE)
    }
    assert named
    assert not named - existing


def test__agent_fails__all_that_it_needs_are_suspected_until_it_serves() -> None:
    story = Story(replace(THREE, agents=(agent("A"), agent("B", ("A", SERVING)), agent("C", ("B", SERVING)))))
    for is_failing in (True, False):
        story.tell(AgentReported(agent="C", report=AgentReport(phase=AgentPhase.RUNNING, is_failing=is_failing)))
        suspected = [name for name, each in story.cluster.agents.items() if each.dependencies.is_suspected]
        assert suspected == ["A", "B"] * is_failing
        assert {SendDependencies(agent="A"), SendDependencies(agent="B")} <= set(story.effects)
