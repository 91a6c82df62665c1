"""Pure functions that format a job's schedule and last runs as text."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.job.formatting import summarize_run
from quaestor_actors.core.job.record import JobRunOutcome
from quaestor_actors.operations.views.text import format_clock_time, label_first

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import JobView


def list_job_facts(job: JobView, now: float) -> list[tuple[str, str]]:
    """Return a job's schedule and runs as (label, text) pairs, with the newest run first."""
    schedule = "manual" if job.schedule is None else f"{job.schedule} ({job.time_zone})"
    succeeded = "never" if job.succeeded_at is None else f"{format_duration(now - job.succeeded_at)} ago"
    totals = ", ".join(f"{count} {outcome}" for outcome, count in job.totals)
    runs = [f"{format_clock_time(run.at)}  {summarize_run(run)}" for run in reversed(job.runs)] or ["none yet"]
    return [
        ("schedule", schedule),
        ("succeeded", f"{succeeded}; in all: {totals}" if totals else succeeded),
        *label_first("runs", runs),
    ]


def choose_failure_state(job: JobView) -> str:
    """Return what a table shows in place of `idle` for a job whose last run went wrong."""
    states: dict[str, str] = {JobRunOutcome.MISSED: JobRunOutcome.MISSED.value, JobRunOutcome.UNKNOWN: "no_result"}
    return states.get(job.verdict.outcome if job.verdict else "", "run_failed")
