"""Compares the diagrams in docs/internals/lifecycle.md with the code, by a breadth-first walk through all states."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from functools import cache
from itertools import product
from pathlib import Path
from types import MappingProxyType

import pytest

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
    RollingRestartRequested,
    ToMember,
)
from quaestor_actors.core.agent.supervision import decide_agent
from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    DeadlinePassed,
    DrainRequested,
    FailedRunAwaited,
    ForeignProcessFound,
    Health,
    HealthReported,
    Member,
    MemberEvent,
    MemberRules,
    MemoryMeasured,
    ProcessBecameIdle,
    ProcessExited,
    ProcessSpawned,
    ReplaceRequested,
    RestRequested,
    RetryRequested,
    RulesChanged,
    SpawnFailed,
    StartAdmitted,
    StartRequested,
    StopRequested,
    UndrainRequested,
)
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.restart import AutoShutdown, Intensity, RestartType
from quaestor_actors.core.states import AgentPhase, MemberState

PAGE = Path(__file__).parents[4] / "docs" / "internals" / "lifecycle.md"
REFERENCE = PAGE.parents[1] / "reference" / "supervision.md"
ARROW = re.compile(r"^\s+(\w+|\[\*\]) --> (\w+): (\S.*)$", re.MULTILINE)
PROCESS = ProcessId(pid=7, start_ticks=1)
LATE = 1e9
SOON = 1.0

RULES = (
    MemberRules(drain_s=3, failure_threshold=2, startup_retries=2, recycling_interval_s=50, recycling_memory_bytes=1),
    MemberRules(restart=RestartType.TEMPORARY),
    MemberRules(has_health_check=False, shutdown_deadline_s=0),
)

Edges = set[tuple[str, str]]


def diagram(number: int) -> tuple[Edges, list[str]]:
    """Return the edges of a diagram on the page, and their labels. Self-loops are never drawn."""
    text = PAGE.read_text().split("```mermaid")[number].split("```")[0]
    arrows = [match.groups() for match in ARROW.finditer(text)]
    assert len(arrows) == text.count("-->"), "an arrow without a label"
    return {(start, end) for start, end, _ in arrows}, [label for *_, label in arrows]


# Members


def normal(member: Member) -> Member:
    """Return the member without names, counts and times, so that there are finitely many members."""
    return replace(
        member,
        reason="r",
        cause="",
        check="",
        since=0.0,
        incarnation=min(member.incarnation, 1),
        retired=0,
        fingerprint="",
        port=1 if member.process else None,
        completed=False,
        failed_at=None,
        crashed_at=None,
        failing_since=None,
        failures=min(member.failures, 1),
        failed_starts=min(member.failed_starts, 1),
        deadline=None if member.deadline is None else SOON,
        recycle_at=None,
        due=None,
        idle_watched=False,
        drained=None if member.drained is None else "r",
    )


@cache
def facts(incarnation: int) -> list[MemberEvent]:
    return [
        StartRequested(),
        *(StopRequested(force=force) for force in (False, True)),
        StopRequested(afterwards=MemberState.FAILED),
        ReplaceRequested(reason="r"),
        RestRequested(reason="r"),
        DrainRequested(reason="r"),
        UndrainRequested(reason="r"),
        StartAdmitted(fingerprint="f1"),
        RulesChanged(),
        RetryRequested(reason="r"),
        FailedRunAwaited(),
        ProcessSpawned(incarnation=incarnation, process=PROCESS, port=1),
        *(
            ForeignProcessFound(incarnation=incarnation, process=each, port=1, description="h")
            for each in (PROCESS, None)
        ),
        SpawnFailed(incarnation=incarnation, reason="r"),
        *(ProcessExited(incarnation=incarnation, reason="r", is_normal=each) for each in (False, True)),
        *(HealthReported(incarnation=incarnation, health=health, detail="d") for health in Health),
        ProcessBecameIdle(incarnation=incarnation, detail="d"),
        MemoryMeasured(incarnation=incarnation, resident_bytes=2),
        DeadlinePassed(),
    ]


def next_members(member: Member) -> Iterator[Member]:
    for rules in RULES:
        for fact in facts(member.incarnation):
            # After a long time of serving, failures are forgiven, and the states that follow from them would not
            # appear.
            now = LATE if isinstance(fact, DeadlinePassed) else 0.0
            yield lifecycle.decide_member(member, fact, now, rules, 0.5)[0]
        for alive in (False, True):
            yield lifecycle.resume_member(member, is_alive=alive, now=0.0, rules=rules, draw=0.5)[0]


def member_edges() -> Edges:
    first = normal(Member(member_id="W/1"))
    seen, queue, edges = {first}, deque([first]), {("[*]", first.state.value)}
    while queue:
        member = queue.popleft()
        for after in map(normal, {each for each in next_members(member) if each is not member}):
            edges.add((member.state.value, after.state.value))
            if after not in seen:
                seen.add(after)
                queue.append(after)
    return {(start, end) for start, end in edges if start != end}


@pytest.mark.long
def test__diagram_of_members__explored__shows_every_edge_and_no_other() -> None:
    drawn, labels = diagram(1)
    assert drawn == member_edges()
    assert all(labels)


# Groups

W1, W2 = "W/1", "W/2"
FRAGILE = MemberRules(
    restart=RestartType.TRANSIENT,
    intensity=Intensity(limit=0, period_s=60),
    auto_shutdown=AutoShutdown.ANY_SIGNIFICANT,
    has_health_check=False,
)


def events(state: AgentState) -> list[Event]:
    told: list[Event] = [
        *(
            AgentStartRequested(can_start_members=gate, is_fresh_launch=fresh)
            for gate, fresh in product((False, True), repeat=2)
        ),
        MemberStartsAllowed(),
        AgentStopRequested(reason="r"),
        AgentRestartRequested(reason="r"),
        *(AgentSpecChanged(configured) for configured in ({W1: "f1"}, {W1: "f2"}, {W1: "f1", W2: "f1"}, {})),
        RestartMember(member_id=W1, reason="r"),
        RollingRestartRequested(members=(W1, W2)),
        DeadlineCheckDue(),
    ]
    for name, member in state.members.items():
        incarnation = member.incarnation
        lived: list[MemberEvent] = [
            StartRequested(),
            StopRequested(),
            ProcessSpawned(incarnation=incarnation, process=PROCESS, port=1),
            *(ProcessExited(incarnation=incarnation, reason="r", is_normal=normal) for normal in (False, True)),
        ]
        told += [ToMember(name, fact) for fact in lived]
    return told


def group_key(state: AgentState) -> tuple[object, ...]:
    members = tuple((name, normal(member)) for name, member in state.members.items())
    return (
        state.phase,
        state.can_start_members,
        bool(state.restart_times),
        state.held,
        tuple(state.configured.items()),
        members,
    )


def group_edges() -> Edges:
    first = AgentState(configured=MappingProxyType({}))
    seen, queue, edges = {group_key(first)}, deque([first]), {("[*]", first.phase.value)}
    while queue and len(edges) < len(AgentPhase) ** 2:
        state = queue.popleft()
        for event in events(state):
            after, _ = decide_agent(state, [event], 0.0, FRAGILE, 0.5)
            edges.add((state.phase.value, after.phase.value))
            if group_key(after) not in seen:
                seen.add(group_key(after))
                queue.append(after)
    return {(start, end) for start, end in edges if start != end}


@pytest.mark.long
def test__diagram_of_groups__explored__shows_every_edge_and_no_other() -> None:
    drawn, labels = diagram(2)
    assert drawn == group_edges()
    assert all(labels)


def test__page__every_state_and_phase__is_described() -> None:
    text = PAGE.read_text()
    missing = [each.value for each in (*MemberState, *AgentPhase) if f"| `{each.value}` |" not in text]
    assert not missing
    assert not [each.value for each in MemberState if f"| `{each.value}` |" not in REFERENCE.read_text()]
