"""A one-off step in a change: when it runs, and what follows from its end."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.agent_story import RULES, AgentStory

from quaestor_actors.core.agent.report import build_agent_report
from quaestor_actors.core.agent.state import AgentSpecChanged
from quaestor_actors.core.agent.supervision import resume_agent
from quaestor_actors.core.agent.trial import TrialStage
from quaestor_actors.core.member.state import ProcessExited, SpawnProcess, TerminateProcess
from quaestor_actors.core.restart import RestartType
from quaestor_actors.core.spec import Condition

OLD, NEW = {"W/1": "f1"}, {"W/1": "new"}
BACK = AgentSpecChanged(OLD)


def change(number=1, stage=TrialStage.PROVE):
    return AgentSpecChanged(NEW, change_number=number, last_good=OLD, stage=stage)


class Step(AgentStory):
    """A step whose first run has begun."""

    def __init__(self, restart=RestartType.TEMPORARY):
        super().__init__(replace(RULES, has_health_check=False, restart=restart, is_one_off=True, max_run_s=60.0))
        self.spawned(1)

    def ends(self, error=""):
        code = 1 if error else 0
        fact = ProcessExited(
            incarnation=self.member().incarnation,
            reason="exited",
            is_normal=not error,
            code=code,
            error=error,
            output=error,
        )
        return self.fact(1, fact, after_s=1.0)

    @property
    def report(self):
        return build_agent_report(self.group, is_one_off=True)


def test__step__runs_at_its_turn__and_has_finished_only_when_it_has_completed():
    story = Step().ends().feed(change(stage=TrialStage.WAIT))
    assert story.effects == ()
    story.feed(change()).spawned(1).time(30.0)
    assert (story.member().fingerprint, story.report.finished) == ("new", TrialStage.WAIT)
    assert Condition.COMPLETED in story.report.met_conditions, "old members may restart meanwhile"
    assert story.ends().report.finished is TrialStage.PROVE


@pytest.mark.parametrize("restart", [RestartType.TEMPORARY, RestartType.TRANSIENT])
def test__step_fails__the_change_does__no_previous_one_runs__and_the_next_change_runs_it(restart):
    story = Step(restart).ends().feed(change()).spawned(1).ends("column exists")
    assert (story.report.change_stopped, story.of(SpawnProcess)) == ("W/1: column exists; exited", [])
    assert (story.feed(BACK).of(SpawnProcess), story.member().completed) == ([], True)
    assert story.feed(change(2)).of(SpawnProcess) == ["W/1"]


def test__rollback_after_a_good_run__runs_nothing():
    assert Step().ends().feed(change()).spawned(1).ends().feed(BACK).of(SpawnProcess) == []


def test__step_that_has_never_completed__runs_the_previous_one_after_a_failure():
    story = Step().ends("no database").feed(change()).spawned(1).ends("column exists")
    assert (story.of(SpawnProcess), story.member().fingerprint) == (["W/1"], "f1")


def test__step_takes_too_long__is_stopped__and_fails_with_its_output():
    story = Step().ends().feed(change()).spawned(1)
    assert story.group.settles_at == story.now + 60.0
    assert story.time(60.0).of(TerminateProcess) == ["W/1"]
    stopped = story.ends("waiting for a lock").report.change_stopped
    assert stopped == "W/1: took longer than maxRunSeconds (60 s); exited (last output: waiting for a lock)"


def test__run_under_way__is_interrupted_neither_by_a_change_nor_by_going_back():
    story = Step().feed(change())
    assert story.effects == ()
    assert story.ends().of(SpawnProcess) == ["W/1"]
    assert story.spawned(1).feed(BACK).effects == ()


def test__exit_code_is_lost__the_step_runs_again():
    story = Step().ends().feed(change()).spawned(1)
    group, effects = resume_agent(story.group, [], story.now, story.rules, 0.5)
    assert (group.trial.stop_reason, effects[-1]) == ("", SpawnProcess(member_id="W/1", incarnation=3))
    story.fact(1, ProcessExited(incarnation=2, reason="ended"))
    assert (story.report.change_stopped, story.of(SpawnProcess)) == ("", ["W/1"])


def test__run_of_an_aborted_change__keeps_its_time_limit():
    story = Step().ends().feed(change()).spawned(1).feed(BACK)
    assert story.time(60.0).of(TerminateProcess) == ["W/1"]


def test__run_at_the_start_of_the_cluster__has_no_time_limit():
    assert Step().time(600.0).of(TerminateProcess) == []
