"""The record of a job: its last runs, and the times that it has dealt with.

A job that runs on each host keeps its record in a file. A floating job keeps it in the store, so the record moves with
the job. Both have the same JSON.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, fields, replace
from enum import StrEnum
from typing import Any, Final

from quaestor_actors.core.crossing import Crossing
from quaestor_actors.core.job.coverage import Periods

VERSION: Final = 1
KEPT_RUNS: Final = 10
"""Each status has them. The events go further back."""


class Outcome(StrEnum):
    """How a run has turned out."""

    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    STOPPED = "stopped"
    """An operator, the next run or the end of the cluster has stopped it."""
    UNKNOWN = "unknown"
    """It has outlived the supervisor that started it, and only that one could learn the exit code."""
    SKIPPED = "skipped"
    """It did not start, because the run before it was not over."""
    MISSED = "missed"
    """It could not start in time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Run(Crossing):
    """One run of a job, or a time at which it should have run. Times are seconds since the epoch."""

    number: int
    outcome: str
    """One of `Outcome`."""
    at: float
    """When it started, or when it was given up."""
    due_at: float | None = None
    """Its time in the schedule; None: an operator has asked for it."""
    host: str = ""
    duration_s: float | None = None
    """None: it still runs, has never run, or nobody has seen its end."""
    exit_code: int | None = None
    """128 plus the number of the signal if one has ended it, as in a shell; None: there is none, or it is unknown."""
    reason: str = ""
    """Why it runs, or how it has ended, for people."""
    output: str = ""
    """The last line that it wrote."""

    @property
    def has_failed(self) -> bool:
        """Whether the work of this run is not done, although nobody wanted that."""
        return self.outcome in {Outcome.FAILED, Outcome.MISSED}


@dataclass(frozen=True, slots=True, kw_only=True)
class Due:
    """A run that has yet to start."""

    at: float | None
    """Its time in the schedule; None: an operator has asked for it."""
    reason: str
    is_patient: bool = False
    """It waits for as long as it takes; any other run is missed after a minute."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """Everything about a job that outlives its supervisor, the cluster and the machine's boot."""

    schedule: str = ""
    """The expression and the zone to which `covered` belongs."""
    covered: Periods = ()
    runs: tuple[Run, ...] = ()
    """The oldest first."""
    due: Due | None = None
    paused: str = ""
    """Why the schedule starts no run, for people; empty: it does."""
    verdict: Run | None = None
    """The last run that has succeeded or failed, or was missed."""
    succeeded_at: float | None = None
    """When the last successful run ended."""
    totals: Mapping[str, int] = field(default_factory=dict)
    """The number of all runs, by their outcome."""

    @property
    def running(self) -> Run | None:
        """The run that has begun, and not ended."""
        return next((run for run in self.runs if run.outcome == Outcome.RUNNING), None)


def restore_record(saved: Record, present: Record) -> Record:
    """Return the record of a job after a restore: the saved runs and pause, and the present run, if there is one.

    The saved times do not count: those after the backup may have run, so none of them is missed, or runs again.
    """
    running, why = present.running, "was running when the backup was taken"
    runs = [
        replace(run, outcome=Outcome.UNKNOWN.value, reason=why) if run.outcome == Outcome.RUNNING else run
        for run in saved.runs
        if run != running
    ]
    if running is not None:
        runs.append(replace(running, number=max(running.number, runs[-1].number + 1 if runs else 1)))
    return replace(saved, schedule=present.schedule, covered=present.covered, due=present.due, runs=tuple(runs))


def text_of(record: Record) -> str:
    """Return a record as JSON."""
    # `asdict` would copy each value, and hundreds of jobs may be due at once.
    return json.dumps({"version": VERSION, **_fields_of(record)}, separators=(",", ":"), default=_fields_of)


def _fields_of(part: Any) -> dict[str, Any]:
    return {name: getattr(part, name) for name in part.__slots__}


def record_in(text: str) -> Record:
    """Return the record in a text of `text_of`. Fields of later versions are ignored.

    Raises:
        ValueError: the text is damaged, or of another version.
    """
    try:
        document = json.loads(text)
        if document["version"] != VERSION:
            raise ValueError(f"it has version {document['version']}")
        due, verdict, succeeded_at = document["due"], document["verdict"], document["succeeded_at"]
        return Record(
            schedule=str(document["schedule"]),
            covered=tuple((float(start), float(end)) for start, end in document["covered"]),
            runs=tuple(Run(**_known(Run, run)) for run in document["runs"]),
            due=None if due is None else Due(**_known(Due, due)),
            paused=str(document["paused"]),
            verdict=None if verdict is None else Run(**_known(Run, verdict)),
            succeeded_at=None if succeeded_at is None else float(succeeded_at),
            totals={str(outcome): int(count) for outcome, count in document["totals"].items()},
        )
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"it is no record of a job ({error!r})") from error


def _known(kind: Any, document: Mapping[str, Any]) -> dict[str, Any]:
    return {each.name: document[each.name] for each in fields(kind) if each.name in document}
