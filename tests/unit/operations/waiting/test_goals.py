"""The goals of commands: when members reach them, when they cannot any more, and which members block the rest."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.listings import LIMITED, NOW, SHOWN, host, member

from quaestor_actors.actors.messages.view import AgentView, HostView, MemberView, TreeView
from quaestor_actors.core.changes.plan import ChangePlan, PlanAction
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.operations.waiting.goals import (
    GoalCheckResult,
    GoalProgress,
    MemberGoal,
    WantedState,
    build_goals,
    build_plan_goals,
    check_goals,
    count_reached,
    find_blockers,
    format_blockers,
    format_unreached,
)

AGENT = AgentView(agent="Worker", phase="running", reason="", waits_for=())
REACHED, OPEN, FAILED = GoalProgress.REACHED, GoalProgress.OPEN, GoalProgress.FAILED


def tree(*members: MemberView, agent: AgentView = AGENT) -> TreeView:
    return replace(SHOWN.tree, members=members, agents=(agent,))


def here(shown: TreeView) -> tuple[HostView, ...]:
    """Return the hosts of a cluster on one machine."""
    return (host("", "here", tree=shown),)


def progress(
    outcome: WantedState, before: MemberView | None, now: MemberView | None, agent: AgentView = AGENT
) -> GoalProgress:
    name = (before or now or member(1)).member
    goals = build_goals(tree(*([before] if before else [])), [name], outcome)
    return check_goals(here(tree(*([now] if now else []), agent=agent)), goals)[0].progress


UP = member(1)
OUT = member(1, "drained", drained="drained by hand")
DONE = member(1, "stopped", completed=True)


@pytest.mark.parametrize(
    ("outcome", "before", "now", "expected"),
    [
        (WantedState.SERVING, member(1, "stopped"), member(1, "stopped"), OPEN),
        (WantedState.SERVING, member(1, "stopped"), member(1, "starting", incarnation=2), OPEN),
        (WantedState.SERVING, member(1, "stopped"), member(1, "backing_off", incarnation=3), OPEN),
        (WantedState.SERVING, member(1, "stopped"), member(1, incarnation=2), REACHED),
        (WantedState.SERVING, member(1, "failed"), member(1, "failed"), OPEN),
        (WantedState.SERVING, member(1, "failed"), member(1, "failed", incarnation=2), FAILED),
        (WantedState.SERVING, UP, UP, REACHED),
        (WantedState.SERVING, OUT, OUT, OPEN),
        (WantedState.SERVING, UP, None, OPEN),
        (WantedState.STOPPED, UP, UP, OPEN),
        (WantedState.STOPPED, UP, member(1, "stopping"), OPEN),
        (WantedState.STOPPED, UP, member(1, "stopped"), REACHED),
        (WantedState.STOPPED, member(1, "failed"), member(1, "failed"), REACHED),
        (WantedState.STOPPED, UP, None, REACHED),
        (WantedState.RESTARTED, UP, UP, OPEN),
        (WantedState.RESTARTED, UP, member(1, "starting", incarnation=2), OPEN),
        (WantedState.RESTARTED, UP, member(1, incarnation=2), REACHED),
        (WantedState.RESTARTED, OUT, replace(OUT, incarnation=2), REACHED),
        (WantedState.RESTARTED, UP, member(1, "failed", incarnation=2), FAILED),
        (WantedState.RESTARTED, UP, member(1, "stopped"), FAILED),
        (WantedState.SERVING, DONE, DONE, OPEN),
        (WantedState.SERVING, DONE, replace(DONE, incarnation=2), REACHED),
        (WantedState.SERVING, UP, DONE, REACHED),
        (WantedState.RESTARTED, DONE, replace(DONE, incarnation=2), REACHED),
        (WantedState.RESTARTED, UP, DONE, OPEN),
        (WantedState.REPLACED, UP, DONE, REACHED),
        (WantedState.DRAINED, UP, UP, OPEN),
        (WantedState.DRAINED, UP, replace(OUT, awaits_idle=True), OPEN),
        (WantedState.DRAINED, UP, OUT, REACHED),
        (WantedState.DRAINED, member(1, "stopped"), member(1, "stopped", drained="drained by hand"), REACHED),
        (WantedState.GONE, UP, UP, OPEN),
        (WantedState.GONE, UP, None, REACHED),
        (WantedState.REPLACED, None, None, OPEN),
        (WantedState.REPLACED, None, UP, REACHED),
        (WantedState.REPLACED, UP, UP, REACHED),
        (WantedState.REPLACED, member(1, "stopped"), member(1, "stopped"), REACHED),
        (WantedState.REPLACED, UP, member(1, "failed", incarnation=2), FAILED),
    ],
)
def test__goal__is_reached_or_not(
    outcome: WantedState, before: MemberView | None, now: MemberView | None, expected: GoalProgress
) -> None:
    assert progress(outcome, before, now) is expected


def test__replaced__not_while_the_agent_still_lists_it_for_replacement() -> None:
    assert progress(WantedState.REPLACED, UP, UP, replace(AGENT, to_replace=("Worker/1",))) is OPEN


def test__rolling_restart_of_a_member_that_has_moved_away__fails_instead_of_waiting_for_ever() -> None:
    def outcome(now: TreeView, before: TreeView) -> GoalCheckResult:
        return check_goals(here(now), build_goals(before, ["Worker/1"], WantedState.RESTARTED, is_rolling=True))[0]

    found = outcome(tree(), tree(UP))
    assert (found.progress, found.state, "moved to another host" in found.reason) == (FAILED, "gone", True)
    # An agent that still waits has not reported its members.
    assert outcome(tree(agent=replace(AGENT, phase="waiting")), tree(UP)).progress is OPEN
    assert outcome(tree(), tree()).progress is OPEN


def test__rolling_restart_that_is_aborted__fails_for_members_that_were_not_replaced_yet() -> None:
    def goals(before: int, *, is_rolling: bool = True) -> tuple[MemberGoal, ...]:
        there = tree(member(1), member(2), agent=replace(AGENT, rolling_restarts=before))
        return build_goals(there, ["Worker/1", "Worker/2"], WantedState.RESTARTED, is_rolling=is_rolling)

    agent = replace(AGENT, aborted="Worker/1 did not serve", rolling_restarts=3)
    aborted = tree(member(1, incarnation=2), member(2), agent=agent)
    assert [each.progress for each in check_goals(here(aborted), goals(2))] == [REACHED, FAILED]
    # An earlier restart, or that of another operator, is not about these goals.
    assert [each.progress for each in check_goals(here(aborted), goals(3))] == [REACHED, OPEN]
    assert [each.progress for each in check_goals(here(aborted), goals(2, is_rolling=False))] == [REACHED, OPEN]


def found(*members: MemberView) -> tuple[TreeView, list[GoalCheckResult]]:
    goals = build_goals(
        tree(member(1), member(2), member(3)), ["Worker/1", "Worker/2", "Worker/3"], WantedState.RESTARTED
    )
    now = tree(*members)
    return now, check_goals(here(now), goals)


def test__blockers__members_that_are_away_come_before_members_that_still_serve() -> None:
    now, of_all = found(member(1, incarnation=2), member(2), member(3, "stopping", deadline=NOW + 8), member(4))
    told = find_blockers(here(now), of_all, NOW)
    assert [each.name for each in told] == ["Worker/3", "Worker/2"]
    assert told[0].next_step == "killed in 8.0s, unless it ends by then"
    assert format_blockers(told) == "waiting for Worker/3 and 1 more: stopping: cluster start"
    assert count_reached(of_all) == "1/3"
    assert count_reached(of_all[:1]) == ""


def test__blockers__another_member_that_is_away_holds_back_the_rest() -> None:
    now, of_all = found(member(1), member(2), member(3), member(4, "backing_off", deadline=NOW + 4))
    assert next(each.name for each in find_blockers(here(now), of_all, NOW)) == "Worker/4"


def test__blockers__a_member_that_still_serves__is_named_without_its_old_reason() -> None:
    now, of_all = found(member(1), member(2), member(3))
    assert format_blockers(find_blockers(here(now), of_all, NOW)) == "waiting for Worker/1 and 2 more: serving"


def test__blockers__a_member_that_is_not_there_yet() -> None:
    now, of_all = found(member(1, incarnation=2), member(2, incarnation=2))
    assert (
        format_blockers(find_blockers(here(now), of_all, NOW))
        == "waiting for Worker/3: not there: its agent has not reported it yet"
    )


def test__report__names_goals_that_are_not_reached() -> None:
    _, of_all = found(member(1, incarnation=2), member(2, "stopped", reason="stopped\x1bby hand"))
    assert format_unreached(of_all, "headline").splitlines() == [
        "headline",
        "  Worker/2: stopped: stopped\\x1bby hand",
        "  Worker/3: not there",
    ]


def incarnations(*numbers: int) -> TreeView:
    members = [member(number, incarnation=each) for number, each in enumerate(numbers, start=1)]
    return replace(SHOWN.tree, members=tuple(members))


BEFORE = incarnations(1, 1)
GOALS: tuple[MemberGoal, ...] = tuple(
    goal
    for name in ("a1", "a2")
    for goal in build_goals(BEFORE, ["Worker/1", "Worker/2"], WantedState.RESTARTED, host=name)
)


def test__same_member_of_two_hosts__is_two_goals() -> None:
    hosts = (
        host("a1", "here", tree=incarnations(2, 1)),
        host("a2", "joined", tree=incarnations(1, 2)),
        host("a3", "joined"),
    )
    found = check_goals(hosts, GOALS)
    assert [(each.goal.name, each.progress) for each in found] == [
        ("Worker/1@a1", REACHED),
        ("Worker/2@a1", OPEN),
        ("Worker/1@a2", OPEN),
        ("Worker/2@a2", REACHED),
    ]
    assert [each.name for each in find_blockers(hosts, found, NOW)] == ["Worker/2@a1", "Worker/1@a2"]


@pytest.mark.parametrize(
    ("state", "reason", "why"),
    [
        ("lost", "no longer responds", "a2 is lost: no longer responds"),
        ("joined", "does not answer within 1 s", "a2: does not answer within 1 s"),
    ],
)
def test__host_that_does_not_answer__is_waited_for_whatever_its_last_answer_was(
    state: str, reason: str, why: str
) -> None:
    hosts = (
        host("a1", "here", tree=incarnations(2, 1)),
        host("a2", state, tree=incarnations(2, 2), is_current=False, reason=reason),
    )
    found = check_goals(hosts, GOALS)
    assert [each.progress for each in found] == [REACHED, OPEN, OPEN, OPEN]
    assert format_unreached(found, "not done:").splitlines()[2:] == [
        f"  Worker/{number}@a2: unknown: {why}" for number in (1, 2)
    ]
    told = find_blockers(hosts, found, NOW)
    assert [each.name for each in told] == ["host a2", "Worker/2@a1"]
    assert format_blockers(told) == f"waiting for host a2 and 1 more: {state}: {reason}"


def test__next_step__names_the_host() -> None:
    busy = replace(
        BEFORE, members=(member(1, "drained", drained="drained by hand", awaits_idle=True),), agents=(LIMITED,)
    )
    hosts = (host("a1", "here", tree=busy),)
    goals = build_goals(busy, ["Worker/1"], WantedState.SERVING, host="a1")
    (told,) = find_blockers(hosts, check_goals(hosts, goals), NOW)
    assert (told.name, told.next_step.rpartition(": ")[2]) == ("Worker/1@a1", "quaestor start Worker/1@a1")


PLANNED_TREE = tree(member(1), member(2), member(3, "stopped"))
NEW = ClusterSpec(name="demo", agents=(AgentSpec(agent_type="New", executable="/bin/new", process_count=2),))


def planned(*actions: tuple[str, str], to_replace: tuple[str, ...] = ()) -> dict[str, WantedState]:
    plan = ChangePlan(actions=tuple(PlanAction(verb=verb, subject=subject, detail="") for verb, subject in actions))
    before = replace(PLANNED_TREE, agents=(replace(AGENT, to_replace=to_replace),))
    return {goal.member: goal.outcome for goal in build_plan_goals(plan, NEW, before)}


def test__plan__members__start_stop_and_are_replaced() -> None:
    found = planned(("start", "Worker/4"), ("replace", "Worker/1"), ("stop", "Worker/2"))
    assert found == {"Worker/4": WantedState.REPLACED, "Worker/1": WantedState.RESTARTED, "Worker/2": WantedState.GONE}


def test__plan__agents__come_and_go_with_all_their_members() -> None:
    assert planned(("start", "New")) == {"New/1": WantedState.REPLACED, "New/2": WantedState.REPLACED}
    assert planned(("stop", "Worker")) == dict.fromkeys(["Worker/1", "Worker/2", "Worker/3"], WantedState.GONE)


def test__plan__stopped_by_hand__is_not_waited_for() -> None:
    assert planned(("replace", "Worker/3")) == {}


def test__plan__job_that_is_done__is_waited_for_when_it_has_changed() -> None:
    plan = ChangePlan(actions=(PlanAction(verb="replace", subject="Worker/1", detail=""),))
    assert [goal.outcome for goal in build_plan_goals(plan, NEW, tree(member(1, "stopped", completed=True)))] == [
        WantedState.RESTARTED
    ]


def test__plan__change_that_stops_no_member__is_not_waited_for() -> None:
    assert planned(("change", "Worker"), ("replace", "balancer"), ("change", "demo")) == {}


def test__plan__members_of_an_earlier_plan__have_goals_too() -> None:
    assert planned(to_replace=("Worker/2",)) == {"Worker/2": WantedState.REPLACED}


def test__plan__goals_have_the_state_before() -> None:
    plan = ChangePlan(actions=(PlanAction(verb="replace", subject="Worker/1", detail=""),))
    (goal,) = build_plan_goals(plan, NEW, PLANNED_TREE)
    assert (goal.state_before, goal.incarnation) == ("serving", 1)
