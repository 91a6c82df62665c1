"""The checks of `quaestor chaos`, with invented snapshots of processes."""

from __future__ import annotations

import math
from dataclasses import replace

import pytest

from quaestor_actors.actors.messages.view import ActorView, AgentView, MemberView, RegistryView, TreeView
from quaestor_actors.chaos.checks import (
    DEAD_GRACE_S,
    RECHECK_AFTER_S,
    DiscoveryAnswer,
    StaleAnswerChecker,
    describe_duplicates,
    explain_unhealthy,
)
from quaestor_actors.chaos.plan import FaultTargetRole
from quaestor_actors.chaos.processes import ObservedProcess, ProcessSnapshot
from quaestor_actors.chaos.report import ChaosRunReport, align_columns
from quaestor_actors.chaos.sampling import (
    MAX_DESCRIPTOR_GROWTH,
    MIN_SAMPLES,
    UsageSample,
    compute_trend,
)
from quaestor_actors.core.spec import AgentSpec, BalancerSpec, ClusterSpec

PORT = 5161
TIMEOUT_S = 2.0
SPEC = ClusterSpec(
    name="c",
    agents=(AgentSpec(agent_type="Worker", executable="/w", ports=(PORT,), service_names=("Worker",)),),
    balancer=BalancerSpec(),
)
WORKER = ObservedProcess(pid=10, start_ticks=1, parent_pid=1, role=FaultTargetRole.MEMBER, name="Worker/1", port=PORT)
HUNG = replace(WORKER, is_stopped=True)
OTHERS = tuple(
    ObservedProcess(pid=pid, start_ticks=1, parent_pid=1, role=role, name=name)
    for pid, (role, name) in enumerate(
        [
            (FaultTargetRole.LAUNCHER, "launcher"),
            (FaultTargetRole.ACTOR_SYSTEM, "actor system"),
            (FaultTargetRole.ROOT, "root"),
            (FaultTargetRole.AGENT, "agents"),
        ],
        start=1,
    )
)


def seen(at: float, *processes: ObservedProcess) -> ProcessSnapshot:
    return ProcessSnapshot(taken_at=at, processes=processes)


def answer(asked_at: float, *ports: int) -> DiscoveryAnswer:
    return DiscoveryAnswer(asked_at=asked_at, answered_at=asked_at + 0.001, service="Worker", ports=frozenset(ports))


def judged(*story: ProcessSnapshot | DiscoveryAnswer, judged_since: float = -math.inf) -> list[str]:
    staleness = StaleAnswerChecker(response_timeout_s=TIMEOUT_S)
    staleness.checked_since = judged_since
    wrong: list[str] = []
    for each in story:
        match each:
            case ProcessSnapshot():
                wrong += staleness.check(each)
            case DiscoveryAnswer():
                staleness.add_answer(each)
    return wrong


def tree(**fields: object) -> TreeView:
    member = MemberView(
        member="Worker/1",
        state="serving",
        reason="",
        since=0,
        pid=10,
        host="localhost",
        port=PORT,
        restarts=0,
        incarnation=1,
    )
    actors = tuple(
        ActorView(name=name, parent=None, state="running", reason="", since=0, pid=pid, restarts=0)
        for name, pid in (("root", 3), ("agents", 4), ("registry", 4), ("agent/Worker", 4))
    )
    registry = RegistryView(store="memory", state="following", since=0, reason="", locations=1, registered=1)
    agent = AgentView(agent="Worker", phase="running", reason="", waits_for=())
    made = TreeView(
        cluster="c",
        actors=actors,
        agents=(agent,),
        members=(member,),
        balancer_address="127.0.0.1:5150",
        registry=registry,
    )
    return replace(made, **fields)  # type: ignore[arg-type]  # the caller's fields are the class's own


def with_other_supervisor() -> TreeView:
    """Return a tree whose answer names another process for the agent's supervisor than the one that runs it."""
    actors = tree().actors
    return tree(actors=(*actors[:-1], replace(actors[-1], pid=9)))


def test__answer__names_a_live_member__is_valid() -> None:
    assert judged(seen(0, WORKER), answer(1, PORT), seen(2, WORKER)) == []


def test__answer__names_a_dead_member_within_the_limit__is_valid() -> None:
    assert judged(seen(0, WORKER), seen(1), answer(1 + DEAD_GRACE_S, PORT), seen(9)) == []


def test__answer__names_a_dead_member_later__is_a_violation() -> None:
    (wrong,) = judged(seen(0, WORKER), seen(1), answer(1.1 + DEAD_GRACE_S, PORT), seen(9))
    assert f"names port {PORT}, which had been dead for 2.1 s" in wrong


def test__answer__dead_member_is_back_in_the_next_snapshot__is_valid() -> None:
    assert judged(seen(0, WORKER), seen(1), answer(5, PORT), seen(6, WORKER)) == []


def test__answer__names_a_hung_member__is_a_violation_after_the_balancers_timeout() -> None:
    known_s = DEAD_GRACE_S + RECHECK_AFTER_S + TIMEOUT_S
    assert judged(seen(0, WORKER), seen(1, HUNG), answer(1 + known_s, PORT), seen(99, HUNG)) == []
    assert judged(seen(0, WORKER), seen(1, HUNG), answer(1.1 + known_s, PORT), seen(99, HUNG)) != []


def test__answer__names_a_port_without_a_process_for_long__is_a_violation() -> None:
    assert (
        judged(
            seen(0, WORKER),
            answer(1, 9),
            seen(1.5, WORKER),
            answer(1.1 + DEAD_GRACE_S, 9),
            seen(9, WORKER),
        )
        != []
    )


def test__answer__after_a_fault_in_the_balancer__age_counts_from_its_end() -> None:
    story = (seen(0, WORKER), seen(1), answer(10, PORT), seen(11))
    assert judged(*story, judged_since=9) == []
    assert judged(*story, judged_since=5) != []


def test__supervisor_that_waited_for_the_system__is_found_in_a_process_of_its_own() -> None:
    alone = ObservedProcess(pid=5, start_ticks=1, parent_pid=1, role=FaultTargetRole.AGENT, name="agents/Worker")
    snapshot = seen(0, *OTHERS, alone)
    assert snapshot.find_actor("agent/Worker") == alone
    assert snapshot.find_actor("agent/Other") == snapshot.find_actor("registry") == snapshot.find_by_name("agents")
    assert snapshot.find_actor("balancer") is None


def test__two_processes_of_a_member__in_two_snapshots__are_a_violation() -> None:
    both = (WORKER, replace(WORKER, pid=11))
    assert describe_duplicates(seen(0, *both), seen(1, *both)) == ["Worker/1 has 2 live processes: pids 10, 11"]
    # In one snapshot, one process may be ending and its successor beginning.
    assert describe_duplicates(seen(0, *both), seen(1, WORKER)) == []
    assert describe_duplicates(seen(0, *both), seen(1, WORKER, replace(WORKER, pid=12))) == []


def test__healthy_cluster__has_no_problem() -> None:
    assert explain_unhealthy(SPEC, tree(), seen(0, WORKER, *OTHERS), {"Worker": frozenset({PORT})}) is None


@pytest.mark.parametrize(
    ("shown", "there", "told", "why"),
    [
        (None, (WORKER, *OTHERS), {PORT}, "does not answer"),
        (tree(members=()), (WORKER, *OTHERS), {PORT}, "Worker/1 is missing in the status"),
        (tree(), OTHERS, {PORT}, "should serve as pid 10, but is not running"),
        (tree(), (HUNG, *OTHERS), {PORT}, "should serve"),
        (tree(), (WORKER, *OTHERS[1:]), {PORT}, "the launcher does not run"),
        (tree(), (WORKER, *OTHERS[:-1]), {PORT}, "agents should be pid 4, but is not running"),
        (with_other_supervisor(), (WORKER, *OTHERS), {PORT}, "agent/Worker should be pid 9, but is agents (pid 4)"),
        (tree(), (WORKER, *OTHERS, replace(OTHERS[2], pid=99)), {PORT}, "root runs 2 times"),
        (tree(), (WORKER, *OTHERS), set(), "clients find Worker at the ports []"),
        (tree(registry=None), (WORKER, *OTHERS), {PORT}, "the status lacks the registry"),
    ],
)
def test__unhealthy_cluster__names_the_problem(
    shown: TreeView | None, there: tuple[ObservedProcess, ...], told: set[int], why: str
) -> None:
    assert why in (explain_unhealthy(SPEC, shown, seen(0, *there), {"Worker": frozenset(told)}) or "")


def test__growth__of_descriptors__is_reported() -> None:
    def series(last: int) -> list[UsageSample]:
        return [UsageSample(descriptors=10 if n < 9 else last, memory_mb=50) for n in range(MIN_SAMPLES)]

    assert compute_trend("root", series(10 + MAX_DESCRIPTOR_GROWTH)).growth is None
    assert "root has 19 descriptors, after at most 10" in (
        compute_trend("root", series(11 + MAX_DESCRIPTOR_GROWTH)).growth or ""
    )
    assert compute_trend("root", series(99)[1:]).growth is None


def test__growth__of_memory__is_reported() -> None:
    samples = [UsageSample(descriptors=10, memory_mb=50 + 2 * n) for n in range(MIN_SAMPLES)]
    assert "MB at the beginning" in (compute_trend("root", samples).growth or "")


def test__verdict__broken__has_the_command_that_repeats_the_run() -> None:
    verdict = ChaosRunReport(
        seed=5,
        command="quaestor chaos --seed 5",
        seconds=1,
        steps=(),
        broken=("Worker/1 has 2 live processes",),
        trends=(),
        asked=0,
        answered=0,
        interrupted=False,
        evidence=None,
    )
    assert not verdict.has_passed
    assert "BROKEN\n  Worker/1 has 2 live processes\nrepeat it with: quaestor chaos --seed 5" in verdict.to_text()


def test__aligned__pads_all_but_the_last() -> None:
    assert align_columns(("A", "B"), [("long", "x"), ("s", "longer")]) == ["A     B", "long  x", "s     longer"]
