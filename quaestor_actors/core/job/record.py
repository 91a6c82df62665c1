"""The stored history of a job: its last runs, and the scheduled times that it has handled.

A job that runs on each host keeps its record in a file. A floating job keeps it in the store, so the record moves with
the job. Both have the same JSON.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from enum import StrEnum
from typing import Final

from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

RECORD_FORMAT_VERSION: Final = 1
MAX_KEPT_RUNS: Final = 10
"""The events go further back."""
LEAP_S: Final = 24 * 3600.0
_MAX_PERIODS: Final = 8

Periods = tuple[tuple[float, float], ...]
"""The start and end of each period whose scheduled times were handled. The one that was extended last comes last.

The latest handled time would be enough if clocks were only ever set back. But a clock that was briefly years ahead
would then keep the job from running until that year. So a jump forward by more than `LEAP_S` begins a new period, and
the skipped time does not count as handled.
"""


class JobRunOutcome(StrEnum):
    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    STOPPED = "stopped"
    """An operator, the next run or the stop of the cluster has stopped the run."""
    UNKNOWN = "unknown"
    """The run has outlived the supervisor that started it, and the kernel has not told the next one its exit code."""
    SKIPPED = "skipped"
    """The run did not start, because the previous one was not over."""
    MISSED = "missed"
    """The run could not start in time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobRun(WireMessage):
    """One run of a job, or a time at which it should have run. Times are seconds since the epoch."""

    number: int
    outcome: str
    """The value of a `JobRunOutcome`."""
    at: float
    """When the run started, or was recorded as not started."""
    due_at: float | None = None
    """None if an operator has requested the run."""
    host: str = ""
    duration_s: float | None = None
    """None if the run has not ended, never ran, or ended unobserved."""
    exit_code: int | None = None
    """After a signal it is 128 plus the number of the signal, as in a shell."""
    reason: str = ""
    """Why the run started, or how it has ended."""
    output: str = ""
    """The last line that the run wrote."""

    @property
    def is_running(self) -> bool:
        """Whether the run is not over. Its process may not have started yet."""
        return self.outcome == JobRunOutcome.RUNNING

    @property
    def has_failed(self) -> bool:
        """Whether the run has failed, was missed, or is not known to have succeeded."""
        return self.outcome in {JobRunOutcome.FAILED, JobRunOutcome.MISSED, JobRunOutcome.UNKNOWN}


@dataclass(frozen=True, slots=True, kw_only=True)
class DueRun:
    """A run that has yet to start."""

    at: float | None
    """None if an operator has requested the run."""
    reason: str
    is_patient: bool = False
    """Whether the run may start with any delay. If not, it counts as missed when it is a minute late."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobHistory:
    """Everything about a job that outlives its supervisor, the cluster and the machine's boot."""

    schedule: str = ""
    """The cron expression and the time zone to which the handled periods apply."""
    covered: Periods = ()
    runs: tuple[JobRun, ...] = ()
    """The last runs, the oldest first."""
    due: DueRun | None = None
    paused: str = ""
    """Why the job is paused, or "" if it is not."""
    verdict: JobRun | None = None
    """The last run that has succeeded, or of which `has_failed` is true."""
    succeeded_at: float | None = None
    """When the last successful run ended."""
    totals: Mapping[str, int] = field(default_factory=dict)
    """The number of all runs, by their outcome."""

    @property
    def current_run(self) -> JobRun | None:
        return next((run for run in self.runs if run.outcome == JobRunOutcome.RUNNING), None)


def find_handled(periods: Periods, now: float) -> float | None:
    """Return the time up to which the schedule has been handled. If the clock was set back, it is in the future."""
    return max((end for start, end in periods if start <= now), default=None)


def mark_handled(periods: Periods, now: float, *, first_open: float | None = None) -> Periods:
    """Extend the periods until `now`. `first_open` is the first scheduled time that was not handled yet."""
    until = find_handled(periods, now)
    if until is None:
        return (*periods, (now, now))[-_MAX_PERIODS:]
    if until >= now:
        return periods
    if first_open is not None and now - first_open > LEAP_S:
        return (*periods, (now - LEAP_S, now))[-_MAX_PERIODS:]
    start = min(start for start, end in periods if end == until)
    return (*(each for each in periods if each != (start, until)), (start, now))


def merge_restored_history(saved: JobHistory, current: JobHistory) -> JobHistory:
    """Return a job's history after a restore: the backup's runs and paused state, plus any current run.

    The record of which scheduled times were handled is not taken from the backup. Runs may have happened since the
    backup, and they must neither count as missed nor run again.
    """
    current_run, why = current.current_run, "was running when the backup was taken"
    runs = [
        replace(run, outcome=JobRunOutcome.UNKNOWN.value, reason=why) if run.outcome == JobRunOutcome.RUNNING else run
        for run in saved.runs
        if run != current_run
    ]
    if current_run is not None:
        runs.append(replace(current_run, number=max(current_run.number, runs[-1].number + 1 if runs else 1)))
    return replace(
        saved,
        schedule=current.schedule,
        covered=current.covered,
        due=current.due,
        runs=tuple(runs),
    )


def format_job_record(record: JobHistory) -> str:
    return records.dumps({"version": RECORD_FORMAT_VERSION, **records.encode(record)})


def parse_job_record(text: str) -> JobHistory:
    """Raise a ValueError if the text is damaged, or of another version."""
    return records.load_version(JobHistory, text, RECORD_FORMAT_VERSION, what="record of a job")
