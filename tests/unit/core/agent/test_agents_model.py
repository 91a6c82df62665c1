"""Agents that give up or are done, in any order and at any time: which start afresh, and when the cluster ends."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from support.profiles import examples

from quaestor_actors.core.agent.report import AgentReport
from quaestor_actors.core.restart import AutoShutdown, Intensity, Strategy
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.core.states import AgentPhase
from quaestor_actors.core.tree import cluster_agents
from quaestor_actors.core.tree.cluster_agents import AgentReported, RestartAgent, StopCluster

NAMES = ("C", "A", "B")
PERIOD_S = 20.0

agents = st.tuples(
    *(
        st.builds(AgentSpec, agent_type=st.just(name), essential=st.sampled_from([False, False, True]), significant=...)
        for name in NAMES
    )
)
specifications = st.builds(
    ClusterSpec,
    name=st.just("model"),
    agents=agents,
    strategy=...,
    auto_shutdown=...,
    intensity=st.builds(Intensity, limit=st.integers(0, 3), period_s=st.just(PERIOD_S)),
)
phase_reports = st.tuples(
    st.sampled_from([0.0, 1.0, PERIOD_S - 1.0, PERIOD_S]), st.sampled_from(NAMES), st.sampled_from(AgentPhase)
)


@settings(max_examples=examples(300))
@given(spec=specifications, reports=st.lists(phase_reports, max_size=12))
def test__agents_report_phases__start_afresh_and_end_the_cluster_as_configured(
    spec: ClusterSpec, reports: list[tuple[float, str, AgentPhase]]
) -> None:
    state, now = cluster_agents.create_cluster_agents(spec), 100.0
    phases = dict.fromkeys(NAMES, AgentPhase.WAITING)
    gave_up_at: list[float] = []
    is_ending = False
    for after_s, name, phase in reports:
        now += after_s
        is_change, phases[name] = phases[name] is not phase, phase
        state, effects = cluster_agents.decide(state, AgentReported(agent=name, report=AgentReport(phase=phase)), now)
        afresh = [each.agent for each in effects if isinstance(each, RestartAgent)]
        ends = [each.is_failure for each in effects if isinstance(each, StopCluster)]
        expected_afresh: list[str] = []
        expected_ends: list[bool] = []
        agent = next(each for each in spec.agents if each.agent_type == name)
        if is_change and not is_ending and phase is AgentPhase.GAVE_UP and agent.essential:
            expected_ends = [True]
        elif is_change and not is_ending and phase is AgentPhase.GAVE_UP:
            gave_up_at = [*(at for at in gave_up_at if now - at < PERIOD_S), now]
            if len(gave_up_at) <= spec.intensity.limit:
                expected_afresh = [name, *companions(spec.strategy, name)]
        elif is_change and not is_ending and phase is AgentPhase.DONE and is_over(spec, agent, phases):
            expected_ends = [False]
        assert (afresh, ends) == (expected_afresh, expected_ends)
        is_ending = is_ending or bool(ends)


def companions(strategy: Strategy, name: str) -> list[str]:
    after = NAMES[NAMES.index(name) + 1 :]
    others = [other for other in NAMES if other != name]
    return {Strategy.ONE_FOR_ONE: [], Strategy.ONE_FOR_ALL: others, Strategy.REST_FOR_ONE: [*after]}[strategy]


def is_over(spec: ClusterSpec, agent: AgentSpec, phases: dict[str, AgentPhase]) -> bool:
    if not agent.significant or spec.auto_shutdown is AutoShutdown.NEVER:
        return False
    all_done = all(phases[each.agent_type] is AgentPhase.DONE for each in spec.agents if each.significant)
    return spec.auto_shutdown is AutoShutdown.ANY_SIGNIFICANT or all_done
