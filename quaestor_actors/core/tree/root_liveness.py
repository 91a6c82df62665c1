"""Decides whether the root actor hangs and must be replaced by the launcher, or is only busy.

The launcher pings the root when its heartbeat is overdue, and any message from the root counts as an answer. Time in
which the root uses or waits for a CPU counts only partly towards the timeout, because on an overloaded machine a new
supervision tree would be even slower. With more agents, less of that time counts. If the launcher itself was suspended,
that time counts as at most two check intervals.

The launcher checks Thespian's admin process in the same way.
"""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.util.data_classes import dataclass

LIVENESS_CHECK_INTERVAL_S = 3.0
"""The seconds between two checks of a process that has not answered its ping."""
ROOT_HEARTBEAT_TIMEOUT_S = 3.0
"""The seconds without a heartbeat after which the launcher pings the root."""
ROOT_TIMEOUT_S = 15.0
BUSY_TIME_FRACTION_COUNTED = 0.1
"""The fraction of the time in which the root actor is busy that counts towards its ping timeout.

So a busy root gets more time to answer than an idle one. The fraction shrinks as the cluster has more agents.
"""
AGENT_COUNT_THAT_DOUBLES_BUSY_TIMEOUT = 100
ADMIN_TIMEOUT_S = 9.0
ADMIN_HEARTBEAT_TIMEOUT_S = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RootLiveness:
    """The state of the launcher's liveness checks of the root actor.

    Times are of the caller's monotonic clock.
    """

    busy_time_fraction_counted: float
    """The fraction of the root's busy time that counts towards its ping timeout."""
    checked_at: float
    timeout_s: float = ROOT_TIMEOUT_S
    is_answer_pending: bool = True
    """Whether the root has yet to answer the last ping."""
    unanswered_s: float = 0.0
    """The seconds for which the ping has been unanswered, with the root's busy time counted only in part."""
    has_ping_timed_out: bool = False
    """Whether the ping has been unanswered for too long, so that the launcher replaces the root."""


def create_root_liveness_state(agents: int, now: float) -> RootLiveness:
    """Return the liveness state for a newly created root actor, whose first message is still awaited."""
    return RootLiveness(
        busy_time_fraction_counted=BUSY_TIME_FRACTION_COUNTED / (1 + agents / AGENT_COUNT_THAT_DOUBLES_BUSY_TIMEOUT),
        checked_at=now,
    )


def create_admin_liveness_state(now: float) -> RootLiveness:
    """Return the liveness state for the actor system's administrator, which is known to work just now."""
    return RootLiveness(
        busy_time_fraction_counted=BUSY_TIME_FRACTION_COUNTED,
        checked_at=now,
        timeout_s=ADMIN_TIMEOUT_S,
        is_answer_pending=False,
    )


def compute_next_check_time(liveness: RootLiveness) -> float | None:
    """Return the time at which the next liveness check of the root is due, or None if it owes no answer."""
    return liveness.checked_at + LIVENESS_CHECK_INTERVAL_S if liveness.is_answer_pending else None


def record_ping(liveness: RootLiveness, now: float) -> RootLiveness:
    """Return the liveness state after a ping of a root that owed no answer."""
    return replace(liveness, is_answer_pending=True, checked_at=now)


def record_answer(liveness: RootLiveness) -> RootLiveness:
    """Return the liveness state after the root has sent a message of any kind."""
    return replace(liveness, is_answer_pending=False, unanswered_s=0.0)


def check_liveness(liveness: RootLiveness, now: float, *, is_busy: bool) -> RootLiveness:
    """Run one liveness check of a root that owes an answer, and return the new state.

    Args:
        liveness: the state so far.
        now: the time.
        is_busy: whether the root has worked since the last check, or waits for a CPU or a disk.
    """
    passed_s = min(now - liveness.checked_at, 2 * LIVENESS_CHECK_INTERVAL_S)
    silent_s = liveness.unanswered_s + passed_s * (liveness.busy_time_fraction_counted if is_busy else 1.0)
    return replace(liveness, checked_at=now, unanswered_s=silent_s, has_ping_timed_out=silent_s >= liveness.timeout_s)
