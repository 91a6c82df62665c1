"""Whether an actor that missed its deadline hangs, or is slow because its machine is busy or because it has much to do.

A process that hangs sleeps: it neither uses a processor nor waits for one. But an actor that has answered sleeps, too,
while its supervisor still has other messages to read. So it hangs only if it sleeps for some seconds, and they count
in part while the supervisor itself is busy. A process in an endless loop uses a processor for ever, so its processor
time is limited, too. So is the time in which it only waits for a disk, which may never answer.
"""

from __future__ import annotations

from dataclasses import dataclass

JUDGE_EVERY_S = 1.0
"""How long a late actor is watched between two judgements."""
ASLEEP_S = 3.0
"""An actor that sleeps for so long after its deadline hangs."""
BLOCKED_S = 10.0
"""So does an actor that waits for a disk for so long, and never runs in between."""
LATE_S = 0.5
"""A supervisor that judges this much later than planned was itself held up, and has not read its actors' messages."""
BUSY = 0.8
"""The same holds for a supervisor that has worked, or waited for a processor, for this part of the time."""
HELD_UP_SHARE = 0.1
"""The part of a sleep that counts while the supervisor is held up."""
AWAKE = 0.05
"""A working process uses a processor, or waits for one, for at least this part of the time."""
ALLOWANCE_S = 30.0
"""How much processor time an actor may use after its deadline."""
ALLOWANCE_PER_MEMBER_S = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessActivity:
    """What a process does at this moment."""

    processor_s: float
    """How much processor time it has used since its start."""
    waits: bool
    """It could continue, but waits for a processor or for a disk."""
    is_blocked: bool = False
    """It waits for a disk."""
    queued_s: float = 0.0
    """How long it has waited for a processor since its start."""

    @property
    def awake_s(self) -> float:
        """How long it has had something to do since its start."""
        return self.processor_s + self.queued_s


@dataclass(frozen=True, slots=True, kw_only=True)
class MissedDeadline:
    """The observations of an actor since it missed its deadline."""

    first_s: float
    """Its processor time at the first judgement."""
    awake_s: float
    supervisor_awake_s: float
    judged_at: float
    judge_again_at: float
    asleep_s: float = 0.0
    """How long it has slept without a break."""
    blocked_s: float = 0.0
    """How long it has waited for a disk without a break."""


def judge(
    before: MissedDeadline | None,
    activity: ProcessActivity,
    *,
    members: int,
    now: float,
    supervisor_awake_s: float = 0.0,
) -> MissedDeadline | None:
    """Return how much longer the actor gets; None: it hangs.

    Args:
        before: the result of the last judgement.
        activity: what its process does now.
        members: how many processes the actor keeps.
        now: seconds of the caller's monotonic clock.
        supervisor_awake_s: how long the supervisor's own process has had something to do since its start.
    """
    first_s, asleep_s, blocked_s = activity.processor_s, 0.0, 0.0
    if before is not None:
        first_s = before.first_s
        passed_s = now - before.judged_at
        is_late = now > before.judge_again_at + LATE_S
        if not is_late and activity.processor_s - first_s > ALLOWANCE_S + members * ALLOWANCE_PER_MEMBER_S:
            return None
        if not activity.waits and activity.awake_s - before.awake_s < AWAKE * passed_s:
            is_held_up = is_late or supervisor_awake_s - before.supervisor_awake_s >= BUSY * passed_s
            asleep_s = before.asleep_s + JUDGE_EVERY_S * (HELD_UP_SHARE if is_held_up else 1.0)
        if activity.is_blocked and activity.awake_s == before.awake_s:
            blocked_s = before.blocked_s + JUDGE_EVERY_S
        if asleep_s >= ASLEEP_S or blocked_s >= BLOCKED_S:
            return None
    return MissedDeadline(
        first_s=first_s,
        awake_s=activity.awake_s,
        supervisor_awake_s=supervisor_awake_s,
        judged_at=now,
        judge_again_at=now + JUDGE_EVERY_S,
        asleep_s=asleep_s,
        blocked_s=blocked_s,
    )
