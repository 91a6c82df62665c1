"""Compares restarts with a prediction from docs/reference/supervision.md, which shares no code with the agent.

In this world every process that is asked to end does so at once, alone, and one that can be started serves at once.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.agent_story import create_agent_state
from support.profiles import examples

from quaestor_actors.core.agent.state import (
    AgentSpecChanged,
    AgentStartRequested,
    DeadlineCheckDue,
    Event,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent, resume_agent
from quaestor_actors.core.member.state import (
    Effect,
    Health,
    HealthReported,
    MemberRules,
    ProcessExited,
    ProcessSpawned,
    SpawnFailed,
    SpawnProcess,
    StartProbe,
    StartRequested,
    TerminateProcess,
)
from quaestor_actors.core.member_name import list_member_names
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import Backoff, Intensity, Strategy
from quaestor_actors.core.states import AgentPhase, MemberState

NAMES = list_member_names("W", 3)
WANTED = dict.fromkeys(NAMES, "f1")
PERIOD_S, STABLE_S = 10.0, 8.0
PAUSES_S = (0.0, 0.5, 1.0, 1.5)
"""After the first failure in a row, the second, and so on; all later ones are like the last."""

# All times are multiples of a quarter, and so are exact.
some_rules = st.builds(
    MemberRules,
    startup_retries=st.sampled_from([2, 3, 100]),
    backoff=st.just(Backoff(initial_s=0.5, factor=2.0, cap_s=1.5, jitter=0.0, stable_s=STABLE_S)),
    strategy=st.sampled_from(Strategy),
    intensity=st.sampled_from([None, *(Intensity(limit=limit, period_s=PERIOD_S) for limit in (0, 1, 3))]),
    essential=st.booleans(),
)
several = st.lists(st.sampled_from(NAMES), unique=True, min_size=1).map(sorted)


@dataclass(slots=True)
class Seen:
    """One member, as seen from outside."""

    is_up: bool = False
    serves_since: float | None = None
    due: float | None = 0.0
    """When it should start; None: it has a process, or was given up."""
    failures: int = 0
    failed_starts: int = 0


@dataclass(slots=True)
class Prediction:
    """All members, in the order of the specification."""

    rules: MemberRules
    members: dict[str, Seen] = field(default_factory=lambda: {name: Seen() for name in NAMES})
    window: list[float] = field(default_factory=list)
    together: set[str] = field(default_factory=set)
    asked: list[str] = field(default_factory=list)
    """The members that should get the polite signal now, in order."""
    given_up: bool = False

    def fail(self, names: Iterable[str], now: float) -> None:
        """Note members that ended, or could not be started, at the same moment."""
        failed = [name for name in NAMES if name in names]
        for name in failed:
            each = self.members[name]
            is_stable = each.serves_since is not None and now - each.serves_since >= STABLE_S
            each.failures = 1 if is_stable else each.failures + 1
            each.failed_starts += each.serves_since is None
            pause_s = PAUSES_S[min(each.failures, len(PAUSES_S)) - 1]
            each.due = None if each.failed_starts >= self.rules.startup_retries else now + pause_s
            each.is_up, each.serves_since = False, None
        for name in failed:
            if not self.given_up:
                self._follow(name, now)

    def _follow(self, name: str, now: float) -> None:
        is_alone = self.rules.strategy is Strategy.ONE_FOR_ONE
        if self.members[name].due is None:
            self._give_up(unless=is_alone and not self.rules.essential)
        elif name not in self.together:
            self.window = [*(at for at in self.window if now - at < PERIOD_S), now]
            limit = self.rules.intensity.limit if self.rules.intensity else len(self.window)
            self._give_up(unless=len(self.window) <= limit)
            if not is_alone and not self.given_up:
                first = 0 if self.rules.strategy is Strategy.ONE_FOR_ALL else NAMES.index(name)
                self.together |= {name, *NAMES[first:]}
                self._ask(reversed(NAMES[first:]))

    def _give_up(self, *, unless: bool) -> None:
        if not unless:
            self.given_up, self.together = True, set()
            self._ask(NAMES)
            for each in self.members.values():
                each.due = None

    def _ask(self, names: Iterable[str]) -> None:
        self.asked += [name for name in names if self.members[name].is_up and name not in self.asked]

    def end_as_asked(self, name: str, now: float) -> None:
        each = self.members[name]
        if each.serves_since is not None and now - each.serves_since >= STABLE_S:
            each.failures = 0
        each.is_up, each.serves_since, each.due = False, None, None if self.given_up else now

    def start(self, now: float) -> list[str]:
        """Return the members that should start now, in order."""
        if all(not self.members[name].is_up and (self.members[name].due or 0.0) <= now for name in self.together):
            self.together = set()
        due = [name for name, each in self.members.items() if each.due is not None and each.due <= now]
        starting = [name for name in due if name not in self.together]
        for name in starting:
            self.members[name].is_up, self.members[name].due = True, None
        return starting

    def serve(self, name: str, now: float) -> None:
        if self.members[name].is_up and self.members[name].serves_since is None:
            self.members[name].serves_since, self.members[name].failed_starts = now, 0

    def start_by_hand(self, name: str, now: float) -> None:
        if self.given_up:
            self.given_up, self.window = False, []
        if not self.members[name].is_up:
            self.members[name] = Seen(due=now)


class RestartMachine(RuleBasedStateMachine):
    @initialize(rules=some_rules)
    def begin(self, rules: MemberRules) -> None:
        self.rules = rules
        self.now = 100.0
        self.failing = 0
        self.predicted = Prediction(rules)
        self.group = create_agent_state(WANTED)
        self.feed(AgentStartRequested())

    def feed(self, *events: Event) -> None:
        self.group, effects = decide_agent(self.group, events, self.now, self.rules, 0.5)
        self.answer(effects)

    def answer(self, effects: Iterable[Effect]) -> None:
        """Compare the effects with the prediction, and carry them out in the simulated world."""
        asked = [each for each in effects if isinstance(each, TerminateProcess)]
        assert [each.member_id for each in asked] == self.predicted.asked
        self.predicted.asked = []
        spawns = [each for each in effects if isinstance(each, SpawnProcess)]
        assert [each.member_id for each in spawns] == self.predicted.start(self.now)
        for each in asked:
            self.predicted.end_as_asked(each.member_id, self.now)
            self.feed(self.end(each.member_id))
        if spawns:
            failing, self.failing = spawns[: self.failing], max(0, self.failing - len(spawns))
            self.predicted.fail([each.member_id for each in failing], self.now)
            self.feed(*(self.started(each, fails=each in failing) for each in spawns))
        for watched in effects:
            if isinstance(watched, StartProbe):
                self.predicted.serve(watched.member_id, self.now)
                health = HealthReported(incarnation=watched.incarnation, health=Health.SERVING, detail="serves")
                self.feed(ToMember(watched.member_id, health))

    def started(self, spawn: SpawnProcess, *, fails: bool) -> ToMember:
        incarnation = spawn.incarnation
        process = ProcessId(pid=1000 * NAMES.index(spawn.member_id) + incarnation, start_ticks=1)
        fact = ProcessSpawned(incarnation=incarnation, process=process, port=5161)
        failed = SpawnFailed(incarnation=incarnation, reason="no such file")
        return ToMember(spawn.member_id, failed if fails else fact)

    def end(self, name: str) -> ToMember:
        exited = ProcessExited(incarnation=self.group.members[name].incarnation, reason="exited")
        return ToMember(name, exited)

    # Events

    def up(self, names: list[str]) -> list[str]:
        return [name for name in names if self.predicted.members[name].is_up]

    @rule(names=several, failing=st.sampled_from([0, 0, 1, 2, 5]))
    def processes_end(self, names: list[str], failing: int = 0) -> None:
        """The next starts may fail."""
        self.failing = failing
        ended = self.up(names)
        self.predicted.fail(ended, self.now)
        self.feed(*map(self.end, ended))

    @rule(names=several)
    def processes_end_while_their_supervisor_is_replaced(self, names: list[str]) -> None:
        living = [name for name in self.up(NAMES) if name not in names]
        self.predicted.fail(self.up(names), self.now)
        self.group, effects = resume_agent(self.group, living, self.now, self.rules, 0.5)
        self.answer(effects)
        self.feed(AgentSpecChanged(WANTED), AgentStartRequested(is_fresh_launch=False))

    @rule(name=st.sampled_from(NAMES))
    def start_by_hand(self, name: str) -> None:
        """Start one member, or all members of an agent that gave up."""
        names = NAMES if self.predicted.given_up else [name]
        for each in names:
            self.predicted.start_by_hand(each, self.now)
        self.feed(*(ToMember(each, StartRequested(reason="by hand")) for each in names))

    @rule(seconds=st.sampled_from([0.25, 1.0, 2.0, 4.0, STABLE_S, 3600.0]))
    def time_passes(self, seconds: float) -> None:
        self.now += seconds
        self.feed(DeadlineCheckDue())

    @rule(early=st.booleans())
    def time_passes_to_the_next_change(self, early: bool) -> None:  # noqa: FBT001 - by name
        """Move the clock to the end of a pause or of the window."""
        edges = [each.due for each in self.predicted.members.values() if each.due is not None]
        later = [at for at in (*edges, *(at + PERIOD_S for at in self.predicted.window)) if at > self.now]
        if later:
            self.time_passes(max(0.0, min(later) - self.now - 0.25 * early))

    @rule(name=st.sampled_from(NAMES), early=st.booleans())
    def process_ends_when_it_has_just_been_stable(self, name: str, early: bool) -> None:  # noqa: FBT001 - by name
        """The end is reported before the deadline of the stable period is handled."""
        since = self.predicted.members[name].serves_since
        pauses = [each.due for each in self.predicted.members.values() if each.due is not None]
        if since is not None and self.now <= (at := since + STABLE_S - 0.25 * early) < min(pauses, default=at + 1):
            self.now = at
            self.processes_end([name])

    # Rules that must hold after each step

    @invariant()
    def members_are_where_they_were_predicted(self) -> None:
        assert (self.group.phase is AgentPhase.GAVE_UP) == self.predicted.given_up, self.group.reason
        members, predicted = self.group.members, self.predicted.members
        assert [n for n, m in members.items() if m.state is MemberState.SERVING] == self.up(NAMES)
        failed = [name for name, each in predicted.items() if not each.is_up and each.due is None]
        assert [n for n, m in members.items() if m.state is MemberState.FAILED] == failed
        pauses = {n: m.deadline for n, m in members.items() if m.state is MemberState.BACKING_OFF}
        assert pauses == {name: each.due for name, each in predicted.items() if (each.due or 0.0) > self.now}


TestRestarts = RestartMachine.TestCase
TestRestarts.settings = settings(max_examples=examples(80), stateful_step_count=30)
