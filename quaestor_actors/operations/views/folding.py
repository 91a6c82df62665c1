"""Repeated failures of a member, and its repeated output, once: pure functions."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from quaestor_actors.core.event import Event

_NUMBERS = re.compile(r"\d+")
_LEAST_REPEATED = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Folded:
    """An event, or several failures of one member with the same cause and everything between them."""

    event: Event
    """The newest one."""
    failures: int
    """How many of the events are failures."""
    since: float
    """The time of the first failure; of a single event, its own time."""

    @property
    def is_repeated(self) -> bool:
        """Whether there are several failures."""
        return self.failures > 1


def cause(reason: str) -> str:
    """Return the beginning of a reason. Reasons begin with the cause, and details follow after a semicolon."""
    return reason.partition("; ")[0]


def folded(events: Iterable[Event]) -> list[Folded]:
    """Return events with repeated failures as one.

    Args:
        events: the newest first, of one or several members.
    """
    runs: list[list[Event]] = []
    open_runs: dict[str, list[Event]] = {}
    for event in events:
        run = open_runs.get(event.subject)
        if run is not None and _without_numbers(run[0]) == _without_numbers(event):
            run.append(event)
        else:
            open_runs[event.subject] = [event]
            runs.append(open_runs[event.subject])
    found: list[Folded] = []
    for run in runs:
        failures = [event for event in run if event.failed]
        if len(failures) > 1:
            found.append(Folded(event=run[0], failures=len(failures), since=failures[-1].at))
        else:
            found += [Folded(event=event, failures=0, since=event.at) for event in run]
    return sorted(found, key=lambda one: one.event.at, reverse=True)


def _without_numbers(event: Event) -> str:
    """Return the cause of an event without ports, pids and times, which differ each time."""
    return _NUMBERS.sub("", cause(event.reason))


def repeated_end(lines: Sequence[str]) -> int:
    """Return how many lines at the end repeat the ones before them, apart from numbers; 0 if none do.

    A service that fails again and again writes the same each time, with other times and pids. One or two lines do not
    count: they need little room, and may differ in what matters.
    """
    texts = [_NUMBERS.sub("0", line) for line in lines]
    best, covered = 0, 0
    for period in range(1, len(texts) // 2 + 1):
        alike = 0
        while alike < len(texts) - period and texts[-1 - alike] == texts[-1 - alike - period]:
            alike += 1
        if alike >= period and alike + period > covered:
            best, covered = period, alike + period
    return best if best >= _LEAST_REPEATED else 0
