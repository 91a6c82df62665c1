"""A changed specification on trial: which member takes it on, and what follows if its new process fails."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.agent_story import DRAINED, RULES, Story, by_name

from quaestor_actors.core.agent.state import (
    AgentSpecChanged,
    DeadlineCheckDue,
    RollingRestartRequested,
    ToMember,
)
from quaestor_actors.core.agent.trial import (
    Trial,
    TrialStage,
    begin_trial,
)
from quaestor_actors.core.member.state import (
    Health,
    HealthReported,
    Member,
    MemberRules,
    PortHeldByMember,
    ProcessExited,
    ProcessSpawned,
    PromoteSuccessor,
    SpawnFailed,
    SpawnProcess,
    StartProbe,
    TerminateProcess,
    to_successor_id,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import MemberState

SURGE = replace(RULES, max_surge=1, settle_time_s=5.0)
ONE_BY_ONE = replace(RULES, max_surge=0, settle_time_s=5.0)


class Change(Story):
    """An agent that serves, and gets another specification."""

    def __init__(self, rules: MemberRules = SURGE, *, members: int = 1, count: int | None = None, **more) -> None:
        super().__init__(rules, members=members)
        old, self.new = dict(self.group.configured), by_name("new", count or members)
        self.event = AgentSpecChanged(self.new, change_number=1, last_good=old, **more)
        self.feed(self.event)

    def successor_spawned(self, number: int = 1) -> Change:
        second = self.group.successors[f"W/{number}"]
        process = ProcessId(pid=9000 + 100 * number + second.incarnation, start_ticks=7)
        fact = ProcessSpawned(incarnation=second.incarnation, process=process, port=6000 + number)
        return self.feed(ToMember(second.member_id, fact))

    def successor_serves(self, number: int = 1) -> Change:
        self.successor_spawned(number)
        second = self.group.successors[f"W/{number}"]
        fact = HealthReported(incarnation=second.incarnation, health=Health.SERVING, detail="serving")
        return self.feed(ToMember(second.member_id, fact))

    def successor_exits(self, number: int = 1) -> Change:
        second = self.group.successors[f"W/{number}"]
        fact = ProcessExited(incarnation=second.incarnation, reason="exited with code 3")
        return self.feed(ToMember(second.member_id, fact))

    @property
    def with_new(self) -> list[str]:
        """The members that have to run with the new specification."""
        return [name for name, fingerprint in self.group.configured.items() if fingerprint == "new"]


def test__change__successor_starts_beside_the_member() -> None:
    story = Change(members=2)
    assert story.effects == (SpawnProcess(member_id=to_successor_id("W/1"), incarnation=2),)
    assert story.states == [MemberState.SERVING] * 2


def test__change__only_one_member_tries_it_first() -> None:
    assert Change(replace(SURGE, max_surge=2), members=3).of(SpawnProcess) == [to_successor_id("W/1")]


def test__next_successor__has_a_number_that_no_other_process_had() -> None:
    story = Change().successor_spawned().successor_exits()
    former = dict(story.group.trial.last_good)
    story.feed(AgentSpecChanged(by_name("newer", 1), change_number=2, last_good=former))
    assert story.effects == (SpawnProcess(member_id=to_successor_id("W/1"), incarnation=3),)


def test__successor_serves__takes_over_after_the_settling_time() -> None:
    story = Change().successor_serves()
    assert (story.group.settles_at, story.with_new) == (story.now + 5.0, [])
    story.feed(DeadlineCheckDue(), after_s=5.0)
    assert story.of(PromoteSuccessor) == ["W/1"]
    assert story.of(TerminateProcess) == [to_successor_id("W/1")]
    assert (story.member().state, story.member().incarnation, story.member().restarts) == (MemberState.SERVING, 2, 1)


def test__others__follow_at_once_when_the_first_has_proven_it() -> None:
    story = Change(members=3).successor_serves()
    story.feed(DeadlineCheckDue(), after_s=5.0)
    former = story.group.successors["W/1"]
    story.feed(ToMember(former.member_id, ProcessExited(incarnation=1, reason="ended")))
    assert story.of(SpawnProcess) == [to_successor_id("W/2")]
    assert story.successor_serves(2).of(PromoteSuccessor) == ["W/2"]


@pytest.mark.parametrize("has_served", [False, True])
def test__successor_fails__nothing_else_has_happened(has_served: bool) -> None:  # noqa: FBT001 - a parameter
    story = Change(members=2)
    story = (story.successor_serves() if has_served else story.successor_spawned()).successor_exits()
    assert story.group.trial.stop_reason == "W/1: exited with code 3"
    assert (story.states, story.with_new, dict(story.group.successors)) == ([MemberState.SERVING] * 2, [], {})
    assert story.feed(DeadlineCheckDue(), after_s=60.0).of(SpawnProcess) == []


def test__member_ends_during_the_trial__starts_with_the_last_good_specification() -> None:
    story = Change().successor_spawned().exited()
    assert (story.member().state, story.member().fingerprint != "new") == (MemberState.STARTING, True)
    assert story.member().incarnation == 3, "the successor has the number 2"


def test__crash_from_before_the_change__does_not_stop_it() -> None:
    story = Story(ONE_BY_ONE).exited().serving(1)
    assert story.member().cause == "exited"
    change = AgentSpecChanged(
        by_name("new", 1),
        change_number=1,
        last_good=dict(story.group.configured),
    )
    story.feed(change, after_s=1.0).exited().serving(1).time(5.0)
    assert (story.group.trial.stop_reason, story.group.trial.is_proven, story.member().fingerprint) == (
        "",
        True,
        "new",
    )


def test__without_a_successor__the_member_ends_first_and_gets_its_former_specification_back() -> None:
    story = Change(ONE_BY_ONE, members=2)
    assert (story.with_new, story.states) == (["W/1"], [MemberState.STOPPING, MemberState.SERVING])
    story.exited().spawned(1).exited()
    assert (story.with_new, story.group.trial.stop_reason) == ([], "W/1: exited")
    assert (story.member().state, story.member().fingerprint != "new") == (MemberState.STARTING, True)


def test__successor_needs_the_port_of_the_member__the_member_ends_first() -> None:
    story = Change().feed(ToMember(to_successor_id("W/1"), PortHeldByMember(incarnation=2, port=5161, holder="W/1")))
    assert (story.group.trial.stop_reason, story.member().state) == ("", MemberState.STOPPING)


@pytest.mark.parametrize("words", ["port 5161 is in use", "LDAP bind failed", "composer.lock not found"])
def test__successor_fails__its_words_stop_no_member(words: str) -> None:
    story = Change().feed(ToMember(to_successor_id("W/1"), SpawnFailed(incarnation=2, reason=words)))
    assert story.group.trial.stop_reason.startswith(f"W/1: {words}")
    assert story.member().state is MemberState.SERVING


def test__proven_successor__takes_over_only_in_the_last_stage() -> None:
    story = Change(members=2, stage=TrialStage.WAIT)
    assert story.effects == ()
    story.feed(replace(story.event, stage=TrialStage.PROVE)).successor_serves().time(60.0)
    assert story.group.trial.find_finished_stage(story.group.members) is TrialStage.PROVE
    assert (story.with_new, list(story.group.successors)) == ([], ["W/1"])
    assert story.feed(replace(story.event, stage=TrialStage.REPLACE)).of(PromoteSuccessor) == ["W/1"]


def test__fewer_members__the_others_stop_only_at_the_commit() -> None:
    story = Change(members=2, count=1).successor_serves().time(5.0)
    assert story.group.trial.find_finished_stage(story.group.members) is TrialStage.REPLACE
    assert story.states == [MemberState.SERVING] * 2
    assert story.feed(AgentSpecChanged(story.new)).of(TerminateProcess) == ["W/2"]


def test__ports_move_up__the_member_whose_port_is_free_begins() -> None:
    assert Change(members=2, ports={"W/1": 5162, "W/2": 5163}).of(SpawnProcess) == [to_successor_id("W/2")]


def test__canary__others_keep_the_last_good_specification_until_all_may_change() -> None:
    story = Change(members=3, max_members=1).successor_serves()
    story.feed(DeadlineCheckDue(), after_s=5.0)
    story.feed(ToMember(to_successor_id("W/1"), ProcessExited(incarnation=1, reason="ended")))
    assert (story.with_new, dict(story.group.successors)) == (["W/1"], {})
    old = dict(story.group.trial.last_good)
    story.feed(AgentSpecChanged(story.new, change_number=1, last_good=old))
    assert story.of(SpawnProcess) == [to_successor_id("W/2")]


def test__canary_of_two__only_one_more_member_follows_the_first() -> None:
    story = Change(replace(SURGE, max_surge=3), members=4, max_members=2).successor_serves()
    story.feed(DeadlineCheckDue(), after_s=5.0)
    story.feed(ToMember(to_successor_id("W/1"), ProcessExited(incarnation=1, reason="ended")))
    assert list(story.group.successors) == ["W/2"]


def test__member_fails_late__the_change_stops() -> None:
    story = Change(members=2).successor_serves()
    story.feed(DeadlineCheckDue(), after_s=5.0).exited()
    assert story.group.trial.stop_reason == "W/1: exited"


def test__members_that_fail_already__try_a_changed_specification_at_once() -> None:
    story = Story(SURGE).exited().spawned(1).exited()
    story.feed(
        AgentSpecChanged(
            by_name("new", 1),
            change_number=1,
            last_good=dict(story.group.configured),
        )
    )
    assert (story.member().state, story.member().fingerprint) == (MemberState.STARTING, "new")


def test__rolling_restart__a_successor_that_fails_aborts_it() -> None:
    story = Change(replace(SURGE, settle_time_s=0.0), members=2)
    story = story.successor_serves()
    story.feed(AgentSpecChanged(story.new))
    story.feed(ToMember(to_successor_id("W/1"), ProcessExited(incarnation=1, reason="ended")))
    story.successor_serves(2).feed(ToMember(to_successor_id("W/2"), ProcessExited(incarnation=1, reason="ended")))
    story.feed(RollingRestartRequested(members=("W/1", "W/2")))
    assert story.of(SpawnProcess) == [to_successor_id("W/1")]
    story.successor_spawned().successor_exits()
    assert story.group.rollout.abort_reason.startswith(
        "W/1 did not serve after its restart: exited with code 3; W/2 not"
    )
    assert story.states == [MemberState.SERVING] * 2


def test__former_process__drains_before_it_ends() -> None:
    story = Change(replace(SURGE, settle_time_s=0.0, drain_s=DRAINED.drain_s)).successor_serves()
    assert story.group.successors["W/1"].state is MemberState.DRAINING


def test__canary__cluster_starts_with_it__one_member_gets_it() -> None:
    new = by_name("new", 3)
    offered = Trial(change_number=1, new=new, last_good=by_name("old", 3), max_members=1)
    canary = begin_trial(Trial(), {}, offered, 0.0)
    pending = {name: Member(member_id=name) for name in new}
    assert list(canary.choose_goals(pending, begun=set(), blocked=set()).values()) == [
        "new",
        "old",
        "old",
    ]


class NewCheck(Story):
    """An agent whose members are to be checked in another way; their processes do not change."""

    def __init__(self) -> None:
        super().__init__(SURGE, members=2)
        same = dict(self.group.configured)
        self.feed(AgentSpecChanged(same, change_number=1, last_good=same, has_new_health_check=True))

    def check(self, health: Health) -> NewCheck:
        tried = self.group.successors["W/1"]
        fact = HealthReported(incarnation=tried.incarnation, health=health, detail="the verdict")
        return self.feed(ToMember(tried.member_id, fact))


def test__changed_health_check__is_tried_on_one_member_first() -> None:
    story = NewCheck()
    assert story.effects == (StartProbe(member_id=to_successor_id("W/1"), incarnation=1),)
    assert not story.check(Health.SERVING).group.trial.is_proven
    story.feed(DeadlineCheckDue(), after_s=5.0)
    assert (story.group.trial.is_proven, dict(story.group.successors)) == (True, {})
    assert (story.states, story.of(TerminateProcess)) == ([MemberState.SERVING] * 2, [])


def test__changed_health_check__fails__stops_the_change_and_no_process() -> None:
    story = NewCheck().check(Health.NOT_SERVING)
    assert story.group.trial.stop_reason == "W/1: the changed health check fails: the verdict"
    assert (story.states, dict(story.group.successors), story.of(TerminateProcess)) == (
        [MemberState.SERVING] * 2,
        {},
        [],
    )


def test__changed_health_check__the_member_ends_meanwhile__is_tried_on_another() -> None:
    story = NewCheck().exited()
    assert story.of(StartProbe) == [to_successor_id("W/2")]


def test__changed_health_check__nobody_serves_by_the_former_one__all_get_it_at_once() -> None:
    story = Story(SURGE).exited().spawned(1).exited()
    same = dict(story.group.configured)
    story.feed(AgentSpecChanged(same, change_number=1, last_good=same, has_new_health_check=True))
    assert (story.group.trial.is_proven, dict(story.group.successors)) == (True, {})


def test__rolling_restart_during_a_canary__each_member_keeps_its_specification() -> None:
    story = Change(members=2, max_members=1).successor_serves().time(5.0)
    story.feed(ToMember(to_successor_id("W/1"), ProcessExited(incarnation=1, reason="ended")))
    story.feed(RollingRestartRequested(members=("W/2",))).successor_serves(2)
    assert (story.of(PromoteSuccessor), story.member(2).fingerprint, story.with_new) == (["W/2"], "f1", ["W/1"])


def test__place_of_a_member_is_needed__its_proven_successor_takes_over() -> None:
    story = Change(stage=TrialStage.PROVE).successor_serves().time(5.0)
    story.feed(replace(story.event, released=frozenset({"W/1"})))
    assert (story.of(TerminateProcess), story.states, story.with_new) == (
        [to_successor_id("W/1")],
        [MemberState.SERVING],
        ["W/1"],
    )


@pytest.mark.parametrize(("most", "keeps"), [(1, True), (None, False)])
def test__changed_health_check__of_a_canary__waits_for_promote(most, keeps):
    same = by_name("old", 2)
    assert (
        Trial(
            new=same,
            last_good=same,
            has_new_health_check=True,
            is_proven=True,
            max_members=most,
        ).keeps_old_health_check
        is keeps
    )
