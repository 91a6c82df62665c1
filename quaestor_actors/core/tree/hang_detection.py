"""Decides whether an actor that does not answer in time hangs, or is only slow because the machine is busy.

The root judges its children with `extend_deadline`. The launcher judges the root and Thespian's admin with `Liveness`.
Times are monotonic seconds.
"""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.util.data_classes import dataclass

MIN_BUSY_FRACTION = 0.05
"""A process works if it runs or waits for a CPU for this part of the time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessActivity:
    """One sample. The seconds count from the start of the process."""

    cpu_s: float
    is_waiting_for_cpu_or_disk: bool
    is_waiting_for_disk: bool = False
    cpu_wait_s: float = 0.0

    @property
    def runnable_s(self) -> float:
        return self.cpu_s + self.cpu_wait_s


# The root's children

EXTENSION_S = 1.0
MAX_OVERDUE_SLEEP_S = 3.0
MAX_DISK_WAIT_S = 10.0
MAX_OVERDUE_CPU_S = 30.0
MAX_OVERDUE_CPU_PER_MEMBER_S = 0.1
OVERLOAD_LATENESS_S = 0.5
OVERLOAD_BUSY_FRACTION = 0.8
OVERLOAD_SLEEP_WEIGHT = 0.1
"""A supervisor that is late or busy may not have read the actor's answer yet. So the actor's sleep counts less."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Extension:
    """More time for an overdue actor, and what its process has done since the deadline."""

    next_check_at: float
    checked_at: float
    first_cpu_s: float
    runnable_s: float
    supervisor_busy_s: float
    sleep_s: float
    """Without a break, as is `disk_wait_s`."""
    disk_wait_s: float


def extend_deadline(
    before: Extension | None, activity: ProcessActivity, *, members: int, now: float, supervisor_busy_s: float = 0.0
) -> Extension | None:
    """Return None if the actor hangs: it sleeps, loops endlessly, or waits for a disk that may never answer."""
    first_cpu_s, sleep_s, disk_wait_s = activity.cpu_s, 0.0, 0.0
    if before is not None:
        first_cpu_s, passed_s = before.first_cpu_s, now - before.checked_at
        is_late = now > before.next_check_at + OVERLOAD_LATENESS_S
        if not is_late and activity.cpu_s - first_cpu_s > MAX_OVERDUE_CPU_S + members * MAX_OVERDUE_CPU_PER_MEMBER_S:
            return None
        worked_s = activity.runnable_s - before.runnable_s
        if not activity.is_waiting_for_cpu_or_disk and worked_s < MIN_BUSY_FRACTION * passed_s:
            is_overloaded = is_late or supervisor_busy_s - before.supervisor_busy_s >= OVERLOAD_BUSY_FRACTION * passed_s
            sleep_s = before.sleep_s + EXTENSION_S * (OVERLOAD_SLEEP_WEIGHT if is_overloaded else 1.0)
        if activity.is_waiting_for_disk and not worked_s:
            disk_wait_s = before.disk_wait_s + EXTENSION_S
        if sleep_s >= MAX_OVERDUE_SLEEP_S or disk_wait_s >= MAX_DISK_WAIT_S:
            return None
    return Extension(
        next_check_at=now + EXTENSION_S,
        checked_at=now,
        first_cpu_s=first_cpu_s,
        runnable_s=activity.runnable_s,
        supervisor_busy_s=supervisor_busy_s,
        sleep_s=sleep_s,
        disk_wait_s=disk_wait_s,
    )


# The root and the admin

LIVENESS_CHECK_INTERVAL_S = 3.0
ROOT_HEARTBEAT_TIMEOUT_S = 3.0
ROOT_TIMEOUT_S = 15.0
ADMIN_HEARTBEAT_TIMEOUT_S = 10.0
ADMIN_TIMEOUT_S = 9.0
BUSY_WEIGHT = 0.1
"""Busy time counts only in part, because on an overloaded machine a new tree would be even slower."""
AGENTS_THAT_HALVE_BUSY_WEIGHT = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class Liveness:
    """A process is pinged when its heartbeat is overdue, and any message from it is an answer."""

    timeout_s: float
    busy_weight: float
    checked_at: float
    owes_answer: bool
    silent_s: float = 0.0
    hangs: bool = False

    @classmethod
    def of_root(cls, agents: int, now: float) -> Liveness:
        """Begin with a new root, which owes its first message."""
        busy_weight = BUSY_WEIGHT / (1 + agents / AGENTS_THAT_HALVE_BUSY_WEIGHT)
        return cls(timeout_s=ROOT_TIMEOUT_S, busy_weight=busy_weight, checked_at=now, owes_answer=True)

    @classmethod
    def of_admin(cls, now: float) -> Liveness:
        return cls(timeout_s=ADMIN_TIMEOUT_S, busy_weight=BUSY_WEIGHT, checked_at=now, owes_answer=False)

    @property
    def next_check_at(self) -> float | None:
        return self.checked_at + LIVENESS_CHECK_INTERVAL_S if self.owes_answer else None

    def after_ping(self, now: float) -> Liveness:
        return replace(self, owes_answer=True, checked_at=now)

    def after_answer(self) -> Liveness:
        return replace(self, owes_answer=False, silent_s=0.0)

    def after_check(self, now: float, *, is_busy: bool) -> Liveness:
        # The launcher itself may have been suspended.
        passed_s = min(now - self.checked_at, 2 * LIVENESS_CHECK_INTERVAL_S)
        silent_s = self.silent_s + passed_s * (self.busy_weight if is_busy else 1.0)
        return replace(self, checked_at=now, silent_s=silent_s, hangs=silent_s >= self.timeout_s)
