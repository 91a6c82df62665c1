"""The actors under a supervisor: the effects of their starts, ends, crashes and stops."""

from __future__ import annotations

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule
from support.profiles import examples
from unit.core.tree.child_story import ChildStory

from quaestor_actors.core.restart import Intensity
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
    GiveUp,
    KillChild,
    ReplaceChild,
    ReportAllStopped,
    StartChildren,
    StopChild,
    StopChildren,
)

SPECS = (
    ChildSpec(name="registry", stop_rank=2, stop_deadline_s=5),
    ChildSpec(name="agent", stop_rank=1, stop_deadline_s=50),
    ChildSpec(name="balancer", stop_rank=0, stop_deadline_s=5),
)


class Story(ChildStory):
    def __init__(self, intensity: Intensity | None = None) -> None:
        super().__init__(SPECS, intensity)

    def state_of(self, name: str) -> ActorState:
        return self.state.children[name].state

    def running(self) -> Story:
        return self.tell(StartChildren()).ready(*(spec.name for spec in SPECS))


def test__start__creates_every_actor() -> None:
    story = Story().tell(StartChildren())
    assert story.effects == tuple(CreateChild(name=spec.name, incarnation=1) for spec in SPECS)
    assert story.running().state_of("agent") is ActorState.RUNNING
    assert {child.state for child in story.state.children.values()} == {ActorState.RUNNING}


def test__end__is_followed_by_a_restart_with_a_reason() -> None:
    story = Story().running().ended("agent")
    assert story.effects == (CreateChild(name="agent", incarnation=2),)
    assert story.state.children["agent"].reason == "its process ended unexpectedly; restarted"


def test__crash_then_end__keeps_the_reason_of_the_crash() -> None:
    story = Story().running().tell(ChildCrashed(name="agent", incarnation=1, reason="KeyError: 'x'"))
    assert story.state_of("agent") is ActorState.CRASHED
    assert story.ended("agent").state.children["agent"].reason == "KeyError: 'x'; restarted"


def test__crashed_actor_that_does_not_end__is_killed() -> None:
    story = Story().running().tell(ChildCrashed(name="agent", incarnation=1, reason="stuck"))
    story.tell(ActorDeadlinePassed(), after_s=child_actors.EXIT_DEADLINE_S)
    assert story.effects == (KillChild(name="agent", incarnation=1),)


def test__actor_that_is_never_ready__is_killed() -> None:
    story = Story().tell(StartChildren())
    assert child_actors.compute_next_deadline(story.state) == 100 + child_actors.READY_DEADLINE_S
    story.tell(ActorDeadlinePassed(), after_s=child_actors.READY_DEADLINE_S)
    assert {type(effect) for effect in story.effects} == {KillChild}


def test__events_of_an_older_incarnation__change_nothing() -> None:
    story = Story().running().ended("agent")
    before = story.state
    for event in (
        ChildEnded(name="agent", incarnation=1),
        ChildReady(name="agent", incarnation=1, pid=9),
        ChildCrashed(name="agent", incarnation=1, reason="late"),
        ChildStopped(name="agent", incarnation=1),
        ChildEnded(name="stranger", incarnation=1),
    ):
        assert story.tell(event).state == before
        assert story.effects == ()


def test__second_end_in_a_row__waits_and_the_third_longer() -> None:
    story = Story().running().ended("agent").ended("agent")
    assert story.state_of("agent") is ActorState.BACKING_OFF
    assert story.effects == ()
    assert "failure 2 in a row, next try after 0.2 s" in story.state.children["agent"].reason
    assert story.tell(ActorDeadlinePassed(), after_s=0.2).effects == (CreateChild(name="agent", incarnation=3),)
    story.ended("agent")
    assert story.state.children["agent"].deadline == story.now + 0.4


def test__stable_time__resets_the_back_off() -> None:
    story = Story().running().ended("agent").ready("agent")
    story.ended("agent", after_s=60)
    assert story.effects == (CreateChild(name="agent", incarnation=3),)


def test__more_ends_than_the_intensity_allows__give_up_with_a_reason() -> None:
    story = Story(Intensity(limit=2, period_s=10)).running()
    story.ended("agent").ended("balancer").ended("registry")
    (effect,) = story.effects
    assert isinstance(effect, GiveUp)
    assert effect.reason == "registry: its process ended unexpectedly; 3 restarts of actors within 10 s (limit 2)"


def test__as_many_ends_over_a_longer_time__do_not_give_up() -> None:
    story = Story(Intensity(limit=2, period_s=10)).running()
    for name in ("agent", "balancer", "registry"):
        story.ended(name, after_s=6)
        assert story.effects == (CreateChild(name=name, incarnation=2),)


def test__stop__goes_by_rank_and_reports_when_all_have_ended() -> None:
    story = Story().running().tell(StopChildren())
    for name in ("balancer", "agent"):
        assert story.effects == (StopChild(name=name, force=False),)
        assert story.tell(ChildStopped(name=name, incarnation=1)).effects == ()
        story.ended(name)
    assert story.effects == (StopChild(name="registry", force=False),)
    assert story.ended("registry").effects == (ReportAllStopped(),)


def test__stop_again_with_force__asks_again() -> None:
    story = Story().running().tell(StopChildren()).ended("balancer").tell(StopChildren(force=True))
    assert story.effects == (StopChild(name="agent", force=True),)
    assert story.tell(StopChildren(force=True)).effects == ()


def test__crash_while_stopping__is_not_followed_by_a_restart() -> None:
    story = Story().running().tell(StopChildren())
    story.tell(ChildCrashed(name="balancer", incarnation=1, reason="late"))
    assert story.ended("balancer").effects == (StopChild(name="agent", force=False),)


def test__actor_that_does_not_stop__is_killed_at_its_deadline_and_again() -> None:
    story = Story().running().tell(StopChildren())
    for after_s in (5, child_actors.EXIT_DEADLINE_S):
        assert story.tell(ActorDeadlinePassed(), after_s=after_s).effects == (
            KillChild(name="balancer", incarnation=1),
        )


def test__stop__of_an_actor_that_backs_off__does_not_start_it() -> None:
    story = Story().running().ended("balancer").ended("balancer").tell(StopChildren())
    assert story.effects == (StopChild(name="agent", force=False),)


def test__stop__of_nothing__reports_at_once() -> None:
    assert child_actors.decide(child_actors.create_supervisor_state(()), StopChildren(), 0.0)[1] == (
        ReportAllStopped(),
    )


def test__crash_reported_after_the_end__does_not_prevent_the_restart() -> None:
    # A descriptor reports the end, and a message the crash: either may come first.
    story = Story().running().ended("agent").ended("agent")
    assert story.state_of("agent") is ActorState.BACKING_OFF
    story.tell(ChildCrashed(name="agent", incarnation=2, reason="late"))
    assert story.tell(ActorDeadlinePassed(), after_s=0.2).effects == (CreateChild(name="agent", incarnation=3),)


def test__crash_reported_after_the_end__does_not_prevent_the_stop() -> None:
    story = Story().running().ended("balancer").ended("balancer")
    story.tell(ChildCrashed(name="balancer", incarnation=2, reason="late")).tell(StopChildren())
    assert story.effects == (StopChild(name="agent", force=False),)


# A changed configuration


REGISTRY, AGENT, BALANCER = SPECS
NEW = ChildSpec(name="agent/New", stop_rank=1, stop_deadline_s=5)


def test__reconfigured__added_actor__is_created() -> None:
    story = Story().running().tell(ChildrenReconfigured(specs=(*SPECS, NEW)))
    assert story.effects == (CreateChild(name=NEW.name, incarnation=1),)
    assert story.state.children[NEW.name].reason == "added to the configuration"


def test__reconfigured__removed_actor__is_asked_to_stop_and_removed() -> None:
    story = Story().running().tell(ChildrenReconfigured(specs=(REGISTRY, BALANCER)))
    assert story.effects == (StopChild(name="agent", is_removed=True),)
    assert story.tell(ChildrenReconfigured(specs=(REGISTRY, BALANCER))).effects == ()
    assert story.ended("agent").effects == ()
    assert list(story.state.children) == ["registry", "balancer"]
    assert story.state.restart_times == ()


def test__reconfigured__removed_actor_that_does_not_stop__is_killed() -> None:
    story = (
        Story().running().tell(ChildrenReconfigured(specs=(REGISTRY, BALANCER))).tell(ActorDeadlinePassed(), after_s=50)
    )
    assert story.effects == (KillChild(name="agent", incarnation=1),)


def test__reconfigured__removed_actor_whose_member_has_a_caller__gets_its_time_anew() -> None:
    story = Story().running().tell(ChildrenReconfigured(specs=(REGISTRY, BALANCER)))
    assert story.tell(ActorDeadlinePassed(awaiting_callers=frozenset({"agent"})), after_s=50).effects == ()
    assert story.tell(ActorDeadlinePassed(), after_s=1).effects == ()
    assert story.tell(ActorDeadlinePassed(), after_s=50).effects == (KillChild(name="agent", incarnation=1),)


def test__reconfigured__removed_actor_that_backs_off__disappears_at_once() -> None:
    story = Story().running().ended("agent").ended("agent").tell(ChildrenReconfigured(specs=(REGISTRY, BALANCER)))
    assert (story.effects, list(story.state.children)) == ((), ["registry", "balancer"])


def test__reconfigured__added_again_while_it_stops__is_replaced() -> None:
    story = (
        Story().running().tell(ChildrenReconfigured(specs=(REGISTRY, BALANCER))).tell(ChildrenReconfigured(specs=SPECS))
    )
    assert story.effects == ()
    assert story.ended("agent").effects == (CreateChild(name="agent", incarnation=2),)
    assert story.state.restart_times == ()


def test__reconfigured__while_stopping__changes_nothing() -> None:
    story = Story().running().tell(StopChildren())
    before = story.state
    assert story.tell(ChildrenReconfigured(specs=(*SPECS, NEW))).state == before


def test__replace__running_actor__stops_and_is_followed_at_once() -> None:
    story = Story().running().tell(ReplaceChild(name="agent", reason="another balancer"))
    assert story.effects == (StopChild(name="agent"),)
    story.tell(ChildStopped(name="agent", incarnation=1))
    assert story.ended("agent").effects == (CreateChild(name="agent", incarnation=2),)
    child = story.state.children["agent"]
    assert (child.reason, child.failures, story.state.restart_times) == ("another balancer", 0, ())


def test__replace__twice__does_not_kill() -> None:
    story = Story().running()
    for _ in range(2):
        story.tell(ReplaceChild(name="agent", reason="another balancer"))
    assert story.effects == ()


def test__replace__starting_actor__is_killed_as_its_first_message_is_outdated() -> None:
    story = Story().tell(StartChildren()).tell(ReplaceChild(name="agent", reason="another balancer"))
    assert story.effects == (KillChild(name="agent", incarnation=1),)
    assert story.ended("agent").effects == (CreateChild(name="agent", incarnation=2),)


def test__replace__starting_actor_that_gets_ready__is_killed_again() -> None:
    story = Story().tell(StartChildren()).tell(ReplaceChild(name="agent", reason="another balancer")).ready("agent")
    assert child_actors.compute_next_deadline(story.state) is not None
    story.tell(ActorDeadlinePassed(), after_s=child_actors.EXIT_DEADLINE_S)
    assert KillChild(name="agent", incarnation=1) in story.effects


def test__replace__actor_that_backs_off__is_created_at_once() -> None:
    story = Story().running().ended("agent").ended("agent").tell(ReplaceChild(name="agent", reason="new plan"))
    assert story.effects == (CreateChild(name="agent", incarnation=3),)


def test__replace__unknown_stopping_or_given_up__changes_nothing() -> None:
    stories = [
        Story().running(),
        Story().running().tell(StopChildren()),
        Story(Intensity(limit=0, period_s=9)).running().ended("agent"),
    ]
    for story, name in zip(stories, ("stranger", "agent", "agent"), strict=True):
        before = story.state
        assert story.tell(ReplaceChild(name=name, reason="x")).state == before
        assert story.effects == ()


def test__stop__while_an_actor_is_replaced__creates_no_successor() -> None:
    story = Story().running().tell(ReplaceChild(name="balancer", reason="new plan")).tell(StopChildren())
    assert story.effects == ()
    assert story.ended("balancer").effects == (StopChild(name="agent"),)


class SupervisorMachine(RuleBasedStateMachine):
    """The world around a supervisor: the live actors with their incarnations, and a clock."""

    def __init__(self) -> None:
        super().__init__()
        self.story = Story(Intensity(limit=4, period_s=10))
        self.alive: dict[str, int] = {}
        self.stop_reports = 0
        self.tell(StartChildren())

    def tell(self, event: child_actors.Event) -> None:
        self.story.tell(event)
        for effect in self.story.effects:
            match effect:
                case CreateChild():
                    assert effect.name not in self.alive, "a second actor while one lives"
                    self.alive[effect.name] = effect.incarnation
                case ReportAllStopped():
                    assert not self.alive
                    self.stop_reports += 1
                case _:
                    pass

    @rule(name=st.sampled_from([spec.name for spec in SPECS]), back=st.integers(0, 1))
    def ready(self, name: str, back: int) -> None:
        if child := self.story.state.children.get(name):
            self.tell(ChildReady(name=name, incarnation=child.incarnation - back, pid=1))

    @rule(specs=st.sampled_from([SPECS, SPECS[:2], SPECS[1:], (*SPECS, NEW)]))
    def reconfigured(self, specs: tuple[ChildSpec, ...]) -> None:
        self.tell(ChildrenReconfigured(specs=specs))

    @rule(name=st.sampled_from([spec.name for spec in SPECS]))
    def replaced(self, name: str) -> None:
        self.tell(ReplaceChild(name=name, reason="new plan"))

    @precondition(lambda self: self.alive)
    @rule(data=st.data(), crash=st.sampled_from(["none", "reported before the end", "reported after the end"]))
    def ends(self, data: st.DataObject, crash: str) -> None:
        name = data.draw(st.sampled_from(sorted(self.alive)))
        incarnation = self.alive[name]
        crashed = ChildCrashed(name=name, incarnation=incarnation, reason="crashed")
        if crash == "reported before the end":
            self.tell(crashed)
        del self.alive[name]
        for _ in range(2):  # the event may come twice
            self.tell(ChildEnded(name=name, incarnation=incarnation))
        if crash == "reported after the end":
            self.tell(crashed)

    @rule(seconds=st.sampled_from([0.1, 1.0, 11.0, 60.0]))
    def time_passes(self, seconds: float) -> None:
        self.story.now += seconds
        self.tell(ActorDeadlinePassed())

    @rule(force=st.booleans())
    def stop(self, force: bool) -> None:  # noqa: FBT001 - hypothesis passes by name
        self.tell(StopChildren(force=force))

    @invariant()
    def waiting_actors_have_deadlines(self) -> None:
        waiting = {ActorState.STARTING, ActorState.CRASHED, ActorState.STOPPING, ActorState.BACKING_OFF}
        for child in self.story.state.children.values():
            assert child.state not in waiting or child.deadline is not None

    @invariant()
    def restarts_stay_within_the_intensity(self) -> None:
        state = self.story.state
        assert len(state.restart_times) <= state.intensity.limit or state.has_given_up

    @invariant()
    def stop_is_reported_once(self) -> None:
        assert self.stop_reports <= 1

    def teardown(self) -> None:
        """After a request to stop every actor ends, whatever happened before; unless the supervisor gave up."""
        if self.story.state.has_given_up:
            return
        self.tell(StopChildren())
        while self.alive:
            name, incarnation = self.alive.popitem()
            self.tell(ChildEnded(name=name, incarnation=incarnation))
        assert self.stop_reports == 1


TestSupervisor = SupervisorMachine.TestCase
TestSupervisor.settings = settings(max_examples=examples(100), stateful_step_count=30)
