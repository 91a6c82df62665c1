"""The stored history of a job: its last runs, and the scheduled times that it has handled.

A job that runs on each host keeps its record in a file. A floating job keeps it in the store, so the record moves with
the job. Both have the same JSON.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field, replace
from enum import StrEnum
from typing import Annotated, Final

from quaestor_actors.core.job.coverage import HandledSchedulePeriods
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key

RECORD_FORMAT_VERSION: Final = 1
MAX_KEPT_RUNS: Final = 10
"""The number of recent runs that a job's history keeps, and that its status shows.

The events go further back.
"""


class JobRunOutcome(StrEnum):
    """How a run has turned out."""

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
    """The time at which the run started, or at which it was recorded as not started."""
    due_at: float | None = None
    """The scheduled time of the run, or None if an operator has requested it."""
    host: str = ""
    duration_s: float | None = None
    """The duration of the run in seconds, or None if it has not ended, never ran, or ended unobserved."""
    exit_code: int | None = None
    """The exit code of the run, or None if there is none or it is unknown.

    After a signal it is 128 plus the number of the signal, as in a shell.
    """
    reason: str = ""
    """A readable sentence that says why the run started, or how it has ended."""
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
    """The scheduled time of the run, or None if an operator has requested it."""
    reason: str
    is_patient: bool = False
    """Whether the run may start with any delay. If not, it counts as missed when it is a minute late."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobHistory:
    """Everything about a job that outlives its supervisor, the cluster and the machine's boot."""

    schedule: str = ""
    """The cron expression and the time zone to which the handled periods apply."""
    handled_schedule_periods: Annotated[HandledSchedulePeriods, Key("covered")] = ()
    runs: tuple[JobRun, ...] = ()
    """The last runs, the oldest first."""
    due: DueRun | None = None
    paused: str = ""
    """The readable reason why the job is paused, or "" if it is not."""
    last_succeeded_or_failed_run: Annotated[JobRun | None, Key("verdict")] = None
    """The last run that has succeeded, or of which `has_failed` is true."""
    last_success_at: Annotated[float | None, Key("succeeded_at")] = None
    """When the last successful run ended."""
    totals: Mapping[str, int] = field(default_factory=dict)
    """The number of all runs, by their outcome."""

    @property
    def current_run(self) -> JobRun | None:
        """The run that has begun, and not ended."""
        return next((run for run in self.runs if run.outcome == JobRunOutcome.RUNNING), None)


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
        handled_schedule_periods=current.handled_schedule_periods,
        due=current.due,
        runs=tuple(runs),
    )


def format_job_record(record: JobHistory) -> str:
    """Return a job's history as JSON."""
    return records.dumps({"version": RECORD_FORMAT_VERSION, **records.encode(record)})


def parse_job_record(text: str) -> JobHistory:
    """Parse a job's history from JSON.

    Raises:
        ValueError: the text is damaged, or of another version.
    """
    return records.load_version(JobHistory, text, RECORD_FORMAT_VERSION, what="record of a job")
