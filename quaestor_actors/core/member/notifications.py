"""Derives a member's health from the messages of systemd's readiness protocol; see sd_notify(3).

A message has lines such as `READY=1`. Unknown lines are ignored, as systemd ignores them.
"""

from __future__ import annotations

import re
from typing import Final

from quaestor_actors.core.member.state import HEALTHY_STATES, Health, Member
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.drafts import draft, draftable, freeze

_READY_DETAIL: Final = "it has sent READY=1"
_NOT_READY_DETAIL: Final = "it has not sent READY=1"
_RELOADING_DETAIL: Final = "reloading"
_NUMBER_PATTERN: Final = re.compile(r"^(MAINPID|EXTEND_TIMEOUT_USEC|WATCHDOG_USEC)=([0-9]{1,20})$", re.MULTILINE)
MICROSECONDS_PER_S: Final = 1_000_000
_LONGEST_TIME_S: Final = 365 * 86400.0
"""What a longer time counts as. systemd's infinity would overflow a timer."""


@draftable
class NotifiedState:
    """What a process has said about itself."""

    watchdog_s: float = 0.0
    """The longest time between two `WATCHDOG=1` of a ready process, or 0 if it need not send any."""
    is_ready: bool = False
    is_reloading: bool = False
    is_stopping: bool = False
    has_triggered_watchdog: bool = False
    """No later message takes that back."""
    has_ignored_helper: bool = False
    status: str = ""
    watchdog_reset_at: float = 0.0

    @property
    def watchdog_deadline(self) -> float | None:
        """When the process counts as hung without another message."""
        is_watched = self.watchdog_s and self.is_ready and not self.is_stopping
        return self.watchdog_reset_at + self.watchdog_s if is_watched else None


@dataclass(frozen=True, slots=True)
class Announcement:
    """The numbers in a message, each None if it is missing."""

    main_pid: int | None = None
    needed_s: float | None = None
    watchdog_s: float | None = None


def parse_announcement(message: str) -> Announcement:
    numbers = {name: int(digits) for name, digits in _NUMBER_PATTERN.findall(message)}
    times = {name: min(number / MICROSECONDS_PER_S, _LONGEST_TIME_S) for name, number in numbers.items()}
    return Announcement(numbers.get("MAINPID"), times.get("EXTEND_TIMEOUT_USEC"), times.get("WATCHDOG_USEC"))


def restore_notified_state(member: Member, *, watchdog_s: float, now: float) -> NotifiedState:
    """The watchdog's time begins anew, because nobody may have listened."""
    is_healthy = member.state in HEALTHY_STATES
    status = member.check if is_healthy and member.check != _READY_DETAIL else ""
    is_reloading = status.partition(": ")[0] == _RELOADING_DETAIL
    return NotifiedState(
        watchdog_s=watchdog_s if member.watchdog_s is None else member.watchdog_s,
        is_ready=member.state is not MemberState.STARTING,
        is_reloading=is_reloading,
        is_stopping=member.health is Health.UNREACHABLE,
        has_triggered_watchdog=member.health is Health.NOT_SERVING and member.state is not MemberState.STARTING,
        status=status.partition(": ")[2] if is_reloading else status,
        watchdog_reset_at=now,
    )


def apply_notification(before: NotifiedState, message: str, now: float) -> NotifiedState:  # noqa: C901 - a table
    state = draft(before)
    for line in message.split("\n"):
        match line.partition("="):
            case "READY", _, "1":
                if state.is_reloading or not state.watchdog_deadline:
                    state.watchdog_reset_at = now
                state.is_ready, state.is_reloading, state.is_stopping = True, False, False
            case "RELOADING", _, "1":
                state.is_reloading = True
            case "STOPPING", _, "1":
                state.is_stopping = True
            case "STATUS", "=", text:
                state.status = text
            case "WATCHDOG", _, "1":
                state.watchdog_reset_at = now
            case "WATCHDOG", _, "trigger":
                state.has_triggered_watchdog = True
    numbers = parse_announcement(message)
    if numbers.watchdog_s is not None:
        state.watchdog_s, state.watchdog_reset_at = numbers.watchdog_s, now
    if numbers.needed_s is not None:
        # As in systemd, the watchdog waits that long, too.
        state.watchdog_reset_at = max(state.watchdog_reset_at, now + numbers.needed_s - state.watchdog_s)
    return freeze(state, before)


def judge_health(state: NotifiedState, now: float) -> tuple[Health, str]:
    """A process that reloads keeps serving, as proxies and web servers do."""
    before_detail = f"{state.status}; " if state.status else ""
    if state.has_triggered_watchdog:
        return Health.NOT_SERVING, f"{before_detail}it has sent WATCHDOG=trigger"
    if state.is_stopping:
        return Health.UNREACHABLE, f"{before_detail}it has sent STOPPING=1"
    if not state.is_ready:
        ignored = "; notifyAccess is main, so a message of another process was ignored" * state.has_ignored_helper
        return Health.NOT_SERVING, f"{before_detail}{_NOT_READY_DETAIL}{ignored}"
    if state.watchdog_deadline is not None and now >= state.watchdog_deadline:
        return Health.TIMEOUT, f"it has sent no WATCHDOG=1 for {state.watchdog_s:g} s"
    if state.is_reloading:
        return Health.SERVING, f"{_RELOADING_DETAIL}: {state.status}" if state.status else _RELOADING_DETAIL
    return Health.SERVING, state.status or _READY_DETAIL


def choose_displayed_reason(member: Member) -> str:
    """Return a notifying member's own status while it starts or serves, and otherwise its usual reason."""
    has_status = member.check not in {"", _READY_DETAIL, _NOT_READY_DETAIL} and member.process is not None
    return member.check if has_status and member.state in {MemberState.STARTING, MemberState.SERVING} else member.reason
