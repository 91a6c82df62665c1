"""The health that follows from the messages of sd_notify(3)."""

from __future__ import annotations

import pytest

from quaestor_actors.core.member.lifecycle import decide_member, resume_member
from quaestor_actors.core.member.notifications import (
    NotifiedState,
    apply_notification,
    judge_health,
    restore_notified_state,
)
from quaestor_actors.core.member.state import Health, Member, MemberRules, SettingsAnnounced
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import MemberState


def hear(*messages: str, watchdog_s: float = 0.0) -> NotifiedState:
    """Return the state after messages that come a second apart, from the time 1 on."""
    state = NotifiedState(watchdog_s=watchdog_s)
    for at, message in enumerate(messages, 1):
        state = apply_notification(state, message, at)
    return state


@pytest.mark.parametrize(
    ("messages", "health", "detail"),
    [
        ([], Health.NOT_SERVING, "it has not sent READY=1"),
        (["READY=0", "READY", "ready=1", "X_READY=1"], Health.NOT_SERVING, "it has not sent READY=1"),
        (["STATUS=loading"], Health.NOT_SERVING, "loading; it has not sent READY=1"),
        (["READY=1\nMAINPID=7\n"], Health.SERVING, "it has sent READY=1"),
        (["READY=1\nSTATUS=a=b"], Health.SERVING, "a=b"),
        (["READY=1\nSTATUS=a", "STATUS="], Health.SERVING, "it has sent READY=1"),
        (["READY=1", "RELOADING=1\nMONOTONIC_USEC=5"], Health.SERVING, "reloading"),
        (["READY=1", "RELOADING=1", "READY=1\nSTATUS=again"], Health.SERVING, "again"),
        (["READY=1", "STATUS=saving\nSTOPPING=1"], Health.UNREACHABLE, "saving; it has sent STOPPING=1"),
        (["READY=1", "WATCHDOG=trigger", "WATCHDOG=1"], Health.NOT_SERVING, "it has sent WATCHDOG=trigger"),
    ],
)
def test__messages__give_health_and_detail(messages: list[str], health: Health, detail: str) -> None:
    assert judge_health(hear(*messages), 1000.0) == (health, detail)


@pytest.mark.parametrize(
    ("messages", "deadline"),
    [
        (["WATCHDOG=1"], None),
        (["STATUS=a", "READY=1"], 12),
        (["READY=1", "WATCHDOG=1", "STATUS=a", "READY=1"], 12),
        (["READY=1", "RELOADING=1", "READY=1"], 13),
        (["READY=1", "STOPPING=1"], None),
    ],
)
def test__watchdog__runs_from_readiness_to_the_stop(messages: list[str], deadline: float | None) -> None:
    state = hear(*messages, watchdog_s=10)
    assert state.watchdog_deadline == deadline
    assert judge_health(state, 11.9)[0] is not Health.TIMEOUT
    assert (judge_health(state, 13)[0] is Health.TIMEOUT) is (deadline is not None)


@pytest.mark.parametrize(
    ("message", "deadline"),
    [
        ("WATCHDOG_USEC=60000000", 62),
        ("WATCHDOG_USEC=0", None),
        ("WATCHDOG_USEC=-1\nWATCHDOG_USEC=soon", 11),
        ("EXTEND_TIMEOUT_USEC=30000000", 32),
        ("EXTEND_TIMEOUT_USEC=1", 11),
    ],
)
def test__process__may_change_its_watchdog(message: str, deadline: float | None) -> None:
    assert hear("READY=1", message, watchdog_s=10).watchdog_deadline == deadline


@pytest.mark.parametrize(
    ("state", "health", "needed_s", "deadline"),
    [
        (MemberState.STARTING, None, 30, 35),
        (MemberState.STARTING, None, 1, 8),
        (MemberState.STOPPING, None, 30, 35),
        (MemberState.DEGRADED, Health.UNREACHABLE, 30, 35),
        (MemberState.DEGRADED, Health.NOT_SERVING, 30, 8),
        (MemberState.SERVING, Health.SERVING, 30, 8),
    ],
)
def test__extension__delays_only_a_start_or_a_stop(
    state: MemberState, health: Health | None, needed_s: float, deadline: float
) -> None:
    process = ProcessId(pid=1, start_ticks=1)
    member = Member(member_id="A/1", state=state, health=health, process=process, deadline=8)
    after, _ = decide_member(member, SettingsAnnounced(incarnation=0, needed_s=needed_s), 5, MemberRules(), 0)
    assert after.deadline == deadline


@pytest.mark.parametrize("last", ["READY=1", "STATUS=a: b", "RELOADING=1", "RELOADING=1\nSTATUS=a: b"])
def test__new_supervisor__knows_what_a_serving_member_has_said(last: str) -> None:
    health, detail = judge_health(hear("READY=1", last), 2)
    member = Member(member_id="A/1", state=MemberState.SERVING, health=health, check=detail)
    assert judge_health(restore_notified_state(member, watchdog_s=5, now=100), 104) == (health, detail)


def test__starting_member__whose_deadline_passed_without_a_supervisor__gets_time_for_its_ready() -> None:
    process = ProcessId(pid=7, start_ticks=1)
    member = Member(member_id="A/1", state=MemberState.STARTING, process=process, deadline=8)
    resumed, _ = resume_member(member, is_alive=True, now=100, rules=MemberRules(), draw=0.5)
    assert resumed.deadline == 105
