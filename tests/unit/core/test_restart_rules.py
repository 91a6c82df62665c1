"""Actors with a restart rule of their own: their ends do not concern the other actors."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quaestor_actors.core.restart import Intensity, RestartType
from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree import child_actors
from quaestor_actors.core.tree.child_actors import (
    ActorDeadlinePassed,
    ChildCrashed,
    ChildEnded,
    ChildReady,
    ChildrenReconfigured,
    ChildSpec,
    ChildStopped,
    CreateChild,
    KillChild,
    ReplaceChild,
    ReportAllStopped,
    RestartRule,
    StartChildren,
    StopChild,
    StopChildren,
)

REGISTRY = ChildSpec(name="registry", stop_rank=1, stop_deadline_s=5)
PERMANENT, TRANSIENT, TEMPORARY = RestartType


def with_rule(restart: RestartType = PERMANENT, intensity: Intensity | None = None) -> ChildSpec:
    return ChildSpec(
        name="T", stop_rank=0, stop_deadline_s=5, restart_rule=RestartRule(restart=restart, intensity=intensity)
    )


class Story:
    """A supervisor of the registry and an actor T, both running."""

    def __init__(self, spec: ChildSpec) -> None:
        self.now = 100.0
        self.state = child_actors.create_supervisor_state([REGISTRY, spec], Intensity(limit=2, period_s=60))
        self.effects: tuple[child_actors.Effect, ...] = ()
        self.tell(StartChildren())
        for name in ("registry", "T"):
            self.tell(ChildReady(name=name, incarnation=1, pid=7))

    def tell(self, event: child_actors.Event, *, after_s: float = 0.0) -> Story:
        self.now += after_s
        self.state, self.effects = child_actors.decide(self.state, event, self.now)
        return self

    @property
    def child(self) -> child_actors.ChildActor:
        return self.state.children["T"]

    def crashes(self, *, after_s: float = 0.0) -> Story:
        self.tell(ChildCrashed(name="T", incarnation=self.child.incarnation, reason="boom"), after_s=after_s)
        return self.tell(ChildEnded(name="T", incarnation=self.child.incarnation))

    def finishes(self) -> Story:
        self.tell(ChildStopped(name="T", incarnation=self.child.incarnation))
        return self.tell(ChildEnded(name="T", incarnation=self.child.incarnation))

    def works_again(self) -> Story:
        if self.child.state is ActorState.BACKING_OFF:
            assert self.child.deadline is not None
            self.tell(ActorDeadlinePassed(), after_s=self.child.deadline - self.now)
        return self.tell(ChildReady(name="T", incarnation=self.child.incarnation, pid=8))


@pytest.mark.parametrize(
    ("restart", "after_crash", "after_finish"),
    [
        (PERMANENT, ActorState.STARTING, ActorState.STARTING),
        (TRANSIENT, ActorState.STARTING, ActorState.DONE),
        (TEMPORARY, ActorState.DONE, ActorState.DONE),
    ],
)
def test__end__is_followed_as_the_restart_type_says(
    restart: RestartType, after_crash: ActorState, after_finish: ActorState
) -> None:
    crashed, finished = Story(with_rule(restart)).crashes(), Story(with_rule(restart)).finishes()
    assert (crashed.child.state, finished.child.state) == (after_crash, after_finish)
    assert "boom" in crashed.child.reason
    assert "it has done its work" in finished.child.reason


def test__temporary_actor__explains_why_it_is_not_restarted() -> None:
    assert Story(with_rule(TEMPORARY)).crashes().child.reason == "boom; not started again, as it is temporary"


def test__restarts__do_not_count_in_the_supervisor_s_intensity() -> None:
    story = Story(with_rule())
    for _ in range(10):
        story.crashes().works_again()
    assert story.state.restart_times == ()
    assert not story.state.has_given_up
    assert story.child.incarnation == 11


def test__restarts__the_first_is_at_once_and_later_ones_wait() -> None:
    story = Story(with_rule())
    assert story.crashes().effects == (CreateChild(name="T", incarnation=2),)
    story.works_again().crashes()
    assert story.child.state is ActorState.BACKING_OFF
    assert story.child.deadline == story.now + 0.2


@given(st.integers(0, 5), st.floats(1, 100))
def test__limit__allows_exactly_that_many_restarts(limit: int, period_s: float) -> None:
    story = Story(with_rule(intensity=Intensity(limit=limit, period_s=period_s * 1000)))
    for _ in range(limit):
        story.crashes().works_again()
        assert story.child.state is ActorState.RUNNING
    story.crashes()
    assert story.child.state is ActorState.FAILED
    assert story.effects == ()
    within = f"{limit + 1} restarts within {period_s * 1000:g} s (limit {limit})"
    assert story.child.reason == f"boom; {within}"
    assert child_actors.compute_next_deadline(story.state) is None


def test__limit__the_window_slides() -> None:
    story = Story(with_rule(intensity=Intensity(limit=1, period_s=60)))
    for _ in range(5):
        story.crashes(after_s=61).works_again()
    assert story.child.state is ActorState.RUNNING
    assert story.crashes(after_s=1).child.state is ActorState.FAILED


def test__given_up__later_events_change_nothing() -> None:
    story = Story(with_rule(intensity=Intensity(limit=0, period_s=60))).crashes()
    before = story.state
    story.tell(ChildEnded(name="T", incarnation=1)).tell(ChildStopped(name="T", incarnation=1))
    story.tell(ActorDeadlinePassed(), after_s=1000)
    assert (story.state, story.effects) == (before, ())


def test__given_up__replaced__starts_without_earlier_failures() -> None:
    story = Story(with_rule(intensity=Intensity(limit=0, period_s=60))).crashes()
    assert story.tell(ReplaceChild(name="T", reason="anew")).effects == (CreateChild(name="T", incarnation=2),)
    assert (story.child.restart_times, story.child.failures, story.child.reason) == ((), 0, "anew")
    assert story.works_again().crashes().child.state is ActorState.FAILED


def test__finished_actor_that_does_not_end__is_killed() -> None:
    story = Story(with_rule(TRANSIENT)).tell(ChildStopped(name="T", incarnation=1))
    assert story.tell(ActorDeadlinePassed(), after_s=1.5).effects == (KillChild(name="T", incarnation=1),)
    assert story.tell(ChildEnded(name="T", incarnation=1)).child.state is ActorState.DONE


@pytest.mark.parametrize("state", ["failed", "done", "running"])
def test__stop__does_not_wait_for_an_absent_actor(state: str) -> None:
    spec = with_rule(TRANSIENT, Intensity(limit=0, period_s=60))
    story = Story(spec)
    if state != "running":
        story = story.crashes() if state == "failed" else story.finishes()
        assert story.tell(StopChildren()).effects == (StopChild(name="registry"),)
        assert story.child.state.value == state
    else:
        assert story.tell(StopChildren()).effects == (StopChild(name="T"),)
        story.tell(ChildStopped(name="T", incarnation=1)).tell(ChildEnded(name="T", incarnation=1))
        assert story.effects == (StopChild(name="registry"),)
    story.tell(ChildStopped(name="registry", incarnation=1)).tell(ChildEnded(name="registry", incarnation=1))
    assert story.effects == (ReportAllStopped(),)


def test__reconfigured__given_up_actor_that_is_removed__disappears() -> None:
    story = Story(with_rule(intensity=Intensity(limit=0, period_s=60))).crashes()
    story.tell(ChildrenReconfigured(specs=(REGISTRY, with_rule())))
    assert story.child.state is ActorState.FAILED
    assert list(story.tell(ChildrenReconfigured(specs=(REGISTRY,))).state.children) == ["registry"]


def test__stop_report_without_a_request__of_an_actor_without_a_rule__is_ignored() -> None:
    story = Story(with_rule())
    before = story.state
    assert story.tell(ChildStopped(name="registry", incarnation=1)).state == before
