"""Decides whether a member's successor waits, replaces the old process, or is stopped."""

from __future__ import annotations

import re
from enum import Enum, auto

from quaestor_actors.core.agent import trial
from quaestor_actors.core.agent.trial import Trial, TrialStage
from quaestor_actors.core.member.state import HEALTHY_STATES, LIVE_STATES, SupervisedMember, strip_successor_suffix


class SuccessorOutcome(Enum):
    """What happens next to a successor."""

    WAITS = auto()
    """The successor is starting, or has not passed its trial yet."""
    TAKES_OVER = auto()
    NOT_NEEDED = auto()
    """The successor is not needed, because its member stops or the configuration has changed again."""
    FAILED = auto()
    """The successor ends, and the old process keeps running. There is no automatic retry."""


def decide_successor_outcome(
    successor: SupervisedMember, member: SupervisedMember, change: Trial, *, goal: str, is_manual_restart: bool
) -> tuple[SuccessorOutcome, str]:
    """Decide whether a successor waits, replaces the old process, is not needed, or has failed, with the reason.

    Args:
        successor: the member's new process.
        member: the member.
        change: the last change of the specification.
        goal: the fingerprint that the successor has to have.
        is_manual_restart: whether an operator restarts the member.
    """
    if not member.should_run:
        return SuccessorOutcome.NOT_NEEDED, "the member stops"
    if successor.fingerprint not in {"", goal} or (member.fingerprint == goal and not is_manual_restart):
        return SuccessorOutcome.NOT_NEEDED, "the configuration changed again"
    is_on_trial = (
        change.is_in_progress
        and not is_manual_restart
        and strip_successor_suffix(successor.member_id) in change.list_pending_members()
    )
    failure = trial.find_process_failure(successor)
    if failure and (is_on_trial or is_manual_restart):
        return SuccessorOutcome.FAILED, failure + (
            _NEVER_RUN_TWICE_HINT if _RESOURCE_CONFLICT_PATTERN.search(failure) else ""
        )
    # Without a trial a successor that has failed is started again, as any member.
    if successor.state not in HEALTHY_STATES or (
        member.state in LIVE_STATES and member.process is None and not member.has_foreign_process
    ):
        # If the member starts at this moment, the answer would reach the wrong process.
        return SuccessorOutcome.WAITS, ""
    may_take_over = not is_on_trial or (
        change.is_proven and change.stage is TrialStage.REPLACE and not change.seems_to_raise_error_rate
    )
    return SuccessorOutcome.TAKES_OVER if may_take_over else SuccessorOutcome.WAITS, ""


_RESOURCE_CONFLICT_PATTERN = re.compile(
    r"in use|EADDRINUSE|failed to bind|\block(?:ed|file)?\b|already running|another instance", re.IGNORECASE
)
"""The pattern of the errors with which common programs report a port or lock in use.

It only decides whether the reason gets the hint about `neverRunTwice`.
"""
_NEVER_RUN_TWICE_HINT = " (if it needs a port or a lock of the old process, set neverRunTwice: true)"
