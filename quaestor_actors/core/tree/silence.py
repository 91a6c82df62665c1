"""Finds the supervisors that have not answered lately, so that the states of their members are unknown.

A supervisor reports each change without being asked. So its last report holds as long as it exists and its carrier
answers pings. The prober is checked in the same way, as its own carrier.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import NamedTuple

from quaestor_actors.core.states import ActorState
from quaestor_actors.core.tree.child_actors import FINAL_STATES, HEARTBEAT_TIMEOUT_S, ChildActor
from quaestor_actors.core.tree.hang_detection import ProcessActivity
from quaestor_actors.util.data_classes import dataclass

ANSWER_VALID_S = 1.0
"""After this, a request for the status pings the carrier again."""
PING_TIMEOUT_S = 0.5
"""Shorter than the time for which other hosts wait for this host's status."""
BUSY_CARRIER_PING_TIMEOUT_S = 5.0
FIRST_REPORT_TIMEOUT_S = 2.0
"""For a restarted supervisor, from the end of the previous incarnation."""

_REPORTING_STATES = frozenset({ActorState.STARTING, ActorState.RUNNING, ActorState.STOPPING})


@dataclass(frozen=True, slots=True, kw_only=True)
class Responsiveness:
    """Of the actors in one carrier, by name. Times are monotonic seconds."""

    ended_at: Mapping[str, float] = field(default_factory=dict)
    """Only those that have not reported since."""
    silent_since: Mapping[str, float] = field(default_factory=dict)
    awaits_answer: bool = False
    """A ping is unanswered, but not overdue. A request for the status waits for it."""
    next_check_at: float | None = None
    sampled_ping_at: float | None = None
    runnable_s: float = 0.0
    """The carrier's at that ping. If it has grown since, the carrier works."""


class Reporters(NamedTuple):
    children: Mapping[str, ChildActor]
    incarnations: Mapping[str, int]
    """The sender of each supervisor's last report."""
    changed: Iterable[str]
    """The actors with a new state or report since the last check."""


def is_ping_due(carrier: ChildActor, now: float) -> bool:
    return carrier.state is ActorState.RUNNING and now >= carrier.answered_at + ANSWER_VALID_S


def needs_activity(before: Responsiveness, carrier: ChildActor, now: float) -> bool:
    """Return whether `check` needs a sample of the carrier's process, to tell a busy one from a hung one."""
    return _is_late(carrier, now) or (carrier.owes_answer and before.sampled_ping_at != carrier.pinged_at)


def _is_late(carrier: ChildActor, now: float) -> bool:
    return carrier.owes_answer and now >= carrier.pinged_at + PING_TIMEOUT_S


def check(
    before: Responsiveness, carrier: ChildActor, reporters: Reporters, activity: ProcessActivity | None, now: float
) -> Responsiveness:
    """Return who is silent now. `activity` is None if it is not needed, or if the process has ended."""
    sampled_ping_at, runnable_s, is_working = before.sampled_ping_at, before.runnable_s, False
    if activity is not None:
        if sampled_ping_at != carrier.pinged_at:
            sampled_ping_at, runnable_s = carrier.pinged_at, activity.runnable_s
        # Any work counts: a carrier that starts many members mostly sleeps, while others work for it.
        waits_for_cpu = activity.is_waiting_for_cpu_or_disk and not activity.is_waiting_for_disk
        is_working = activity.runnable_s > runnable_s or waits_for_cpu
    is_late = _is_late(carrier, now)
    is_silent = is_late and (not is_working or now >= carrier.pinged_at + BUSY_CARRIER_PING_TIMEOUT_S)

    ended_at, silent_since = {}, {}
    for name in reporters.incarnations if is_silent else {*reporters.changed, *before.ended_at, *before.silent_since}:
        incarnation = reporters.incarnations.get(name)
        if incarnation is None or (child := reporters.children[name]).state in FINAL_STATES:
            continue
        if child.incarnation != incarnation or child.state not in _REPORTING_STATES:
            ended_at[name] = before.ended_at.get(name, before.silent_since.get(name, now))
            if name in before.silent_since or now >= ended_at[name] + FIRST_REPORT_TIMEOUT_S:
                silent_since[name] = ended_at[name]
        elif is_silent or (is_late and name in before.silent_since):
            # An older heartbeat would have caused an earlier ping.
            alive_at = max(carrier.answered_at, carrier.pinged_at - HEARTBEAT_TIMEOUT_S)
            silent_since[name] = before.silent_since.get(name, alive_at)

    times = [at + FIRST_REPORT_TIMEOUT_S for name, at in ended_at.items() if name not in silent_since]
    if carrier.owes_answer and not is_silent:
        times.append((now if is_late else carrier.pinged_at) + PING_TIMEOUT_S)
    return Responsiveness(
        ended_at=ended_at,
        silent_since=silent_since,
        awaits_answer=carrier.owes_answer and not is_late,
        next_check_at=min(times, default=None),
        sampled_ping_at=sampled_ping_at,
        runnable_s=runnable_s,
    )
