"""Checks rules that must hold for a member after any order of facts, which may be late, repeated or lost."""

from __future__ import annotations

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule
from support.profiles import examples

from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    DeadlinePassed,
    DeregisterMember,
    Effect,
    Health,
    HealthReported,
    Member,
    MemberEvent,
    MemberRules,
    Notice,
    ProcessBecameIdle,
    ProcessExited,
    ProcessSpawned,
    RegisterMember,
    ReplaceRequested,
    SpawnFailed,
    SpawnProcess,
    StartAdmitted,
    StartRequested,
    StopRequested,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import MemberState

RULES = MemberRules(shutdown_deadline_s=10, startup_retries=4, drain_s=3, failure_threshold=2)
AT_REST = {MemberState.PENDING, MemberState.STOPPED, MemberState.FAILED}


class MemberMachine(RuleBasedStateMachine):
    """A simulated world around one member: processes by incarnation, registrations, and a clock."""

    def __init__(self) -> None:
        super().__init__()
        self.member = Member(member_id="Worker/1")
        self.now = 0.0
        self.live: set[int] = set()
        self.registered: set[int] = set()
        self.unanswered: list[int] = []

    def feed(self, fact: MemberEvent) -> None:
        self.member, effects = lifecycle.decide_member(self.member, fact, self.now, RULES, 0.5)
        self.perform(effects)

    def perform(self, effects: tuple[Effect | Notice, ...]) -> None:
        for effect in effects:
            match effect:
                case SpawnProcess():
                    assert not self.live, "a second process while one lives"
                    self.live.add(effect.incarnation)
                    self.unanswered.append(effect.incarnation)
                case RegisterMember():
                    self.registered.add(effect.incarnation)
                case DeregisterMember():
                    self.registered.discard(effect.incarnation)
                case _:
                    pass

    @rule()
    def admit(self) -> None:
        self.feed(StartAdmitted(fingerprint="f1"))

    @rule()
    def replaced(self) -> None:
        self.feed(ReplaceRequested(reason="by hand"))

    @rule()
    def idle(self) -> None:
        self.feed(ProcessBecameIdle(incarnation=self.member.incarnation, detail="no request"))

    @rule()
    def start(self) -> None:
        self.feed(StartRequested())

    @rule(force=st.booleans())
    def stop(self, force: bool) -> None:  # noqa: FBT001 - hypothesis passes by name
        self.feed(StopRequested(force=force))

    @precondition(lambda self: self.unanswered)
    @rule(works=st.booleans())
    def spawn_answers(self, works: bool) -> None:  # noqa: FBT001 - hypothesis passes by name
        incarnation = self.unanswered.pop(0)
        if works:
            process = ProcessId(pid=1000 + incarnation, start_ticks=1)
            self.feed(ProcessSpawned(incarnation=incarnation, process=process, port=5161))
        else:
            self.live.discard(incarnation)
            self.feed(SpawnFailed(incarnation=incarnation, reason="no such file"))

    @precondition(lambda self: self.live and not self.unanswered)
    @rule()
    def process_ends(self) -> None:
        incarnation = self.live.pop()
        self.feed(ProcessExited(incarnation=incarnation, reason="exited with code 1"))

    @rule(age=st.integers(min_value=0, max_value=3), health=st.sampled_from(Health))
    def verdict(self, age: int, health: Health) -> None:
        fact = HealthReported(incarnation=self.member.incarnation - age, health=health, detail="checked")
        # A prober reports on a process only after its start.
        if not self.unanswered or age:
            self.feed(fact)

    @precondition(lambda self: self.member.incarnation > 1)
    @rule()
    def late_exit_of_an_older_process(self) -> None:
        before = self.member
        self.feed(ProcessExited(incarnation=self.member.incarnation - 1, reason="late"))
        assert self.member == before

    @rule(seconds=st.sampled_from([0.1, 1.0, 9.0, 40.0]))
    def time_passes(self, seconds: float) -> None:
        self.now += seconds
        self.feed(DeadlinePassed())

    @precondition(lambda self: not self.unanswered)
    @rule()
    def supervisor_dies_and_is_replaced(self) -> None:
        alive = self.member.process is not None and self.member.incarnation in self.live
        self.member, effects = lifecycle.resume_member(self.member, is_alive=alive, now=self.now, rules=RULES, draw=0.5)
        self.perform(effects)

    @invariant()
    def never_two_processes(self) -> None:
        assert len(self.live) <= 1

    @invariant()
    def every_waiting_state_has_a_deadline(self) -> None:
        waiting = {*LIVE_STATES, MemberState.BACKING_OFF} - {MemberState.SERVING}
        assert (self.member.state not in waiting) or self.member.deadline is not None

    @invariant()
    def only_a_serving_member_is_registered(self) -> None:
        if self.member.state is MemberState.SERVING:
            assert self.registered == {self.member.incarnation}
        else:
            assert not self.registered

    @invariant()
    def a_stopped_member_has_no_process(self) -> None:
        if self.member.state in AT_REST:
            assert not self.live

    @invariant()
    def every_state_has_a_reason(self) -> None:
        assert self.member.reason

    def teardown(self) -> None:
        """Check that the member comes to rest after a stop, whatever happened before."""
        self.feed(StopRequested())
        while self.unanswered:
            self.spawn_answers(works=True)
        for _ in range(3):
            self.now += 1000
            self.feed(DeadlinePassed())
            if self.live:
                self.process_ends()
        assert self.member.state in AT_REST
        assert not self.live


TestMember = MemberMachine.TestCase
TestMember.settings = settings(max_examples=examples(200), stateful_step_count=40)
