"""Pure functions that format a job's schedule and last runs as text and JSON."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.job.formatting import summarize_run
from quaestor_actors.core.job.record import JobRunOutcome
from quaestor_actors.operations.views.text import format_clock_time, format_optional_timestamp, format_timestamp

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import JobView
    from quaestor_actors.core.job.record import JobRun
    from quaestor_actors.operations.views.documents.status import JobDocument, JobRunDocument


def list_job_facts(job: JobView, now: float) -> list[tuple[str, str]]:
    """Return a job's schedule and runs as (label, text) pairs, with the newest run first."""
    schedule = "manual" if job.schedule is None else f"{job.schedule} ({job.time_zone})"
    succeeded = "never" if job.succeeded_at is None else f"{format_duration(now - job.succeeded_at)} ago"
    totals = ", ".join(f"{count} {outcome}" for outcome, count in job.totals)
    runs = [f"{format_clock_time(run.at)}  {summarize_run(run)}" for run in reversed(job.runs)] or ["none yet"]
    return [
        ("schedule", schedule),
        ("succeeded", f"{succeeded}; in all: {totals}" if totals else succeeded),
        *(("" if number else "runs", line) for number, line in enumerate(runs)),
    ]


def choose_failure_state(job: JobView) -> str:
    """Return what a table shows in place of `idle` for a job whose last run went wrong."""
    is_missed = job.verdict is not None and job.verdict.outcome == JobRunOutcome.MISSED
    return JobRunOutcome.MISSED.value if is_missed else "run_failed"


def build_job_document(job: JobView | None) -> JobDocument | None:
    """Return a job's schedule and runs as JSON data, or None if the member is not a job."""
    if job is None:
        return None
    return {
        "schedule": job.schedule,
        "time_zone": job.time_zone,
        "next_run": format_optional_timestamp(job.next_at),
        "paused": job.paused,
        "last_success": format_optional_timestamp(job.succeeded_at),
        "totals": dict(job.totals),
        "runs": [_build_run_document(run) for run in job.runs],
    }


def _build_run_document(run: JobRun) -> JobRunDocument:
    return {
        "number": run.number,
        "outcome": run.outcome,
        "at": format_timestamp(run.at),
        "due_at": format_optional_timestamp(run.due_at),
        "cluster_host": run.host or None,
        "duration_s": None if run.duration_s is None else round(run.duration_s, 3),
        "exit_code": run.exit_code,
        "reason": run.reason,
        "output": run.output,
    }
