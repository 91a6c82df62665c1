"""Actors that run in the process of another one, their carrier: creation, ends, questions and the stop."""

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
    CARRIER_ENDED_REASON,
    HEARTBEAT_TIMEOUT_S,
    PING_ANSWER_DEADLINE_S,
    ActorDeadlinePassed,
    ChildAnswered,
    ChildCrashed,
    ChildEnded,
    ChildReady,
    ChildrenReconfigured,
    ChildSpec,
    ChildStopped,
    CreateChild,
    GiveUp,
    KillChild,
    PingChild,
    PingRequested,
    ReportAllStopped,
    RestartRule,
    StartChildren,
    StopChild,
    StopChildren,
)
from quaestor_actors.core.tree.hang_detection import ProcessActivity

CARRIER = ChildSpec(name="agents", stop_rank=1, stop_deadline_s=5, needs_pings=True)
CARRIED = tuple(
    ChildSpec(
        name=name,
        stop_rank=0,
        stop_deadline_s=50,
        max_stop_attempts=3,
        carrier="agents",
        restart_rule=RestartRule(),
    )
    for name in ("one", "two", "three")
)
NAMES = tuple(spec.name for spec in CARRIED)


class Story(ChildStory):
    def __init__(self, *specs: ChildSpec, limit: int = 10) -> None:
        super().__init__(specs or (*CARRIED, CARRIER), Intensity(limit=limit, period_s=10.0))

    def running(self) -> Story:
        return self.tell(StartChildren()).ready("agents", *NAMES)

    @property
    def created(self) -> list[str]:
        return [each.name for each in self.effects if isinstance(each, CreateChild)]


def test__start__the_carrier_comes_first_and_takes_all_at_once() -> None:
    assert Story().tell(StartChildren()).created == ["agents", *NAMES]


def test__three_hundred_carried_actors__take_one_start_slot() -> None:
    many = [ChildSpec(name=f"{n}", stop_rank=0, stop_deadline_s=5, carrier="agents") for n in range(300)]
    others = [ChildSpec(name=name, stop_rank=0, stop_deadline_s=5) for name in ("registry", "balancer")]
    assert len(Story(CARRIER, *many, *others).tell(StartChildren()).created) == 303


def test__crash_of_a_carried_actor__restarts_it_alone_and_does_not_count_for_the_others() -> None:
    story = Story(limit=0).running()
    story.tell(ChildCrashed(name="two", incarnation=1, reason="a bug")).ended("two")
    assert story.created == ["two"]
    assert story.state.children["two"].reason == "a bug; restarted"
    assert not story.state.has_given_up


def test__end_of_the_carrier__creates_all_again_and_counts_once() -> None:
    story = Story(limit=1).running().ended("agents")
    assert story.created == ["agents", *NAMES]
    assert {story.state.children[name].reason for name in NAMES} == {CARRIER_ENDED_REASON}
    assert all(story.state.children[name].has_lost_carrier for name in NAMES)
    assert not any(isinstance(each, GiveUp) for each in story.effects)


def test__carrier_that_backs_off__its_actors_wait_for_it() -> None:
    story = Story().running().ended("agents").ended("agents")
    assert story.created == []
    assert {story.state.children[name].state for name in NAMES} == {ActorState.PENDING}
    story.tell(ActorDeadlinePassed(), after_s=1.0)
    assert story.created == ["agents", *NAMES]


def test__carrier_is_asked__its_answer_counts() -> None:
    story = Story().running()
    assert child_actors.compute_next_deadline(story.state) is None
    story.tell(PingRequested(name="agents"))
    assert story.effects == (PingChild(name="agents"),)
    story.tell(ChildAnswered(name="agents", incarnation=1), after_s=PING_ANSWER_DEADLINE_S - 1)
    story.tell(ActorDeadlinePassed(), after_s=2.0)
    assert story.effects == ()


def test__carrier_does_not_answer__it_is_killed_only_if_its_process_sleeps() -> None:
    for used_s, is_killed in ((0.0, True), (1.0, False)):
        story = Story().running().tell(PingRequested(name="agents"))
        for second in range(6):
            activity = ProcessActivity(cpu_s=second * used_s, is_waiting_for_cpu_or_disk=False)
            at = PING_ANSWER_DEADLINE_S if second == 0 else 1.0
            story.tell(ActorDeadlinePassed(activities={"agents": activity}), after_s=at)
            if KillChild(name="agents", incarnation=1) in story.effects:
                break
        assert (story.effects == (KillChild(name="agents", incarnation=1),)) == is_killed


def test__carrier_hangs_while_its_actors_start__only_the_carrier_is_killed() -> None:
    story = (
        Story().tell(StartChildren()).ready("agents").tell(PingRequested(name="agents"), after_s=HEARTBEAT_TIMEOUT_S)
    )
    killed: list[str] = []
    for _ in range(30):
        late = child_actors.list_suspects(story.state, story.now + 1.0)
        asleep = dict.fromkeys(late, ProcessActivity(cpu_s=0.5, is_waiting_for_cpu_or_disk=False))
        story.tell(ActorDeadlinePassed(activities=asleep), after_s=1.0)
        killed += [each.name for each in story.effects if isinstance(each, KillChild)]
        if killed:
            break
    assert killed == ["agents"]


def test__stop__the_carrier_stops_after_all_that_it_carries() -> None:
    story = Story().running().tell(StopChildren())
    assert story.effects == tuple(StopChild(name=name) for name in NAMES)
    for name in NAMES:
        story.tell(ChildStopped(name=name, incarnation=1)).ended(name)
    assert story.effects == (StopChild(name="agents"),)
    story.tell(ChildStopped(name="agents", incarnation=1)).ended("agents")
    assert story.effects == (ReportAllStopped(),)


def test__carrier_ends_during_the_stop__the_next_one_stops_what_is_left() -> None:
    story = Story().running().tell(StopChildren())
    story.tell(ChildStopped(name="one", incarnation=1)).ended("one").ended("agents")
    assert story.created == ["agents", "two", "three"]
    assert [each.name for each in story.effects if isinstance(each, StopChild)] == ["two", "three"]


class CarrierMachine(RuleBasedStateMachine):
    """A world in which actors exist exactly while their effects and ends say so."""

    def __init__(self) -> None:
        super().__init__()
        self.story = Story(limit=1_000_000)
        self.alive: dict[str, int] = {}
        """The incarnation of each actor that exists."""
        self.asked: set[str] = set()
        self.is_over = False
        self.tell(StartChildren())

    def tell(self, event: child_actors.Event, *, after_s: float = 0.0) -> None:
        self.story.tell(event, after_s=after_s)
        for each in self.story.effects:
            match each:
                case CreateChild(name=name, incarnation=incarnation):
                    assert name not in self.alive, "created twice"
                    assert name == "agents" or "agents" in self.alive, "created without a process"
                    self.alive[name] = incarnation
                case StopChild(name=name):
                    self.asked.add(name)
                case KillChild(name=name):
                    self.end(name)
                case ReportAllStopped():
                    assert not self.alive
                    self.is_over = True

    def end(self, name: str) -> None:
        incarnation = self.alive.pop(name)
        self.asked.discard(name)
        if name == "agents":
            self.alive.clear()
            self.asked.clear()
        self.tell(ChildEnded(name=name, incarnation=incarnation))

    @rule(name=st.sampled_from(("agents", *NAMES)), crashes=st.booleans())
    def an_actor_ends(self, name: str, crashes: bool) -> None:  # noqa: FBT001 - by name
        if name in self.alive:
            if crashes:
                self.tell(ChildCrashed(name=name, incarnation=self.alive[name], reason="a bug"))
            self.end(name)

    @rule()
    def actors_answer(self) -> None:
        for name, incarnation in list(self.alive.items()):
            self.tell(ChildReady(name=name, incarnation=incarnation, pid=1))
            self.tell(ChildAnswered(name=name, incarnation=incarnation))

    @rule()
    def actors_do_as_asked(self) -> None:
        for name in sorted(self.asked):
            if name in self.asked:
                self.tell(ChildStopped(name=name, incarnation=self.alive[name]))
                self.end(name)

    @rule(seconds=st.sampled_from([0.2, 1.0, 5.0, 10.0]))
    def time_passes(self, seconds: float) -> None:
        self.tell(ActorDeadlinePassed(), after_s=seconds)

    @precondition(lambda self: not self.story.state.is_stopping)
    @rule(names=st.sets(st.sampled_from(NAMES)))
    def configuration_changes(self, names: set[str]) -> None:
        self.tell(ChildrenReconfigured(specs=(CARRIER, *(spec for spec in CARRIED if spec.name in names))))

    @rule(leftovers=st.sets(st.sampled_from(NAMES)))
    def supervisor_stops(self, leftovers: set[str]) -> None:
        self.tell(StopChildren(actors_with_orphans=frozenset(leftovers)))

    @invariant()
    def known_actors_exist(self) -> None:
        known = {
            n
            for n, child in self.story.state.children.items()
            if child.state not in child_actors.STATES_WITHOUT_PROCESS
        }
        assert known == self.alive.keys()

    def teardown(self) -> None:
        """Check that a supervisor stops whatever has happened before."""
        self.tell(StopChildren())
        for _ in range(20):
            if not self.is_over:
                self.actors_answer()
                self.actors_do_as_asked()
                self.tell(ActorDeadlinePassed(), after_s=60.0)
        assert self.is_over


TestCarrier = CarrierMachine.TestCase
TestCarrier.settings = settings(max_examples=examples(100), stateful_step_count=30)
