"""Feeds events to the machine of one agent, and keeps its state and its last effects."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Self

from quaestor_actors.core.agent.member_map import MemberMap
from quaestor_actors.core.agent.state import (
    AgentStartRequested,
    AgentState,
    DeadlineCheckDue,
    Event,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent
from quaestor_actors.core.agent.trial import Trial
from quaestor_actors.core.member.state import (
    Effect,
    Health,
    HealthReported,
    Member,
    MemberEvent,
    MemberRules,
    MemoryMeasured,
    ProcessBecameIdle,
    ProcessExited,
    ProcessSpawned,
)
from quaestor_actors.core.member_name import list_member_names
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import Backoff
from quaestor_actors.core.states import MemberState

RULES = MemberRules(shutdown_deadline_s=45.0, backoff=Backoff(initial_s=0.5, jitter=0.0))
DRAINED = replace(RULES, drain_s=10.0)
LARGE = replace(RULES, recycling_memory_bytes=500_000_000)
STARTING, SERVING, DEGRADED = MemberState.STARTING, MemberState.SERVING, MemberState.DEGRADED
DRAINING, STOPPING = MemberState.DRAINING, MemberState.STOPPING
STOPPED, BACKING_OFF = MemberState.STOPPED, MemberState.BACKING_OFF


class AgentStory:
    """An agent with members `W/1`, `W/2` and so on, which have been started."""

    def __init__(
        self, rules: MemberRules = RULES, *, members: int = 1, draw: float = 0.5, start: Event | None = None
    ) -> None:
        self.rules = rules
        self.draw = draw
        self.group = create_agent_state(by_name("f1", members))
        self.now = 100.0
        self.effects: tuple[Effect, ...] = ()
        self.feed(start or AgentStartRequested())

    def feed(self, *events: Event, after_s: float = 0.0) -> Self:
        self.now += after_s
        self.group, self.effects = decide_agent(self.group, events, self.now, self.rules, self.draw)
        return self

    def fact(self, number: int, fact: MemberEvent, *, after_s: float = 0.0) -> Self:
        return self.feed(ToMember(f"W/{number}", fact), after_s=after_s)

    def member(self, number: int = 1) -> Member:
        return self.group.members[f"W/{number}"]

    def spawned(self, *numbers: int) -> Self:
        for number in numbers:
            incarnation = self.member(number).incarnation
            process = ProcessId(pid=1000 * number + incarnation, start_ticks=7)
            self.fact(number, ProcessSpawned(incarnation=incarnation, process=process, port=5160 + number))
        return self

    def serving(self, *numbers: int) -> Self:
        for number in numbers or (1,):
            self.spawned(number).health(Health.SERVING, number)
        return self

    def health(self, health: Health, number: int = 1, *, after_s: float = 0.0) -> Self:
        fact = HealthReported(incarnation=self.member(number).incarnation, health=health, detail=health.value)
        return self.fact(number, fact, after_s=after_s)

    def time(self, after_s: float) -> Self:
        return self.feed(DeadlineCheckDue(), after_s=after_s)

    @property
    def states(self) -> list[MemberState]:
        return [member.state for member in self.group.members.values()]

    def of(self, kind: type[Effect]) -> list[str]:
        """Return the members with a last effect of this kind."""
        return [effect.member_id for effect in self.effects if isinstance(effect, kind)]


class Story(AgentStory):
    """The same agent, with members that serve already."""

    def __init__(self, rules: MemberRules = RULES, *, members: int = 1, draw: float = 0.5) -> None:
        super().__init__(rules, members=members, draw=draw)
        self.serving(*range(1, members + 1))

    def exited(self, number: int = 1) -> Self:
        return self.fact(number, ProcessExited(incarnation=self.member(number).incarnation, reason="exited"))

    def idle(self, number: int = 1) -> Self:
        return self.fact(number, ProcessBecameIdle(incarnation=self.member(number).incarnation, detail="no request"))

    def large(self, *numbers: int) -> Self:
        for number in numbers:
            fact = MemoryMeasured(incarnation=self.member(number).incarnation, resident_bytes=612_000_000)
            self.fact(number, fact)
        return self

    @property
    def kinds(self) -> list[type[Effect]]:
        return [type(effect) for effect in self.effects]


def by_name(fingerprint: str, members: int) -> dict[str, str]:
    """Return so many members with the same fingerprint."""
    return dict.fromkeys(list_member_names("W", members), fingerprint)


def create_agent_state(configured_members: Mapping[str, str]) -> AgentState:
    """Create the initial state of an agent with the given members, none of which is started yet."""
    members = {name: Member(member_id=name, reason="cluster start") for name in configured_members}
    goal = MappingProxyType(dict(configured_members))
    return AgentState(members=MemberMap(members), configured=goal, trial=Trial(new=goal))
