"""The outcome of a change that a command or a program has asked for."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest
from support.listings import NOW, SHOWN, host, member

from quaestor_actors.actors.messages.view import AgentView, ConfigurationView, HostView, JobView, MemberView
from quaestor_actors.core.changes.verdict import Canary
from quaestor_actors.operations.waiting.goals import GoalProgress, MemberGoal, WantedState
from quaestor_actors.operations.waiting.outcome import AwaitedConfiguration, RequestedChange, judge_change

REACHED, OPEN, FAILED = GoalProgress.REACHED, GoalProgress.OPEN, GoalProgress.FAILED
AGENT = AgentView(agent="Worker", phase="running", reason="", waits_for=())
STOP = RequestedChange(
    display_name="stop Worker",
    goals=(MemberGoal(member="Worker/1", outcome=WantedState.STOPPED, state_before="serving"),),
)
ONE = Canary(count=1)
VIEW = ConfigurationView(number=8, result="good", reason="", at=NOW, by="ann", how="apply", former=7)
REPLACE = MemberGoal(member="Worker/1", outcome=WantedState.RESTARTED, state_before="serving", incarnation=1)


def applying(*goals: MemberGoal, **wanted: Any) -> RequestedChange:
    return RequestedChange(display_name="apply", goals=goals, configuration=AwaitedConfiguration(number=8, **wanted))


def hosts(
    *members: MemberView, agent: AgentView = AGENT, more: Mapping[str, Any] | None = None, **change: Any
) -> dict[str, HostView]:
    """Return this host with these members, and its last configuration."""
    tree = replace(SHOWN.tree, members=members, agents=(agent,), actors=(), change=replace(VIEW, **change))
    tree = replace(tree, **(more or {}))
    return {"": host("", "here", tree=tree)}


APPLY = applying()


@pytest.mark.parametrize(
    ("change", "found", "progress", "fault"),
    [
        (STOP, hosts(member(1)), OPEN, ""),
        (STOP, hosts(member(1, "stopped")), REACHED, ""),
        (STOP, {}, OPEN, ""),
        (
            replace(STOP, error="not every host has obeyed"),
            hosts(member(1, "stopped")),
            FAILED,
            "stop Worker has failed: not every host has obeyed",
        ),
        (APPLY, hosts(), REACHED, ""),
        (APPLY, hosts(result="on_trial"), OPEN, ""),
        (APPLY, {}, OPEN, ""),
        (APPLY, hosts(result="rolled_back", differs="8 failed"), FAILED, "apply has failed: 8 failed"),
        (APPLY, hosts(number=9), FAILED, "apply has failed: configuration 9 has replaced 8 meanwhile (apply by ann)"),
        (APPLY, hosts(number=7), FAILED, "apply has failed: configuration 7 has replaced 8 meanwhile (apply by ann)"),
        (applying(must_pass_trial=False), hosts(result="on_trial"), REACHED, ""),
        (applying(must_pass_trial=False), hosts(result="rolled_back"), REACHED, ""),
        (applying(added_agents=frozenset({"Worker"})), hosts(agent=replace(AGENT, phase="waiting")), OPEN, ""),
    ],
)
def test__change__has_come_true_or_not(
    change: RequestedChange, found: dict[str, HostView], progress: GoalProgress, fault: str
) -> None:
    outcome = judge_change(change, found)
    assert (outcome.progress, outcome.error) == (progress, fault)


def test__member_that_has_given_up__is_named_with_its_reason() -> None:
    goal = MemberGoal(member="Worker/1", outcome=WantedState.RESTARTED, state_before="serving", incarnation=1)
    outcome = judge_change(
        RequestedChange(display_name="restart Worker", goals=(goal,)),
        hosts(member(1, "failed", incarnation=2, reason="no such program")),
    )
    assert outcome.error == "restart Worker has failed:\n  Worker/1: failed: no such program"


@pytest.mark.parametrize(
    ("found", "progress"),
    [
        (member(1), REACHED),
        (member(1, "drained"), REACHED),
        (member(1, "stopped"), REACHED),
        (replace(member(1, "stopped"), failed_at=NOW - 9, since=NOW), REACHED),
        (replace(member(1, "stopped"), failed_at=NOW, since=NOW), FAILED),
        (replace(member(1, "stopped"), completed=True), REACHED),
        (replace(member(1, "failed"), job=JobView(schedule=None, time_zone="UTC", next_at=None)), REACHED),
        (member(1, "failed"), FAILED),
        (replace(member(1, "backing_off"), failures=2), FAILED),
        (replace(member(1), failures=1), REACHED),
        (replace(member(1), failures=2), OPEN),
        *((member(1, state), OPEN) for state in ("pending", "starting", "degraded", "stopping", "unknown")),
    ],
)
def test__good_configuration__also_needs_the_members_that_it_does_not_touch(
    found: MemberView, progress: GoalProgress
) -> None:
    outcome = judge_change(APPLY, hosts(found))
    assert outcome.progress is progress
    assert [each.goal.member for each in outcome.results] == ([] if progress is REACHED else ["Worker/1"])
    assert judge_change(applying(needs_untouched=False), hosts(found)).progress is not FAILED


def test__member_that_was_given_up__ends_the_wait_for_those_that_need_it() -> None:
    assert judge_change(APPLY, hosts(member(1, "failed"), member(2, "pending"))).progress is FAILED


@pytest.mark.parametrize(
    ("found", "progress"),
    [
        (hosts(member(1)), REACHED),
        (hosts(), REACHED),
        (hosts(member(1, "stopped")), REACHED),
        (hosts(member(1), result="on_trial"), OPEN),
        (hosts(member(1), agent=replace(AGENT, to_replace=("Worker/1",))), OPEN),
        (hosts(member(1), agent=replace(AGENT, affected=1)), OPEN),
    ],
)
def test__member_without_a_new_process__is_right_after_the_verdict(
    found: dict[str, HostView], progress: GoalProgress
) -> None:
    """A rollback in the middle of an apply finds members that have not changed yet. Others are stopped or removed."""
    assert judge_change(applying(REPLACE), found).progress is progress


@pytest.mark.parametrize(
    "found",
    [
        hosts(member(1), member(2), more={"to_remove": ("Worker/2",)}),
        hosts(member(1), more={"to_add": ("Worker/2",)}),
        hosts(member(1), replace(member(1), member="Removed/1")),
        hosts(more={"actors": (replace(SHOWN.tree.actors[0], name="agent/Removed", state="stopping"),)}),
    ],
)
def test__good_configuration__is_done_only_after_its_commit(found: dict[str, HostView]) -> None:
    assert judge_change(APPLY, found).progress is OPEN


@pytest.mark.parametrize(("is_changed", "progress"), [(True, REACHED), (False, OPEN)])
def test__new_process_during_a_trial__counts_only_with_the_new_configuration(
    *, is_changed: bool, progress: GoalProgress
) -> None:
    found = hosts(member(1, incarnation=2, is_changed=is_changed), result="on_trial")
    assert [each.progress for each in judge_change(applying(REPLACE), found).results] == [progress]


def test__abort__waits_until_the_added_members_have_gone() -> None:
    abort = applying(replace(REPLACE, incarnation=0), must_pass_trial=False, needs_untouched=False)
    assert judge_change(abort, hosts(member(1), more={"to_remove": ("Worker/1",)}, result="aborted")).progress is OPEN
    assert judge_change(abort, hosts(result="aborted")).progress is REACHED


def test__canary__the_members_that_have_it_are_those_of_the_answer() -> None:
    found = hosts(replace(member(1), is_changed=True), member(2), result="canary", canary="1")
    removal = MemberGoal(member="Worker/2", outcome=WantedState.GONE, state_before="serving")
    outcome = judge_change(applying(removal, canary=ONE), found)
    assert [each.goal.member for each in outcome.results] == ["Worker/1"]
    assert outcome.progress is REACHED
    assert "is a canary, so only some members have it; `quaestor promote`" in judge_change(APPLY, found).error


@pytest.mark.parametrize(
    ("canary", "changed", "result", "error"),
    [
        (ONE, 1, "canary", ""),
        (ONE, 2, "on_trial", "2 members of Worker have configuration 8 already (apply); run `quaestor abort` first"),
        (Canary(count=50, is_percent=True), 2, "canary", ""),
        (ONE, 0, "good", "all members have configuration 8 already (apply); run `quaestor rollback` first"),
    ],
)
def test__canary_of_a_trial_under_way__fails_if_more_members_have_it(
    canary: Canary, changed: int, result: str, error: str
) -> None:
    limit = "" if result == "good" else str(canary)
    found = hosts(*map(member, (1, 2, 3, 4)), agent=replace(AGENT, changed=changed), result=result, canary=limit)
    outcome = judge_change(applying(canary=canary, was_on_trial=True), found)
    assert outcome.progress is (FAILED if error else REACHED)
    assert error in outcome.error
