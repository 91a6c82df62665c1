"""Reads and updates the etcd record of a floating one-off step's successful, failed and current runs.

Hosts number their configurations separately, and may get the same one days apart. So a run is identified by the digest
of the settings with which it was started, and the record keeps the latest successes.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from quaestor_actors.core.hosts.grants import OneOffRunAnswer, OneOffRunOutcome, OneOffRunRequest, OneOffRunResult
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

RECORD_FORMAT_VERSION: Final = 1
MAX_KEPT_SUCCESSES: Final = 100
"""The number of successful runs that a one-off step's record keeps.

The configuration history keeps the same number of configurations.
"""
MAX_KEPT_FAILURES: Final = 5
MAX_ERROR_LENGTH: Final = 500


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordedOneOffRun:
    """One run of a floating one-off step."""

    number: int
    """The number of the run, counted across all hosts."""
    digest: str
    host: str
    outcome: OneOffRunOutcome = OneOffRunOutcome.RUNNING
    """The outcome of the run.

    If its host was lost during the run, it stays `running` until the next run begins.
    """
    error: str = ""


RecordedOneOffRuns = tuple[RecordedOneOffRun, ...]
"""The runs of a step, the oldest first. Only the last one can be running."""


def begin_run(runs: RecordedOneOffRuns, digest: str, host: str) -> RecordedOneOffRuns:
    """Return a step's runs with a new run appended, and old runs that are no longer needed dropped."""
    latest = {run.digest: run for run in runs if run.outcome is OneOffRunOutcome.SUCCEEDED}
    successes = sorted(latest.values(), key=_get_run_number)[-MAX_KEPT_SUCCESSES:]
    failures = [run for run in runs if run.outcome is OneOffRunOutcome.FAILED][-MAX_KEPT_FAILURES:]
    new = RecordedOneOffRun(number=runs[-1].number + 1 if runs else 1, digest=digest, host=host)
    return (*sorted((*successes, *failures), key=_get_run_number), new)


def end_run(runs: RecordedOneOffRuns, result: OneOffRunResult) -> RecordedOneOffRuns:
    """Return a one-off step's runs, with the last one marked as ended with this result."""
    return (*runs[:-1], replace(runs[-1], outcome=result.outcome, error=result.error[:MAX_ERROR_LENGTH]))


def find_run_in_progress(runs: RecordedOneOffRuns) -> RecordedOneOffRun | None:
    """Return the run that has begun, and has no result."""
    return runs[-1] if runs and runs[-1].outcome is OneOffRunOutcome.RUNNING else None


def find_number_of_last_finished_run(runs: RecordedOneOffRuns) -> int:
    """Return the number of the last run that has a result, or 0 if there is none."""
    return max((run.number for run in runs if run.outcome is not OneOffRunOutcome.RUNNING), default=0)


def find_stored_result_for_run_request(
    runs: RecordedOneOffRuns, request: OneOffRunRequest, *, last_ended_run: int, host: str
) -> OneOffRunAnswer | None:
    """Return the recorded result that answers a host's request, or None if the step has yet to run.

    Args:
        runs: the record.
        request: what the host needs.
        last_ended_run: the last run that had ended when the host began to wait. Earlier failures were those of other
            changes.
        host: the host that asks. It knows its own failures.
    """
    successes = {run.digest: run for run in runs if run.outcome is OneOffRunOutcome.SUCCEEDED}
    # A step that is changed back must run again: the run between may have undone its work.
    previous = successes.get(request.previous_spec_digest) if request.previous_spec_digest != request.digest else None
    since = last_ended_run if request.is_rerun_forced else 0 if previous is None else previous.number
    found = successes.get(request.digest)
    if found is None or found.number <= since:
        failures = (run for run in runs if run.outcome is OneOffRunOutcome.FAILED and run.number > last_ended_run)
        found = next((run for run in failures if run.digest == request.digest and run.host != host), None)
    if found is None:
        return None
    return OneOffRunAnswer(
        run_request_number=request.number, outcome=found.outcome, host=found.host, run_error=found.error
    )


@dataclass(frozen=True, slots=True)
class _StepRecord:
    runs: RecordedOneOffRuns


def format_one_off_run_record(runs: RecordedOneOffRuns) -> str:
    """Return the runs of a one-off step as JSON."""
    return records.dumps({"version": RECORD_FORMAT_VERSION, "runs": runs})


def parse_one_off_run_record(text: str) -> RecordedOneOffRuns:
    """Parse the runs of a one-off step from JSON.

    Raises:
        ValueError: the text is damaged, or of another version.
    """
    return records.load_version(_StepRecord, text, RECORD_FORMAT_VERSION, what="record of a step").runs


def _get_run_number(run: RecordedOneOffRun) -> int:
    return run.number
