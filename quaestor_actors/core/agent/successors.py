"""What becomes of the process beside a member, which is to take the member's place."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import Enum, auto

from quaestor_actors.core.agent import trial
from quaestor_actors.core.agent.trial import Stage, Trial
from quaestor_actors.core.member.state import LIVE, UP, Member, own_name


class Fate(Enum):
    """What follows for a successor."""

    WAITS = auto()
    """It starts, or has still to prove itself."""
    TAKES_OVER = auto()
    NOT_NEEDED = auto()
    """Its member stops, or the configuration has changed again."""
    FAILED = auto()
    """It ends, and the member goes on. Nobody tries again by itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The fate of a successor, with the reason for people."""

    fate: Fate
    reason: str = ""


def judged(successor: Member, member: Member, change: Trial, *, goal: str, by_hand: bool) -> Verdict:
    """Return what becomes of a successor.

    Args:
        successor: the process beside the member.
        member: the member.
        change: the last change of the specification.
        goal: the fingerprint that the successor has to have.
        by_hand: whether an operator restarts the member.
    """
    if not member.wanted:
        return Verdict(fate=Fate.NOT_NEEDED, reason="the member stops")
    if successor.fingerprint not in {"", goal} or (member.fingerprint == goal and not by_hand):
        return Verdict(fate=Fate.NOT_NEEDED, reason="the configuration changed again")
    is_on_trial = change.is_open and not by_hand and own_name(successor.member_id) in change.left()
    failure = trial.find_failure(successor)
    if failure and (is_on_trial or by_hand):
        return Verdict(fate=Fate.FAILED, reason=f"{failure}{_HINT if _CLASH.search(failure) else ''}")
    # Without a trial a successor that has failed is started again, as any member.
    if successor.state not in UP or (member.state in LIVE and member.process is None and not member.foreign):
        # If the member starts at this moment, the answer would reach the wrong process.
        return Verdict(fate=Fate.WAITS)
    may_take_over = not is_on_trial or (change.is_proven and change.stage is Stage.REPLACE and not change.is_doubted)
    return Verdict(fate=Fate.TAKES_OVER if may_take_over else Fate.WAITS)


_CLASH = re.compile(
    r"in use|EADDRINUSE|failed to bind|\block(?:ed|file)?\b|already running|another instance", re.IGNORECASE
)
"""Words of common programs. They decide nothing but whether the reason has the hint."""
_HINT = " (if it needs a port or a lock of the old process, set neverRunTwice: true)"
