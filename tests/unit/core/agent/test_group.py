"""The members of one agent as a group: starts, stops, changes of their number, and a new supervisor."""

from __future__ import annotations

from dataclasses import replace
from typing import Self

import pytest
from support.agent_story import AgentStory, by_name

from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentSpecChanged,
    AgentStartRequested,
    AgentStopRequested,
    DeadlineCheckDue,
    Event,
    MemberStartsAllowed,
    RestartMember,
    ToMember,
)
from quaestor_actors.core.agent.supervision import resume_agent
from quaestor_actors.core.member.state import (
    DeregisterMember,
    DrainRequested,
    Effect,
    ForeignProcessFound,
    Health,
    KillProcess,
    MemberRules,
    ProcessExited,
    RegisterMember,
    RulesChanged,
    SpawnFailed,
    SpawnProcess,
    StartProbe,
    StartRequested,
    StopRequested,
    TerminateProcess,
    WatchIdle,
)
from quaestor_actors.core.member_name import list_member_names
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType
from quaestor_actors.core.states import AgentPhase, MemberState

RULES = MemberRules(startup_retries=3, shutdown_deadline_s=10, backoff=Backoff(initial_s=0.5, jitter=0.0))
FRAGILE = replace(RULES, intensity=Intensity(limit=0, period_s=60))
PENDING, STARTING, SERVING = MemberState.PENDING, MemberState.STARTING, MemberState.SERVING
DRAINING, STOPPING = MemberState.DRAINING, MemberState.STOPPING
STOPPED, FAILED, BACKING_OFF = MemberState.STOPPED, MemberState.FAILED, MemberState.BACKING_OFF


class Story(AgentStory):
    """An agent with two members, whose supervisor may be replaced."""

    def __init__(self, rules: MemberRules = RULES, *, members: int = 2, start: Event | None = None) -> None:
        super().__init__(rules, members=members, start=start)

    def resume(self, *alive: int) -> Self:
        names = [f"W/{number}" for number in alive]
        self.group, self.effects = resume_agent(self.group, names, self.now, self.rules, self.draw)
        return self

    def exited(self, *numbers: int) -> Self:
        for number in numbers:
            self.fact(number, ProcessExited(incarnation=self.member(number).incarnation, reason="exited"))
        return self

    def reason(self, number: int) -> str:
        return self.member(number).reason


def test__member_names__count_from_one() -> None:
    assert list_member_names("Worker", 3) == ["Worker/1", "Worker/2", "Worker/3"]


# Starting


def test__start_all__spawns_every_member_once() -> None:
    story = Story()
    assert story.of(SpawnProcess) == ["W/1", "W/2"]
    before = story.group
    assert story.feed(AgentStartRequested(is_fresh_launch=False)).group == before
    assert story.effects == ()


@pytest.mark.parametrize(("fresh", "states"), [(False, [BACKING_OFF, BACKING_OFF]), (True, [STARTING, STARTING])])
def test__start_all__members_lost_with_the_cluster__start_at_once(*, fresh: bool, states: list[MemberState]) -> None:
    story = Story().serving(1, 2).exited(1, 2).serving(1, 2).resume()
    assert story.states == [BACKING_OFF, BACKING_OFF]
    assert story.feed(AgentStartRequested(is_fresh_launch=fresh)).states == states


def test__start_concurrency__members_start_as_others_serve_or_fail() -> None:
    story = Story(replace(RULES, start_concurrency=2), members=5)
    assert story.of(SpawnProcess) == ["W/1", "W/2"]
    assert story.spawned(1).of(SpawnProcess) == []
    assert story.health(Health.SERVING, 1).of(SpawnProcess) == ["W/3"]
    assert story.spawned(2).feed(DeadlineCheckDue(), after_s=8).of(SpawnProcess) == ["W/4", "W/5"]


def test__start_concurrency__not_probed__all_at_once() -> None:
    assert len(Story(replace(RULES, start_concurrency=1, has_health_check=False), members=5).of(SpawnProcess)) == 5


def test__gate__closed__members_wait_until_it_opens() -> None:
    story = Story(start=AgentStartRequested(can_start_members=False))
    assert (story.group.phase, story.states, story.effects) == (AgentPhase.WAITING, [PENDING, PENDING], ())
    assert story.fact(1, StartRequested()).states == [PENDING, PENDING]
    assert story.feed(MemberStartsAllowed()).of(SpawnProcess) == ["W/1", "W/2"]
    assert story.group.phase is AgentPhase.RUNNING


def test__gate__closed_again_for_a_successor__keeps_what_serves() -> None:
    story = Story().serving(1, 2).resume(1, 2).feed(AgentStartRequested(can_start_members=False, is_fresh_launch=False))
    assert (story.group.phase, story.states) == (AgentPhase.WAITING, [SERVING, SERVING])
    assert story.exited(1).states == [PENDING, SERVING]
    assert story.feed(MemberStartsAllowed()).states == [STARTING, SERVING]


def test__gate__closed__giving_up_and_a_start_by_hand_do_not_open_it() -> None:
    story = (
        Story(FRAGILE).serving(1, 2).feed(AgentStartRequested(can_start_members=False, is_fresh_launch=False)).exited(1)
    )
    assert story.group.phase is AgentPhase.GAVE_UP
    story.exited(2).fact(1, StartRequested())
    assert (story.group.phase, story.states) == (AgentPhase.WAITING, [PENDING, FAILED])


def test__start_all__fresh__also_starts_what_rested() -> None:
    story = Story(FRAGILE).serving(1, 2).fact(1, StopRequested()).exited(1, 2)
    assert story.states == [STOPPED, FAILED]
    assert story.feed(AgentStartRequested(is_fresh_launch=False)).states == [STOPPED, FAILED]
    story.group = replace(story.group, is_supervised=False)
    assert story.feed(AgentStartRequested()).states == [STARTING, STARTING]


def test__start_all__fresh_after_a_killed_launcher__what_a_person_stopped_rests() -> None:
    story = Story(members=4).serving(1, 2, 3, 4).fact(1, StopRequested()).exited(1, 2)
    story.fact(2, SpawnFailed(incarnation=2, reason="no memory"))
    story.fact(3, DrainRequested(reason="drained by hand")).fact(4, StopRequested())
    assert story.states == [STOPPED, BACKING_OFF, MemberState.DRAINED, STOPPING]
    assert story.feed(AgentStartRequested()).states == [STOPPED, STARTING, MemberState.DRAINED, STOPPING]
    assert story.exited(4).states[3] is STOPPED


def test__start_all__fresh_while_stopping__members_come_back() -> None:
    story = Story(replace(RULES, drain_s=10)).serving(1, 2).feed(AgentStopRequested(reason="cluster stop")).exited(1)
    story.feed(AgentStartRequested()).exited(2)
    assert (story.group.phase, story.states) == (AgentPhase.RUNNING, [STARTING, STARTING])


@pytest.mark.parametrize("phase", [AgentPhase.STOPPING, AgentPhase.GAVE_UP, AgentPhase.DONE])
def test__start_all__of_a_successor__leaves_other_phases_alone(phase: AgentPhase) -> None:
    story = Story()
    story.group = replace(story.group, phase=phase)
    assert story.feed(AgentStartRequested(is_fresh_launch=False)).group.phase is phase


# Stopping


def test__stop_all__asks_every_member_at_once() -> None:
    story = Story(members=3).serving(1, 2, 3).feed(AgentStopRequested(reason="cluster stop"))
    assert story.of(TerminateProcess) == ["W/1", "W/2", "W/3"]
    assert story.group.phase is AgentPhase.STOPPING
    assert not story.group.is_at_rest


def test__stop_all__by_force__kills_also_what_was_asked_before() -> None:
    story = Story().serving(1, 2).fact(1, StopRequested()).feed(AgentStopRequested(reason="cluster stop", force=True))
    assert story.of(KillProcess) == ["W/1", "W/2"]


def test__stop_all__then_every_end__leaves_all_stopped_and_nothing_to_wait_for() -> None:
    story = Story().serving(1, 2).feed(AgentStopRequested(reason="cluster stop"))
    for number in (1, 2):
        assert not story.group.is_at_rest
        assert story.exited(number).of(SpawnProcess) == []
    assert story.group.is_at_rest
    assert story.group.next_deadline is None


@pytest.mark.parametrize(
    "event",
    [
        ToMember("W/1", StartRequested()),
        RestartMember(member_id="W/1", reason="by hand"),
        AgentRestartRequested(reason="afresh"),
        AgentSpecChanged(by_name("f2", 3)),
        MemberStartsAllowed(),
    ],
)
def test__stopping__nothing_but_a_fresh_start_starts_anything(event: Event) -> None:
    story = Story().serving(1, 2).feed(AgentStopRequested(reason="cluster stop")).exited(1).feed(event).exited(2)
    assert story.of(SpawnProcess) == []
    assert story.group.is_at_rest


# By hand


def test__fact__about_a_stranger__changes_nothing() -> None:
    story = Story()
    before = story.group
    assert story.feed(ToMember("W/9", StartRequested())).group == before
    assert story.feed(RestartMember(member_id="W/9", reason="by hand")).group == before


def test__restart_by_hand__stopped__starts() -> None:
    story = Story().serving(1, 2).fact(1, StopRequested()).exited(1)
    assert story.feed(RestartMember(member_id="W/1", reason="by hand")).states == [STARTING, SERVING]


def test__restart_by_hand__stopping__comes_back() -> None:
    story = Story().serving(1, 2).fact(1, StopRequested())
    assert story.feed(RestartMember(member_id="W/1", reason="by hand")).exited(1).states == [STARTING, SERVING]


def test__start_by_hand__done__runs_again() -> None:
    rules = replace(RULES, restart=RestartType.TEMPORARY, auto_shutdown=AutoShutdown.ANY_SIGNIFICANT)
    story = Story(rules).serving(1, 2).exited(1, 2)
    assert (story.group.phase, story.states) == (AgentPhase.DONE, [STOPPED, STOPPED])
    story.fact(1, StartRequested())
    assert (story.group.phase, story.states) == (AgentPhase.RUNNING, [STARTING, STOPPED])


def test__replace_all__whatever_the_members_do__all_start_together() -> None:
    story = Story(members=3).serving(1, 2, 3).fact(2, StopRequested()).exited(2)
    story.feed(AgentRestartRequested(reason="agent A gave up"))
    assert story.states == [STOPPING, PENDING, STOPPING]
    assert story.exited(1).of(SpawnProcess) == []
    assert story.exited(3).of(SpawnProcess) == ["W/1", "W/2", "W/3"]
    assert [story.reason(number) for number in (1, 2, 3)] == ["agent A gave up"] * 3


def test__replace_all__gave_up__runs_again_with_no_restarts_counted() -> None:
    story = Story(FRAGILE).serving(1, 2).exited(1, 2).feed(AgentRestartRequested(reason="started afresh"))
    assert (story.group.phase, story.group.restart_times, story.states) == (
        AgentPhase.RUNNING,
        (),
        [STARTING, STARTING],
    )


# More and fewer members


def test__scale_up__touches_nobody_else() -> None:
    story = Story(members=1).serving(1).feed(AgentSpecChanged(by_name("f1", 3)))
    assert (story.states, story.of(SpawnProcess)) == ([SERVING, STARTING, STARTING], ["W/2", "W/3"])
    assert story.reason(3) == "added to the configuration"


def test__scale_up__behind_a_closed_gate__waits_since_it_was_added() -> None:
    story = Story(members=1, start=AgentStartRequested(can_start_members=False))
    story.now += 7
    story.feed(AgentSpecChanged(by_name("f1", 2)))
    assert (story.states, story.group.members["W/2"].since) == ([PENDING, PENDING], story.now)


def test__scale_down__members_end_and_are_forgotten() -> None:
    story = Story(members=3).serving(1, 2, 3).feed(AgentSpecChanged(by_name("f1", 1)))
    assert story.states == [SERVING, STOPPING, STOPPING]
    assert list(story.exited(2, 3).group.members) == ["W/1"]


@pytest.mark.parametrize("drain_s", [0, 10])
def test__scale_down_and_up__while_stopping__the_member_comes_back(drain_s: float) -> None:
    story = Story(replace(RULES, drain_s=drain_s)).serving(1, 2)
    story.feed(AgentSpecChanged(by_name("f1", 1))).feed(AgentSpecChanged(by_name("f1", 2)))
    assert story.exited(2).states == [SERVING, STARTING]


def test__scale_down_and_up__stopped_by_hand_meanwhile__stays_stopped() -> None:
    story = Story().serving(1, 2).feed(AgentSpecChanged(by_name("f1", 1))).feed(AgentSpecChanged(by_name("f1", 2)))
    assert story.fact(2, StopRequested(reason="by hand")).exited(2).states == [SERVING, STOPPED]


def test__scale_down_and_up__late_facts_of_the_old_process__are_dropped() -> None:
    story = Story().serving(1, 2).feed(AgentSpecChanged(by_name("f1", 1))).exited(2)
    story.feed(AgentSpecChanged(by_name("f1", 2))).serving(2)
    story.fact(2, ProcessExited(incarnation=1, reason="late"))
    assert story.states == [SERVING, SERVING]
    assert story.group.members["W/2"].restarts == 0


def test__scale_down_and_up__member_that_waits_for_its_start__keeps_its_last_incarnation() -> None:
    story = Story().serving(1, 2).feed(AgentSpecChanged(by_name("f1", 1))).exited(2)
    story.feed(AgentStartRequested(can_start_members=False, is_fresh_launch=False))
    story.feed(AgentSpecChanged(by_name("f1", 2)))
    assert (story.member(2).state, story.member(2).incarnation) == (PENDING, 1)


def test__scale_up__gave_up__new_members_start() -> None:
    story = Story(FRAGILE).serving(1, 2).exited(1, 2).feed(AgentSpecChanged(by_name("f1", 3)))
    assert (story.group.phase, story.states[2]) == (AgentPhase.RUNNING, STARTING)


def test__scale_up__done__nothing_waits() -> None:
    rules = replace(RULES, restart=RestartType.TEMPORARY, auto_shutdown=AutoShutdown.ANY_SIGNIFICANT)
    story = Story(rules).serving(1, 2).exited(1, 2).feed(AgentSpecChanged(by_name("f1", 3)))
    assert (story.group.phase, story.states) == (AgentPhase.DONE, [STOPPED] * 3)


# Time, and a successor


def test__clock__moves_only_the_members_that_are_due() -> None:
    story = Story(members=1).spawned(1)
    before = story.group
    assert before.next_deadline == story.now + 8.0
    assert story.feed(DeadlineCheckDue(), after_s=7.9).group == before
    assert story.feed(DeadlineCheckDue(), after_s=0.1).states == [STOPPING]


def test__resume__dead_member_beside_a_live_one__only_the_dead_one_is_replaced() -> None:
    story = Story().serving(1, 2).resume(1)
    assert (story.states, story.of(SpawnProcess), story.of(RegisterMember)) == ([SERVING, STARTING], ["W/2"], ["W/1"])
    assert story.reason(2) == "its process ended while no supervisor watched it; restarted"


def test__resume__serving__changes_nothing_and_tells_again() -> None:
    story = Story().serving(1, 2)
    before = story.group
    assert story.resume(1, 2).group == before
    assert (story.of(StartProbe), story.of(RegisterMember)) == (["W/1", "W/2"], ["W/1", "W/2"])


@pytest.mark.parametrize(("deadline_s", "end"), [(0.0, KillProcess), (10.0, TerminateProcess)])
def test__resume__stopping__is_asked_again(deadline_s: float, end: type[Effect]) -> None:
    story = Story(replace(RULES, shutdown_deadline_s=deadline_s)).serving(1, 2).fact(1, StopRequested())
    assert story.resume(1, 2).of(end) == ["W/1"]


def test__resume__draining__is_watched_again() -> None:
    story = Story(replace(RULES, drain_s=10)).serving(1, 2).fact(1, StopRequested()).resume(1, 2)
    assert (story.states, story.of(WatchIdle)) == ([DRAINING, SERVING], ["W/1"])


def test__resume__died_while_spawning__counts_as_a_failed_start() -> None:
    story = Story(members=1).resume()
    assert (story.group.members["W/1"].failed_starts, story.of(SpawnProcess)) == (1, ["W/1"])
    assert story.reason(1) == "its supervisor ended while starting it; restarted"


def test__resume__backing_off__keeps_its_wake_up() -> None:
    story = Story(members=1).serving(1).exited(1).serving(1).exited(1)
    before = story.group
    assert story.resume().group == before


def test__resume__degraded__is_made_undiscoverable_and_checked() -> None:
    story = Story(members=1).serving(1).health(Health.UNREACHABLE, 1).resume(1)
    assert (story.of(DeregisterMember), story.of(StartProbe)) == (["W/1"], ["W/1"])


def test__resume__foreign_of_another_user__is_checked_again() -> None:
    story = Story(members=1).fact(
        1, ForeignProcessFound(incarnation=1, process=None, port=5161, description="somebody")
    )
    story.health(Health.SERVING, 1).resume()
    assert (story.states, story.of(StartProbe), story.of(SpawnProcess)) == ([SERVING], ["W/1"], [])


def test__rules_changed__told_from_outside__changes_no_phase() -> None:
    assert Story().serving(1, 2).fact(1, RulesChanged()).group.phase is AgentPhase.RUNNING


def test__spawn_failed__late_of_an_older_incarnation__is_dropped() -> None:
    story = Story(members=1).serving(1).exited(1)
    before = story.group
    assert story.fact(1, SpawnFailed(incarnation=1, reason="late")).group == before
