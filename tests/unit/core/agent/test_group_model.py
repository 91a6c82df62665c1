"""Checks rules that must hold for an agent after any order of events, while its supervisors die at any point.

The model beside the machine is the world: which processes live, what is registered, whom a person stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from support.agent_story import create_agent_state
from support.profiles import examples

from quaestor_actors.core.agent import adoption, replacing
from quaestor_actors.core.agent.adoption import FoundProcess
from quaestor_actors.core.agent.state import (
    AgentRestartRequested,
    AgentSpecChanged,
    AgentStartRequested,
    AgentState,
    AgentStopRequested,
    DeadlineCheckDue,
    Event,
    MemberStartsAllowed,
    RestartMember,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent, resume_agent
from quaestor_actors.core.agent.trial import CONFIGURATION_CHANGED_REASON
from quaestor_actors.core.member.state import (
    LIVE_STATES,
    DeregisterMember,
    Effect,
    ForeignProcessFound,
    Health,
    HealthReported,
    KillProcess,
    Member,
    MemberEvent,
    MemberRules,
    MemoryMeasured,
    ProcessBecameIdle,
    ProcessExited,
    ProcessSpawned,
    PromoteSuccessor,
    RegisterMember,
    SpawnFailed,
    SpawnProcess,
    StartProbe,
    StartRequested,
    StopProbe,
    StopRequested,
    TerminateProcess,
    WatchIdle,
    to_member_id,
    to_successor_id,
)
from quaestor_actors.core.member_name import list_member_names
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import AutoShutdown, Backoff, Intensity, RestartType, Strategy
from quaestor_actors.core.states import AgentPhase, MemberState

NAMES = list_member_names("W", 4)
names = st.sampled_from(NAMES)
PORT, ROUNDS = 5161, 60
WAITING = {*LIVE_STATES, MemberState.BACKING_OFF} - {MemberState.SERVING}
GOING = {MemberState.DRAINING, MemberState.STOPPING}
WITHOUT_PROCESS = set(MemberState) - LIVE_STATES

some_rules = st.builds(
    MemberRules,
    shutdown_deadline_s=st.sampled_from([0.0, 10.0]),
    drain_s=st.sampled_from([0.0, 3.0]),
    startup_retries=st.sampled_from([2, 5]),
    has_health_check=st.sampled_from([True, True, False]),
    failure_threshold=st.sampled_from([1, 2]),
    restart=st.sampled_from([RestartType.PERMANENT, *RestartType]),
    backoff=st.just(Backoff(stable_s=20.0)),
    recycling_interval_s=st.sampled_from([0.0, 50.0]),
    recycling_memory_bytes=st.sampled_from([0, 100]),
    strategy=st.sampled_from(Strategy),
    intensity=st.sampled_from([None, None, Intensity(limit=0, period_s=60), Intensity(limit=2, period_s=20)]),
    auto_shutdown=st.sampled_from([AutoShutdown.NEVER, *AutoShutdown]),
    essential=st.booleans(),
    start_concurrency=st.sampled_from([None, 1, 2]),
    max_unavailable=st.sampled_from([1, 2]),
    max_surge=st.sampled_from([0, 1, 2]),
    settle_time_s=st.sampled_from([0.0, 5.0]),
)
gates = st.sampled_from([True, True, False])
fingerprints = st.lists(st.sampled_from(["f1", "f2"]), min_size=1, max_size=4)
specifications = fingerprints.map(lambda drawn: dict(zip(NAMES, drawn, strict=False)))


class GroupMachine(RuleBasedStateMachine):
    """The machine of one agent, and a simulated world of processes around it."""

    @initialize(rules=some_rules, configured=specifications, gate_open=gates, draw=st.floats(0, 1))
    def begin(self, rules: MemberRules, configured: dict[str, str], gate_open: bool, draw: float) -> None:  # noqa: FBT001 - by name
        self.kept_by = rules
        self.draw = draw
        self.now = 100.0
        self.configured = configured
        self.good = configured
        """The last specification that has passed its trial."""
        self.reconfiguration = AgentSpecChanged(configured)
        self.gate_open = gate_open
        self.pids, self.changes = 1000, 0
        # The cluster's processes by member, each with its incarnation; the processes that got a signal; the foreign
        # processes on members' ports.
        self.live: dict[str, tuple[int, ProcessId]] = {}
        self.asked: set[str] = set()
        self.strangers: dict[str, ProcessId] = {}
        self.unanswered: list[tuple[str, int]] = []
        self.registered: set[tuple[str, int]] = set()
        self.idle_watched: set[tuple[str, int]] = set()
        self.stopped_by_hand: set[str] = set()
        self.restarts: list[float] = []
        self.history: list[ToMember] = []
        self.dies_after: int | None = None
        self.group = create_agent_state(configured)
        self.feed(AgentStartRequested(can_start_members=gate_open))
        self.all_is_well_for_a_while()

    # The supervisor

    def feed(self, *events: Event) -> None:
        """Decide, write the state, and perform the effects; or die in between."""
        before = self.group
        self.group, effects = decide_agent(before, events, self.now, self.kept_by, self.draw)
        self.watch_step(before, self.group)
        after, self.dies_after = self.dies_after, None
        self.perform(effects[:after])
        if after is not None:
            self.take_over()

    def perform(self, effects: Iterable[Effect]) -> None:
        for effect in effects:
            match effect:
                case SpawnProcess():
                    assert effect.member_id not in self.live, "a second process while one lives"
                    assert effect.member_id not in self.stopped_by_hand, "started what a person stopped"
                    self.live[effect.member_id] = (effect.incarnation, self.new_process())
                    self.unanswered.append((effect.member_id, effect.incarnation))
                case TerminateProcess() | KillProcess():
                    assert effect.process not in self.strangers.values(), "signalled somebody else's process"
                    if effect.member_id in self.live and self.live[effect.member_id][1] == effect.process:
                        self.asked.add(effect.member_id)
                case RegisterMember():
                    self.registered.add((effect.member_id, effect.incarnation))
                case DeregisterMember():
                    self.registered.discard((effect.member_id, effect.incarnation))
                case WatchIdle():
                    self.idle_watched.add((effect.member_id, effect.incarnation))
                case PromoteSuccessor():
                    self.processes_switch(effect.member_id)
                case StopProbe() | StartProbe():
                    pass

    def processes_switch(self, name: str) -> None:
        """Give the process beside a member the member's name, and the other way round."""
        other = {name: to_successor_id(name), to_successor_id(name): name}
        self.live = {other.get(n, n): process for n, process in self.live.items()}
        self.asked = {other.get(n, n) for n in self.asked}
        self.registered = {(other.get(n, n), incarnation) for n, incarnation in self.registered}
        self.idle_watched = {(other.get(n, n), incarnation) for n, incarnation in self.idle_watched}

    def watch_step(self, before: AgentState, after: AgentState) -> None:
        """Count restarts and the members that are away on purpose, from the members' states alone."""
        if self.group.phase is not before.phase and before.phase in {AgentPhase.GAVE_UP, AgentPhase.DONE}:
            self.restarts.clear()
        again = WAITING | {MemberState.PENDING}
        kept = [(name, old, after.members[name]) for name, old in before.members.items() if name in after.members]
        failed = [
            name for name, old, new in kept if new.failures > old.failures and new.state in again and new.should_run
        ]
        failed = [name for name in failed if not before.trial.tries(before.members[name])]
        alone = self.kept_by.strategy is Strategy.ONE_FOR_ONE
        counted = failed if alone else [name for name in failed if name not in before.held][:1]
        self.restarts += [self.now for _ in counted]
        going = [new for _, old, new in kept if old.state is MemberState.SERVING and new.state in GOING]
        well = [each for each in going if each.health in {None, Health.SERVING}]
        on_purpose = [each for each in well if each.reason.startswith((CONFIGURATION_CHANGED_REASON, "recycled: "))]
        away = [
            n for n, m in after.members.items() if n in after.configured and m.state in replacing.UNAVAILABLE_STATES
        ]
        assert not on_purpose or len(away) <= self.kept_by.max_unavailable
        changed = [each for each in on_purpose if each.reason.startswith(CONFIGURATION_CHANGED_REASON)]
        assert not (changed and self.kept_by.max_surge), "ended before its successor served"

    def take_over(self) -> None:
        """Replace the supervisor as its actor does: adopt, resume, apply the configuration, register."""
        found = [
            FoundProcess(member_id=to_member_id(name), incarnation=incarnation, port=PORT, process=process)
            for name, (incarnation, process) in self.live.items()
        ]
        self.unanswered.clear()
        self.idle_watched.clear()
        everybody = {process for _, process in self.live.values()} | set(self.strangers.values())
        alive = [each.member_id for each in self.group.all_processes if each.process in everybody]
        change = self.reconfiguration.trial
        plan = adoption.plan_adoption(
            self.group,
            self.configured,
            alive=alive,
            found=found,
            now=self.now,
            rules=self.kept_by,
            trial=change,
        )
        assert not plan.duplicates
        alive = [each.member_id for each in plan.state.all_processes if each.process in everybody]
        owners = {each.process: each.member_id for each in plan.state.all_processes}
        self.live = {owners.get(process, name): (number, process) for name, (number, process) in self.live.items()}
        self.asked.clear()
        before = plan.state
        self.group, effects = resume_agent(before, alive, self.now, self.kept_by, self.draw)
        self.watch_step(before, self.group)
        self.perform(effects)
        serving = [each for each in self.group.all_processes if each.state is MemberState.SERVING]
        self.registered = {(each.member_id, each.incarnation) for each in serving}
        self.feed(self.reconfiguration, AgentStartRequested(is_fresh_launch=False, can_start_members=self.gate_open))

    def fact(self, name: str, fact: MemberEvent) -> None:
        self.history.append(ToMember(name, fact))
        self.feed(self.history[-1])

    @rule(after=st.integers(0, 4))
    def supervisor_will_die_in_the_next_step(self, after: int) -> None:
        self.dies_after = after

    @rule(data=st.data())
    def supervisor_dies_and_processes_with_it(self, data: st.DataObject) -> None:
        for name in sorted(self.live):
            if data.draw(st.booleans(), label=f"{name} ends unseen"):
                self.ends(name)
        self.take_over()

    # The world

    def new_process(self) -> ProcessId:
        self.pids += 1
        return ProcessId(pid=self.pids, start_ticks=1)

    def ends(self, name: str) -> int:
        incarnation, _ = self.live.pop(name)
        self.asked.discard(name)
        self.unanswered = [(n, i) for n, i in self.unanswered if n != name]
        return incarnation

    def answer(self, name: str, incarnation: int, answer: str) -> None:
        self.unanswered.remove((name, incarnation))
        if name in self.strangers:
            del self.live[name]
            process = self.strangers[name] if self.strangers[name].pid % 2 else None
            self.fact(
                name,
                ForeignProcessFound(incarnation=incarnation, process=process, port=PORT, description="somebody"),
            )
        elif answer == "failed":
            del self.live[name]
            self.fact(name, SpawnFailed(incarnation=incarnation, reason="no such file"))
        else:
            process = self.live[name][1]
            self.fact(name, ProcessSpawned(incarnation=incarnation, process=process, port=PORT))

    @rule()
    def all_is_well_for_a_while(self) -> None:
        for _ in range(3):
            self.pass_without_failures()

    @rule(name=names)
    def stranger_takes_the_port(self, name: str) -> None:
        if name not in self.live and name not in self.strangers:
            self.strangers[name] = self.new_process()

    @precondition(lambda self: self.unanswered)
    @rule(answer=st.sampled_from(["spawned", "failed"]))
    def spawn_answers(self, answer: str) -> None:
        self.answer(*self.unanswered[0], answer)

    @rule(data=st.data(), normal=st.booleans())
    def processes_end(self, data: st.DataObject, normal: bool) -> None:  # noqa: FBT001 - by name
        answered = sorted(set(self.live) - {name for name, _ in self.unanswered})
        ending = (
            data.draw(st.lists(st.sampled_from(answered), unique=True, min_size=1), label="ending") if answered else []
        )
        ends = {n: ProcessExited(incarnation=self.ends(n), reason="exited", is_normal=normal) for n in ending}
        told = [ToMember(name, fact) for name, fact in ends.items()]
        self.history += told
        self.feed(*told)

    @rule(name=names)
    def stranger_ends(self, name: str) -> None:
        process, user = self.strangers.pop(name, None), self.group.members.get(name)
        if process and user and user.process == process:
            self.fact(name, ProcessExited(incarnation=user.incarnation, reason="ended"))

    def checkable(self) -> list[Member]:
        up = [each for each in self.group.all_processes if each.process is not None or each.foreign]
        return up if self.kept_by.has_health_check else []

    def check(self, each: Member, health: Health) -> None:
        fact = HealthReported(incarnation=each.incarnation, health=health, detail="checked")
        self.fact(each.member_id, fact)

    @rule(data=st.data(), health=st.sampled_from([Health.SERVING, Health.SERVING, *Health]))
    def verdict(self, data: st.DataObject, health: Health) -> None:
        if checkable := self.checkable():
            self.check(data.draw(st.sampled_from(checkable), label="checked"), health)

    @rule(name=names, age=st.integers(1, 2), health=st.sampled_from(Health))
    def late_verdict(self, name: str, age: int, health: Health) -> None:
        if each := self.group.members.get(name):
            before, dies = self.group, self.dies_after is not None
            late = HealthReported(incarnation=each.incarnation - age, health=health, detail="late")
            self.feed(ToMember(name, late))
            assert dies or self.group == before

    @precondition(lambda self: self.history)
    @rule(data=st.data())
    def fact_is_told_again(self, data: st.DataObject) -> None:
        self.feed(data.draw(st.sampled_from(self.history[-12:]), label="again"))

    def became_idle(self, name: str, incarnation: int) -> None:
        self.idle_watched.discard((name, incarnation))
        self.fact(name, ProcessBecameIdle(incarnation=incarnation, detail="no request"))

    @rule(data=st.data())
    def member_is_idle(self, data: st.DataObject) -> None:
        if self.idle_watched:
            self.became_idle(*data.draw(st.sampled_from(sorted(self.idle_watched)), label="idle"))

    @rule(name=names, resident_bytes=st.sampled_from([50, 150]))
    def memory(self, name: str, resident_bytes: int) -> None:
        if each := self.group.members.get(name):
            self.fact(name, MemoryMeasured(incarnation=each.incarnation, resident_bytes=resident_bytes))

    @rule(seconds=st.sampled_from([0.1, 1.0, 6.0, 40.0]))
    def time_passes(self, seconds: float) -> None:
        self.now += seconds
        self.feed(DeadlineCheckDue())

    @precondition(lambda self: self.asked)
    @rule()
    def who_was_asked_ends(self) -> None:
        for name in sorted(self.asked):
            if name in self.asked:
                self.fact(name, ProcessExited(incarnation=self.ends(name), reason="ended"))

    # Operators

    @rule(name=names, restart=st.booleans())
    def start_by_hand(self, name: str, restart: bool) -> None:  # noqa: FBT001 - by name
        if self.group.phase is not AgentPhase.STOPPING:
            self.stopped_by_hand.discard(name)
        fact = ToMember(name, StartRequested(reason="by hand"))
        self.feed(RestartMember(member_id=name, reason="by hand") if restart else fact)

    @rule(name=names, force=st.booleans())
    def stop_by_hand(self, name: str, force: bool) -> None:  # noqa: FBT001 - by name
        if name in self.group.configured:
            self.stopped_by_hand.add(name)
        self.feed(ToMember(name, StopRequested(reason="by hand", force=force)))

    @rule(
        configured=specifications,
        is_on_trial=st.booleans(),
        most=st.sampled_from([None, None, 1]),
        has_new_check=st.booleans(),
    )
    def reconfigure(
        self, *, configured: dict[str, str], is_on_trial: bool, most: int | None, has_new_check: bool = False
    ) -> None:
        # A member that comes back into the configuration starts.
        self.stopped_by_hand &= set(self.good if is_on_trial else configured) & set(self.group.configured)
        self.configured = configured
        self.changes += 1
        if is_on_trial:
            self.reconfiguration = AgentSpecChanged(
                configured,
                change_number=self.changes,
                last_good=self.good,
                max_members=most,
                has_new_health_check=has_new_check,
            )
        else:
            self.good = configured
            self.reconfiguration = AgentSpecChanged(configured)
        self.feed(self.reconfiguration)

    @rule()
    def gate_opens(self) -> None:
        self.gate_open = True
        self.feed(MemberStartsAllowed())

    @rule()
    def agent_starts_afresh(self) -> None:
        if self.group.phase is not AgentPhase.STOPPING:
            self.stopped_by_hand.clear()
            self.restarts.clear()
        self.feed(AgentRestartRequested(reason="afresh"))

    @rule(force=st.booleans())
    def agent_stops_and_starts(self, force: bool) -> None:  # noqa: FBT001 - by name
        self.feed(AgentStopRequested(reason="cluster stop", force=force))
        self.stopped_by_hand.clear()
        self.restarts.clear()
        self.feed(AgentStartRequested(can_start_members=self.gate_open))

    # Rules that must hold after each step

    @invariant()
    def starting_stays_within_its_limit(self) -> None:
        # A changed health check is tried on a process that has started long ago.
        tried = [each for each in self.group.successors.values() if each.foreign]
        starting = [
            each for each in self.group.all_processes if each.state is MemberState.STARTING and each not in tried
        ]
        limit = self.kept_by.start_concurrency
        assert limit is None or not self.kept_by.has_health_check or len(starting) <= limit

    @invariant()
    def exactly_the_serving_members_are_registered(self) -> None:
        serving = {(m.member_id, m.incarnation) for m in self.group.all_processes if m.state is MemberState.SERVING}
        assert self.registered == serving

    @invariant()
    def every_waiting_state_has_a_deadline(self) -> None:
        for each in self.group.all_processes:
            name = each.member_id
            assert each.state not in WAITING or each.deadline is not None
            if each.state is MemberState.PENDING and self.group.phase is AgentPhase.RUNNING:
                ahead = [other for other in self.group.all_processes if other.member_id != name]
                assert any(other.deadline is not None for other in ahead), "it waits for nobody"
            assert each.state is not MemberState.PENDING or self.group.phase in {AgentPhase.RUNNING, AgentPhase.WAITING}

    @invariant()
    def a_member_at_rest_has_no_process_and_did_not_fail_by_being_stopped(self) -> None:
        for each in self.group.all_processes:
            name = each.member_id
            assert each.state not in WITHOUT_PROCESS or name not in self.live
            assert each.state is not MemberState.FAILED or name not in self.stopped_by_hand
        assert set(self.live) <= {each.member_id for each in self.group.all_processes}

    @invariant()
    def restarts_stay_within_the_intensity(self) -> None:
        intensity = self.kept_by.intensity
        if intensity is not None and self.group.phase in {AgentPhase.RUNNING, AgentPhase.WAITING}:
            assert sum(at > self.now - intensity.period_s for at in self.restarts) <= intensity.limit

    @invariant()
    def everything_has_a_reason(self) -> None:
        assert all(each.reason for each in self.group.all_processes)
        assert self.group.reason or self.group.phase in {AgentPhase.RUNNING, AgentPhase.WAITING}

    # The final state

    def pass_without_failures(self) -> None:
        """One round without failures: starts succeed, checks are good, requests finish, and signals work."""
        for started in list(self.unanswered):
            if started in self.unanswered:
                self.answer(*started, "spawned")
        self.who_was_asked_ends()
        for each in self.checkable():
            self.check(each, Health.SERVING)
        for watched in sorted(self.idle_watched):
            self.became_idle(*watched)
        self.time_passes(seconds=2.0)

    def comes_to(self, is_there: Callable[[], bool]) -> bool:
        for _ in range(ROUNDS):
            if is_there():
                return True
            self.pass_without_failures()
        return False

    def is_settled(self) -> bool:
        if self.group.phase not in {AgentPhase.RUNNING, AgentPhase.WAITING}:
            return True
        settled = {MemberState.SERVING, MemberState.FAILED}
        if self.kept_by.restart is not RestartType.PERMANENT:
            settled.add(MemberState.STOPPED)
        known = {name: each for name, each in self.group.members.items() if name not in self.stopped_by_hand}
        if self.configured.keys() != self.group.members.keys() or any(
            each.state not in settled for each in known.values()
        ):
            return False
        # A member that was given up is away, so others may have to wait for their replacement.
        is_whole = all(each.state is MemberState.SERVING for each in known.values())
        return not is_whole or all(each.foreign or each.fingerprint == self.configured[n] for n, each in known.items())

    def change_ends(self) -> None:
        """Wait for the verdict on a change, as the launcher does, and commit it or go back."""
        self.comes_to(lambda: bool(self.group.trial.stop_reason))
        goes_back = self.group.trial.stop_reason or self.reconfiguration.max_members is not None
        self.reconfigure(configured=self.good if goes_back else self.configured, is_on_trial=False, most=None)

    def teardown(self) -> None:
        """Check that without further faults a running agent serves, and a stopped one comes to rest."""
        self.dies_after = None
        if not self.kept_by.has_health_check:
            self.strangers.clear()
        self.gate_opens()
        self.change_ends()
        assert self.comes_to(self.is_settled), self.group
        self.feed(AgentStopRequested(reason="cluster stop"))
        assert self.comes_to(lambda: self.group.is_at_rest), self.group
        assert not self.live
        assert self.group.next_deadline is None


TestGroup = GroupMachine.TestCase
TestGroup.settings = settings(max_examples=examples(200), stateful_step_count=40)
