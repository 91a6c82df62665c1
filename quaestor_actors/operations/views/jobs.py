"""Jobs for people and programs: their schedule and their last runs. Pure functions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from quaestor_actors.core.job.words import summary
from quaestor_actors.operations.views.text import age, clock_time, moment, moment_or_none

if TYPE_CHECKING:
    from quaestor_actors.actors.messages.view import JobView
    from quaestor_actors.core.job.record import Run

STATES: Final = frozenset({"running", "idle", "paused"})
"""The words for the states of a job that differ from those of a service."""


def job_facts(job: JobView, now: float) -> list[tuple[str, str]]:
    """Return the schedule and the runs of a job, each line with its label; the newest run comes first."""
    schedule = "manual" if job.schedule is None else f"{job.schedule} ({job.time_zone})"
    succeeded = "never" if job.succeeded_at is None else f"{age(now - job.succeeded_at)} ago"
    totals = ", ".join(f"{count} {outcome}" for outcome, count in job.totals)
    runs = [f"{clock_time(run.at)}  {summary(run)}" for run in reversed(job.runs)] or ["none yet"]
    return [
        ("schedule", schedule),
        ("succeeded", f"{succeeded}; in all: {totals}" if totals else succeeded),
        *(("" if number else "runs", line) for number, line in enumerate(runs)),
    ]


def job_document(job: JobView | None) -> dict[str, Any] | None:
    """Return a job as plain data; None for a service."""
    if job is None:
        return None
    return {
        "schedule": job.schedule,
        "time_zone": job.time_zone,
        "next_run": moment_or_none(job.next_at),
        "paused": job.paused,
        "last_success": moment_or_none(job.succeeded_at),
        "totals": dict(job.totals),
        "runs": [_run_document(run) for run in job.runs],
    }


def _run_document(run: Run) -> dict[str, Any]:
    return {
        "number": run.number,
        "outcome": run.outcome,
        "at": moment(run.at),
        "due_at": moment_or_none(run.due_at),
        "cluster_host": run.host or None,
        "duration_s": None if run.duration_s is None else round(run.duration_s, 3),
        "exit_code": run.exit_code,
        "reason": run.reason,
        "output": run.output,
    }
