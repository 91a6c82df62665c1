"""Pure functions that collapse a member's repeated failures and repeated output lines."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from quaestor_actors.core.event import Event
from quaestor_actors.core.held_calls import OVERRUN
from quaestor_actors.core.states import MemberState
from quaestor_actors.util.data_classes import dataclass

_DIGITS = re.compile(r"\d+")
_MIN_BLOCK_LINES = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class FoldedEvent:
    """A single event, or a series of one member's events collapsed because they share a failure cause."""

    newest: Event
    failures: int
    since: float
    """The time of the first failure, or the event's own time if nothing was collapsed."""


def extract_cause(reason: str) -> str:
    """A reason begins with the cause, and details follow."""
    return reason.partition("; ")[0]


def fold_failures(events: Iterable[Event]) -> list[FoldedEvent]:
    """Collapse each member's series of failures with the same cause. The events come with the newest first."""
    runs: list[list[Event]] = []
    open_runs: dict[str, list[Event]] = {}
    for event in events:
        run = open_runs.get(event.subject)
        # A health check may notice a crash before the supervisor does.
        is_symptom = run is not None and run[-1].failed and event.after == MemberState.DEGRADED
        if run is not None and (is_symptom or _normalise_cause(run[0].reason) == _normalise_cause(event.reason)):
            run.append(event)
        else:
            open_runs[event.subject] = [event]
            runs.append(open_runs[event.subject])
    found: list[FoldedEvent] = []
    for run in runs:
        failures = [event for event in run if event.failed]
        if len(failures) > 1:
            found.append(FoldedEvent(newest=run[0], failures=len(failures), since=failures[-1].at))
        else:
            found += [FoldedEvent(newest=event, failures=0, since=event.at) for event in run]
    return sorted(found, key=lambda one: one.newest.at, reverse=True)


def _normalise_cause(reason: str) -> str:
    """Return the cause without ports, pids, times and the paths of calls, which differ each time."""
    return OVERRUN.pattern if OVERRUN.match(reason) else _DIGITS.sub("", extract_cause(reason))


def count_repeated_tail(lines: Sequence[str]) -> int:
    """Return the number of lines in the block that repeats at the end of a member's output, or 0.

    A service that fails again and again writes the same block each time, with other times and pids. Lines that differ
    only in numbers therefore count as equal. Blocks of one or two lines are ignored: they need little space, and
    their numbers may be what matters.
    """
    texts = [_DIGITS.sub("0", line) for line in lines]
    best, covered = 0, 0
    for period in range(1, len(texts) // 2 + 1):
        alike = 0
        while alike < len(texts) - period and texts[-1 - alike] == texts[-1 - alike - period]:
            alike += 1
        if alike >= period and alike + period > covered:
            best, covered = period, alike + period
    return best if best >= _MIN_BLOCK_LINES else 0
