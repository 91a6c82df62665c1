"""If an actor ends before it has stopped its processes, its next incarnation stops them."""

from __future__ import annotations

import pytest

from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree import child_actors
from quaestor_actors.core.tree.child_actors import (
    ChildEnded,
    ChildReady,
    ChildrenReconfigured,
    ChildSpec,
    ChildStopped,
    CreateChild,
    Effect,
    Event,
    ReportAllStopped,
    StartChildren,
    StopChild,
    StopChildren,
    SupervisorState,
)

AGENT = ChildSpec(name="agent", stop_rank=0, stop_deadline_s=50, max_stop_attempts=2)


def after(*events: Event) -> tuple[SupervisorState, tuple[Effect, ...]]:
    state, effects = child_actors.create_supervisor_state([AGENT]), ()
    for event in events:
        state, effects = child_actors.decide(state, event, 100.0)
    return state, effects


RUNNING = (StartChildren(), ChildReady(name="agent", incarnation=1, pid=7))


@pytest.mark.parametrize("force", [False, True])
def test__end_while_stopping__creates_the_next_incarnation_and_asks_it_to_stop(*, force: bool) -> None:
    state, effects = after(*RUNNING, StopChildren(force=force), ChildEnded(name="agent", incarnation=1))
    assert effects == (CreateChild(name="agent", incarnation=2), StopChild(name="agent", force=force))
    assert state.children["agent"].state is ActorState.STOPPING
    assert state.children["agent"].deadline == 150.0


def test__next_incarnation_that_ends_too__is_the_last_one() -> None:
    ends = (ChildEnded(name="agent", incarnation=1), ChildEnded(name="agent", incarnation=2))
    _, effects = after(*RUNNING, StopChildren(), *ends)
    assert effects == (ReportAllStopped(),)


def test__end_after_the_stop_report__creates_no_successor() -> None:
    stopped = ChildStopped(name="agent", incarnation=1)
    _, effects = after(*RUNNING, StopChildren(), stopped, ChildEnded(name="agent", incarnation=1))
    assert effects == (ReportAllStopped(),)


def test__end_of_a_removed_actor__its_next_incarnation_is_removed_too() -> None:
    state, effects = after(*RUNNING, ChildrenReconfigured(specs=()), ChildEnded(name="agent", incarnation=1))
    assert effects == (CreateChild(name="agent", incarnation=2), StopChild(name="agent", is_removed=True))
    state, _ = child_actors.decide(state, ChildStopped(name="agent", incarnation=2), 101.0)
    state, _ = child_actors.decide(state, ChildEnded(name="agent", incarnation=2), 101.0)
    assert not state.children
