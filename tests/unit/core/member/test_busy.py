"""Busy members work, but have no time for their health check. They are not treated as hung."""

from __future__ import annotations

import math
from dataclasses import replace

from support.agent_story import DEGRADED, DRAINED, DRAINING, RULES, SERVING, STARTING, STOPPED, STOPPING, Story

from quaestor_actors.core.agent.events import list_events
from quaestor_actors.core.agent.state import AgentSpecChanged
from quaestor_actors.core.agent.supervision import resume_agent
from quaestor_actors.core.member.state import (
    CallsTimed,
    DeregisterMember,
    DrainRequested,
    ForeignProcessFound,
    Health,
    KillProcess,
    RegisterMember,
    StartProbe,
    StopProbe,
    StopRequested,
    TerminateProcess,
)
from quaestor_actors.core.states import MemberState

BUSY_S = 100.0
KNOWING = replace(RULES, detects_hangs=True, max_busy_s=BUSY_S, probe_interval_s=30.0)


def busy(**changes: object) -> Story:
    return Story(replace(KNOWING, **changes)).health(Health.BUSY)


def test__busy__is_left_alone_and_says_so() -> None:
    story = busy()
    assert (story.states, story.effects) == ([SERVING], ())
    assert story.member().reason == "busy: busy; replaced if that lasts for 100 s"
    assert story.time(BUSY_S - 1).states == [SERVING]


def test__busy__answers__serves_as_before_and_the_next_time_counts_anew() -> None:
    story = busy().time(BUSY_S - 1).health(Health.SERVING)
    assert (story.states, story.effects) == ([SERVING], ())
    assert story.member().reason == "was busy for 99 s"
    assert story.time(BUSY_S).health(Health.BUSY).time(BUSY_S - 1).states == [SERVING]


def test__busy__begin_and_end_are_events() -> None:
    told = []
    story = Story(KNOWING)
    for health in (Health.BUSY, Health.BUSY, Health.SERVING, Health.SERVING):
        before = story.group
        story.health(health, after_s=7)
        told += list_events(before, story.group, agent="W", at=story.now)
    assert [(event.before, event.after) for event in told] == [("serving", "serving")] * 2
    assert [event.reason.split(";")[0] for event in told] == ["busy: busy", "was busy for 14 s"]


def test__busy__no_progress_for_long__is_drained_and_replaced() -> None:
    story = busy(drain_s=10.0).time(BUSY_S)
    assert story.states == [DRAINING]
    assert story.member().reason == "answered no health check for 100 s; unhealthy"
    assert story.time(10).kinds == [TerminateProcess]
    assert story.exited().states == [STARTING]
    assert story.member().busy_since is None


def test__busy__limit_is_raised_meanwhile__has_more_time() -> None:
    story = busy().time(BUSY_S - 1)
    story.rules = replace(KNOWING, max_busy_s=2 * BUSY_S)
    story.feed(AgentSpecChanged(story.group.configured))
    assert story.time(BUSY_S).states == [SERVING]
    assert story.time(1).states == [STOPPING]


def test__busy__no_longer_checked__serves() -> None:
    story = busy()
    story.rules = replace(KNOWING, has_health_check=False)
    story.feed(AgentSpecChanged(story.group.configured))
    assert story.time(BUSY_S).states == [SERVING]


def test__busy__supervisor_is_replaced__the_time_goes_on() -> None:
    story = busy().time(BUSY_S - 1)
    story.group, _ = resume_agent(story.group, ["W/1"], story.now, story.rules, 0.5)
    assert story.health(Health.BUSY).states == [SERVING]
    assert story.time(1).states == [STOPPING]


def test__busy__drained_by_hand__stays_so() -> None:
    story = busy().fact(1, DrainRequested(reason="by hand"))
    assert story.states == [MemberState.DRAINED]
    assert story.health(Health.SERVING).member().reason == "by hand"


def test__busy__stopped_by_hand__finishes_its_requests() -> None:
    assert Story(replace(DRAINED, detects_hangs=True)).health(Health.BUSY).fact(1, StopRequested()).states == [DRAINING]


def test__busy__then_hung__is_killed() -> None:
    assert busy(drain_s=10.0).health(Health.TIMEOUT).kinds == [DeregisterMember, StopProbe, KillProcess]


def test__hung__is_killed_without_the_polite_time() -> None:
    story = Story(KNOWING).health(Health.TIMEOUT)
    assert (story.states, story.kinds) == ([STOPPING], [DeregisterMember, StopProbe, KillProcess])


def test__hung__below_the_threshold__is_not_asked_when_it_is_stopped_either() -> None:
    story = Story(replace(KNOWING, failure_threshold=3)).health(Health.TIMEOUT)
    assert story.states == [DEGRADED]
    assert KillProcess in story.fact(1, StopRequested()).kinds
    assert story.exited().states == [STOPPED]


def test__no_answer__busy_or_hung_is_not_known__is_asked_to_end() -> None:
    assert TerminateProcess in Story().health(Health.TIMEOUT).kinds


def test__starting__clients_were_faster_than_the_first_check__has_time() -> None:
    story = Story(KNOWING).exited().spawned(1).health(Health.BUSY)
    assert story.time(KNOWING.startup_deadline_s).states == [STARTING]
    assert story.health(Health.SERVING).states == [SERVING]


def test__starting__busy_for_too_long__is_a_failed_start() -> None:
    story = Story(KNOWING).exited().spawned(1).health(Health.BUSY).time(KNOWING.startup_deadline_s)
    assert story.time(BUSY_S).states == [STOPPING]


def test__found_busy__is_taken_over_when_it_answers() -> None:
    story = Story(KNOWING).exited()
    story.fact(1, ForeignProcessFound(incarnation=2, process=None, port=5161, description="somebody")).health(
        Health.BUSY
    )
    assert story.states == [STARTING]
    assert story.health(Health.SERVING).states == [SERVING]


def test__connection_is_lost_while_it_is_busy__serves_again_with_the_next_one() -> None:
    story = busy().health(Health.UNREACHABLE)
    assert story.states == [DEGRADED]
    assert (story.health(Health.BUSY).states, story.kinds) == ([SERVING], [RegisterMember])
    assert story.time(BUSY_S - 1).states == [SERVING]
    assert story.time(1).states == [STOPPING]


def test__busy_after_a_failed_check__stays_out_until_it_answers() -> None:
    story = Story(replace(KNOWING, failure_threshold=3)).health(Health.NOT_SERVING).health(Health.BUSY)
    assert story.states == [DEGRADED]
    assert story.time(BUSY_S - 1).states == [DEGRADED]
    assert story.time(1).states == [STOPPING]


# With a queue, a check by HTTP, TCP or a command


def timed_out() -> Story:
    return Story(replace(KNOWING, detects_hangs=False, has_queue=True)).health(Health.TIMEOUT)


def tell(story: Story, *, idle_s: float, answered_s: float = math.inf, after_s: float = 0.0) -> Story:
    return story.fact(1, CallsTimed(story.member().incarnation, idle_s, answered_s), after_s=after_s)


def test__check_that_times_out_during_a_call__is_repeated_after_it() -> None:
    story = tell(timed_out(), idle_s=0)
    assert (story.states, story.effects) == ([SERVING], ())
    assert tell(story, idle_s=1).kinds == [StopProbe, StartProbe]
    assert story.health(Health.SERVING).states == [SERVING]


def test__check_that_times_out_without_a_call__has_failed() -> None:
    assert tell(timed_out(), idle_s=KNOWING.response_timeout_s).member().failed_checks == 1


def test__member_that_is_never_free__is_busy_only_since_its_last_answer() -> None:
    story = tell(timed_out(), idle_s=0, answered_s=1, after_s=BUSY_S - 1)
    assert story.time(BUSY_S - 2).states == [SERVING]
    assert story.time(2).states != [SERVING]
