"""The kinds of restarts, as they follow from the decisions about a member."""

from __future__ import annotations

import pytest

from quaestor_actors.core.agent.events import RestartKind, classify_restart, list_restarts
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member import lifecycle
from quaestor_actors.core.member.state import (
    DeadlinePassed,
    Health,
    HealthReported,
    Member,
    MemberEvent,
    MemberRules,
    ProcessExited,
    ProcessSpawned,
    ReplaceRequested,
    SpawnFailed,
    StartAdmitted,
    StartRequested,
    StopRequested,
)
from quaestor_actors.core.process_id import ProcessId

RULES = MemberRules(startup_retries=2)
STARTED = (StartAdmitted(), ProcessSpawned(incarnation=1, process=ProcessId(pid=10, start_ticks=1), port=5161))
SERVES = HealthReported(incarnation=1, health=Health.SERVING, detail="")
ENDS = ProcessExited(incarnation=1, reason="exited with code 1")


def kinds(*facts: MemberEvent) -> list[RestartKind]:
    """Return the restarts that are counted after these facts."""
    member, found = Member(member_id="W/1"), []
    for fact in facts:
        before = member
        member, _ = lifecycle.decide_member(member, fact, 100.0 * isinstance(fact, DeadlinePassed), RULES, 0.5)
        if (kind := classify_restart(before, member)) is not None:
            found.append(kind)
    return found


@pytest.mark.parametrize(
    ("facts", "kind"),
    [
        ((*STARTED, SERVES, ENDS), RestartKind.EXITED),
        ((*STARTED, ENDS), RestartKind.START_FAILED),
        ((StartAdmitted(), SpawnFailed(incarnation=1, reason="no such file")), RestartKind.START_FAILED),
        ((*STARTED, DeadlinePassed(), ENDS), RestartKind.START_FAILED),
        (
            (*STARTED, SERVES, HealthReported(incarnation=1, health=Health.TIMEOUT, detail=""), ENDS),
            RestartKind.UNHEALTHY,
        ),
        ((*STARTED, SERVES, ReplaceRequested(reason="restarted by hand"), ENDS), RestartKind.REPLACED),
        (
            (*STARTED, SERVES, StopRequested(), StartRequested(), ENDS),
            RestartKind.REPLACED,
        ),
    ],
)
def test__end_before_a_restart__is_counted_once(facts: tuple[MemberEvent, ...], kind: RestartKind) -> None:
    assert kinds(*facts) == [kind]


@pytest.mark.parametrize(
    "facts",
    [
        (*STARTED, SERVES),
        (*STARTED, SERVES, StopRequested(), ENDS),
        (StopRequested(), StartRequested(), *STARTED),
    ],
)
def test__end_without_a_restart__is_not_counted(facts: tuple[MemberEvent, ...]) -> None:
    assert kinds(*facts) == []


def test__given_up__is_not_counted() -> None:
    again = (StartAdmitted(), SpawnFailed(incarnation=1, reason="x"), StartAdmitted(), StartRequested())
    failed = (StartAdmitted(), SpawnFailed(incarnation=2, reason="x"))
    assert kinds(*again[:2], StartRequested(), *failed[:1], failed[1]) == [RestartKind.START_FAILED] * 2
    member, _ = lifecycle.decide_member(Member(member_id="W/1", failed_starts=1), StartAdmitted(), 0.0, RULES, 0.5)
    after, _ = lifecycle.decide_member(member, SpawnFailed(incarnation=1, reason="x"), 0.0, RULES, 0.5)
    assert classify_restart(member, after) is None


def test__in_one_step__end_and_next_start_count_once() -> None:
    before = Member(member_id="W/1")
    for fact in (*STARTED, SERVES):
        before, _ = lifecycle.decide_member(before, fact, 0.0, RULES, 0.5)
    after, _ = lifecycle.decide_member(before, ENDS, 0.0, RULES, 0.5)
    after, _ = lifecycle.decide_member(after, StartAdmitted(), 0.0, RULES, 0.5)
    groups = (
        AgentState(members={"W/1": before}),
        AgentState(members={"W/1": after, "W/2": Member(member_id="W/2")}),
    )
    assert list_restarts(*groups) == [("W/1", RestartKind.EXITED)]
