"""Whatever has happened to an agent: a start that is foretold is one for which the decision asks, too."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import event, given, settings
from hypothesis import strategies as st
from support.agent_story import create_agent_state
from support.profiles import examples

from quaestor_actors.core.agent.quick_restart import predict_restarts
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentStartRequested,
    AgentState,
    AgentStopRequested,
    Event,
    RestartMember,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent
from quaestor_actors.core.member.state import (
    DrainRequested,
    Effect,
    Health,
    HealthReported,
    MemberRules,
    ProcessExited,
    ProcessSpawned,
    SpawnProcess,
    StopRequested,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy

NAMES = ("W/1", "W/2", "W/3")
ENDS = ("killed by SIGKILL", "killed by SIGTERM", "exited with code 0")

rules_of_agents = st.builds(
    MemberRules,
    has_health_check=st.sampled_from([False, False, True]),
    restart=st.sampled_from([RestartType.PERMANENT, RestartType.PERMANENT, *RestartType]),
    strategy=st.sampled_from([Strategy.ONE_FOR_ONE, *Strategy]),
    intensity=st.sampled_from([None, Intensity(limit=2, period_s=60.0)]),
    backoff=st.sampled_from([Backoff(initial_s=0.0), Backoff(stable_s=5.0)]),
    auto_shutdown=st.sampled_from(AutoShutdown),
    essential=st.booleans(),
    start_concurrency=st.sampled_from([None, 1, 2]),
)
names = st.sampled_from(NAMES)
ends = st.tuples(st.just("ends"), st.dictionaries(names, st.sampled_from(ENDS), min_size=1))
happenings = st.one_of(
    *[ends] * 6,
    st.tuples(st.just("health"), st.tuples(names, st.sampled_from(Health))),
    st.tuples(st.just("stopped"), names),
    st.tuples(st.just("drained"), names),
    st.tuples(st.just("restarted"), names),
    st.tuples(st.just("all replaced"), st.none()),
    st.tuples(st.just("cluster stops"), st.none()),
)


@settings(max_examples=examples(2000))
@given(rules=rules_of_agents, story=st.lists(st.tuples(st.sampled_from([0.0, 3.0, 9.0]), happenings), max_size=12))
def test__foretold_start__is_asked_for(rules: MemberRules, story: list[tuple[float, tuple[str, object]]]) -> None:
    now = 0.0
    state = carried_out(create_agent_state(dict.fromkeys(NAMES, "")), [AgentStartRequested()], now, rules)
    for pause, (kind, what) in story:
        now += pause
        if kind != "ends":
            state = carried_out(state, [_event(kind, what, state)], now, rules)
            continue
        assert isinstance(what, dict)
        live = {name: reason for name, reason in what.items() if state.members[name].process is not None}
        exits = {name: _exit(state, name, reason) for name, reason in live.items()}
        foretold = predict_restarts(state, exits, now, rules) if exits else ()
        event(f"{len(foretold)} starts")
        # The words come later, and change nothing.
        explained = {name: replace(fact, reason=f"full disk; {fact.reason}", error="E") for name, fact in exits.items()}
        facts = [ToMember(name, fact) for name, fact in explained.items()]
        # A failed member starts again even while the members of other agents take all turns.
        _, effects = decide_agent(state, facts, now, rules, 0.5, free_starts=0)
        assert set(foretold) <= set(effects)
        state = carried_out(state, facts, now, rules)


def test__members_that_serve__start_again_at_once() -> None:
    rules = MemberRules(has_health_check=False)
    state = carried_out(create_agent_state(dict.fromkeys(NAMES, "")), [AgentStartRequested()], 0.0, rules)
    exits = {name: _exit(state, name, ENDS[0]) for name in NAMES[:2]}
    assert predict_restarts(state, exits, 1.0, rules) == tuple(
        SpawnProcess(member_id=name, incarnation=2) for name in NAMES[:2]
    )


def carried_out(state: AgentState, events: list[Event], now: float, rules: MemberRules) -> AgentState:
    """Return the group after events, and after all starts that follow from them."""
    while events:
        state, effects = decide_agent(state, events, now, rules, 0.5)
        events = [ToMember(each.member_id, _spawned(each)) for each in _starts(effects)]
    return state


def _starts(effects: tuple[Effect, ...]) -> list[SpawnProcess]:
    return [each for each in effects if isinstance(each, SpawnProcess)]


def _spawned(start: SpawnProcess) -> ProcessSpawned:
    return ProcessSpawned(
        incarnation=start.incarnation, process=ProcessId(pid=start.incarnation, start_ticks=1), port=5000
    )


def _exit(state: AgentState, name: str, reason: str) -> ProcessExited:
    return ProcessExited(incarnation=state.members[name].incarnation, reason=reason, is_normal=reason.endswith(" 0"))


def _event(kind: str, what: object, state: AgentState) -> Event:
    match kind, what:
        case "health", (str(name), Health() as health):
            fact = HealthReported(incarnation=state.members[name].incarnation, health=health, detail="")
            return ToMember(name, fact)
        case "stopped", str(name):
            return ToMember(name, StopRequested(reason="stopped by hand"))
        case "drained", str(name):
            return ToMember(name, DrainRequested(reason="drained by hand"))
        case "restarted", str(name):
            return RestartMember(member_id=name, reason="restarted by hand")
        case "all replaced", _:
            return AgentRestartRequested(reason="with others")
        case _:
            return AgentStopRequested(reason="cluster stop")
