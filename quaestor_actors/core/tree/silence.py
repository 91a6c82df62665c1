"""Which supervisors have not answered lately, so that their last reports may no longer be true.

A supervisor reports each change by itself. So its last report holds for as long as it exists and its carrier answers.
The same holds for the prober, which is its own carrier.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from quaestor_actors.core.tree.child_actors import AT_REST, ActorState, Child
from quaestor_actors.core.tree.hang_detection import ProcessActivity

FRESH_S: Final = 1.0
"""An answer of the carrier is good for so long. After that, a request for the status has it asked again."""
ANSWER_S: Final = 0.5
"""The time for that answer. It is less than other hosts wait for the status."""
BUSY_S: Final = 5.0
"""The time for it while the carrier works, or waits for a CPU."""
RESTART_S: Final = 2.0
"""The time for the first report of the next supervisor, after one has ended."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Silence:
    """The supervisors in doubt, by name. Times are seconds of the caller's monotonic clock."""

    ended: Mapping[str, float] = field(default_factory=dict)
    """Those whose reports come from an incarnation that has ended, each with the time until which they were true."""
    silent: Mapping[str, float] = field(default_factory=dict)
    """Those whose members are unknown, likewise."""
    awaits_answer: bool = False
    """The carrier was asked, and is not late yet. A status waits for that."""
    judge_at: float | None = None
    """When time alone may change this."""
    asked: tuple[float, float] | None = None
    """When the carrier got the open question, and its `ProcessActivity.awake_s` then."""


def is_due(carrier: Child, now: float) -> bool:
    """Return whether the carrier must be asked before a status is sent."""
    return carrier.state is ActorState.RUNNING and now >= carrier.answered_at + FRESH_S


def needs_activity(before: Silence, carrier: Child, now: float) -> bool:
    """Return whether `judge` needs the activity of the carrier: just after a question, and if it is late."""
    is_new = before.asked is None or before.asked[0] != carrier.asked_at
    return _is_late(carrier, now) or (carrier.owes_answer and is_new)


def _is_late(carrier: Child, now: float) -> bool:
    return carrier.owes_answer and now >= carrier.asked_at + ANSWER_S


def judge(
    before: Silence,
    carrier: Child,
    supervisors: Iterable[tuple[Child, int]],
    activity: ProcessActivity | None,
    now: float,
) -> Silence:
    """Return which supervisors are silent now.

    Args:
        before: the last result.
        carrier: the actor in whose process they run.
        supervisors: those that have reported, each with the incarnation of its last report.
        activity: what the carrier's process does; None: `needs_activity` does not ask for it, or it has ended.
        now: the time.
    """
    late, asked = _is_late(carrier, now), before.asked
    if activity is not None and (asked is None or asked[0] != carrier.asked_at):
        asked = carrier.asked_at, activity.awake_s
    # A carrier that starts many members mostly sleeps, while other threads and processes work for it.
    has_worked = activity is not None and asked is not None and activity.awake_s > asked[1]
    is_working = has_worked or (activity is not None and activity.waits and not activity.is_blocked)
    is_silent = late and (not is_working or now >= carrier.asked_at + BUSY_S)
    ended, silent = {}, {}
    for child, incarnation in supervisors:
        name = child.spec.name
        if child.state in AT_REST:
            continue
        if child.incarnation != incarnation or child.state not in _REPORTING:
            ended[name] = before.ended.get(name, before.silent.get(name, now))
            if name in before.silent or now >= ended[name] + RESTART_S:
                silent[name] = ended[name]
        elif is_silent or (late and name in before.silent):
            silent[name] = before.silent.get(name, carrier.answered_at)
    times = [at + RESTART_S for name, at in ended.items() if name not in silent]
    if carrier.owes_answer and not is_silent:
        times.append(now + ANSWER_S if late else carrier.asked_at + ANSWER_S)
    return Silence(
        ended=ended,
        silent=silent,
        awaits_answer=carrier.owes_answer and not late,
        judge_at=min(times, default=None),
        asked=asked,
    )


_REPORTING: Final = frozenset({ActorState.STARTING, ActorState.RUNNING, ActorState.STOPPING})
