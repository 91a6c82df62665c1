"""Formats job runs and idle jobs as status texts and events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quaestor_actors.core.duration import format_duration
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.job.record import JobRun, JobRunOutcome

if TYPE_CHECKING:
    from quaestor_actors.core.job.record import JobHistory

_OUTCOME_PHRASES: Final[dict[str, str]] = {
    JobRunOutcome.UNKNOWN: "ended with an unknown result",
    JobRunOutcome.SUCCEEDED: "succeeded",
    JobRunOutcome.FAILED: "failed",
}


def summarize_run(run: JobRun, *, with_output: bool = True) -> str:
    """Return a line such as `run 7 failed after 2.1 s: exited with code 3 (last output: no space)`."""
    if run.outcome == JobRunOutcome.RUNNING:
        return f"run {run.number}, {run.reason}"
    phrase = _OUTCOME_PHRASES.get(run.outcome, f"was {run.outcome}")
    took = "" if run.duration_s is None else f" after {format_duration(run.duration_s, in_sentence=True)}"
    why = "" if run.outcome == JobRunOutcome.SUCCEEDED else f": {run.reason}"
    output = f" (last output: {run.output})" if with_output and run.output not in run.reason else ""
    return f"run {run.number} {phrase}{took}{why}{output}"


def describe_idle_job(record: JobHistory, next_run: str, waits_for: tuple[str, ...] = ()) -> str:
    """Return the status of a job that is not running. `next_run` is the next time for people, or empty."""
    if waits_for:
        coming = f"a run waits for {', '.join(waits_for)}"
    elif record.due is not None or record.current_run is not None:
        coming = "a run is about to start"
    elif record.paused:
        coming = f"{record.paused}: no run until `quaestor start`"
    else:
        coming = f"next run at {next_run}" if next_run else "runs with `quaestor run-now`"
    # A failure matters until a run succeeds, whatever was skipped or stopped since.
    last = record.verdict
    if last is not None and last.has_failed:
        return f"{summarize_run(last)}; {coming}"
    ended = [run for run in record.runs if run.outcome not in {JobRunOutcome.SKIPPED, JobRunOutcome.RUNNING}]
    return f"{coming}; {summarize_run(ended[-1], with_output=False)}" if ended else coming


def build_run_event(run: JobRun, member_id: str, *, at: float, pid: int | None) -> Event:
    has_run = run.duration_s is not None or run.outcome in {JobRunOutcome.FAILED, JobRunOutcome.UNKNOWN}
    return Event(
        at=at,
        kind=EventKind.MEMBER,
        subject=member_id,
        before=JobRunOutcome.RUNNING.value if has_run else None,
        after=run.outcome,
        reason=summarize_run(run),
        pid=pid if run.outcome == JobRunOutcome.RUNNING else None,
        failed=True if run.has_failed else None,
        run=run.number,
        exit_code=run.exit_code,
        duration_s=None if run.duration_s is None else round(run.duration_s, 3),
    )
