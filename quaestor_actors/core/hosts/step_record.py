"""Reads and updates the etcd record of a floating one-off step's successful, failed and current runs.

Hosts number their configurations separately, and may get the same one days apart. So a run is identified by the digest
of the settings with which it was started, and the record keeps the latest successes.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, TypedDict

from quaestor_actors.core.hosts.grants import StepAnswer, StepRunOutcome, StepRunRequest, StepRunResult

RECORD_FORMAT_VERSION: Final = 1
MAX_KEPT_SUCCESSES: Final = 100
"""The number of successful runs that a one-off step's record keeps.

The configuration history keeps the same number of configurations.
"""
MAX_KEPT_FAILURES: Final = 5
MAX_ERROR_LENGTH: Final = 500


@dataclass(frozen=True, slots=True, kw_only=True)
class StepRun:
    """One run of a floating one-off step."""

    number: int
    """The number of the run, counted across all hosts."""
    digest: str
    host: str
    outcome: StepRunOutcome = StepRunOutcome.RUNNING
    """The outcome of the run.

    If its host was lost during the run, it stays `running` until the next run begins.
    """
    error: str = ""


StepRuns = tuple[StepRun, ...]
"""The runs of a step, the oldest first. Only the last one can be running."""


def begin_run(runs: StepRuns, digest: str, host: str) -> StepRuns:
    """Return a step's runs with a new run appended, and old runs that are no longer needed dropped."""
    latest = {run.digest: run for run in runs if run.outcome is StepRunOutcome.SUCCEEDED}
    successes = sorted(latest.values(), key=_get_run_number)[-MAX_KEPT_SUCCESSES:]
    failures = [run for run in runs if run.outcome is StepRunOutcome.FAILED][-MAX_KEPT_FAILURES:]
    new = StepRun(number=runs[-1].number + 1 if runs else 1, digest=digest, host=host)
    return (*sorted((*successes, *failures), key=_get_run_number), new)


def end_run(runs: StepRuns, result: StepRunResult) -> StepRuns:
    """Return a one-off step's runs, with the last one marked as ended with this result."""
    return (*runs[:-1], replace(runs[-1], outcome=result.outcome, error=result.error[:MAX_ERROR_LENGTH]))


def find_unfinished_run(runs: StepRuns) -> StepRun | None:
    """Return the run that has begun, and has no result."""
    return runs[-1] if runs and runs[-1].outcome is StepRunOutcome.RUNNING else None


def find_last_ended_run_number(runs: StepRuns) -> int:
    """Return the number of the last run that has a result, or 0 if there is none."""
    return max((run.number for run in runs if run.outcome is not StepRunOutcome.RUNNING), default=0)


def find_result_for_request(
    runs: StepRuns, request: StepRunRequest, *, last_ended_run: int, host: str
) -> StepAnswer | None:
    """Return the recorded result that answers a host's request, or None if the step has yet to run.

    Args:
        runs: the record.
        request: what the host needs.
        last_ended_run: the last run that had ended when the host began to wait. Earlier failures were those of other
            changes.
        host: the host that asks. It knows its own failures.
    """
    successes = {run.digest: run for run in runs if run.outcome is StepRunOutcome.SUCCEEDED}
    # A step that is changed back must run again: the run between may have undone its work.
    previous = successes.get(request.previous_digest) if request.previous_digest != request.digest else None
    since = last_ended_run if request.is_rerun_forced else 0 if previous is None else previous.number
    found = successes.get(request.digest)
    if found is None or found.number <= since:
        failures = (run for run in runs if run.outcome is StepRunOutcome.FAILED and run.number > last_ended_run)
        found = next((run for run in failures if run.digest == request.digest and run.host != host), None)
    if found is None:
        return None
    return StepAnswer(request_number=request.number, outcome=found.outcome, host=found.host, error=found.error)


if TYPE_CHECKING:

    class _StepRecordJson(TypedDict):
        version: int
        runs: list[_StepRunJson]

    class _StepRunJson(TypedDict):
        number: int
        digest: str
        host: str
        outcome: str
        error: str


def format_runs(runs: StepRuns) -> str:
    """Return the runs of a one-off step as JSON."""
    document: _StepRecordJson = {
        "version": RECORD_FORMAT_VERSION,
        "runs": [
            {"number": run.number, "digest": run.digest, "host": run.host, "outcome": run.outcome, "error": run.error}
            for run in runs
        ],
    }
    return json.dumps(document, separators=(",", ":"))


def parse_runs(text: str) -> StepRuns:
    """Parse the runs of a one-off step from JSON, ignoring the fields of later versions.

    Raises:
        ValueError: the text is damaged, or of another version.
    """
    try:
        document: _StepRecordJson = json.loads(text)
        if document["version"] != RECORD_FORMAT_VERSION:
            raise ValueError(f"it has version {document['version']}")
        return tuple(
            StepRun(
                number=int(run["number"]),
                digest=str(run["digest"]),
                host=str(run["host"]),
                outcome=StepRunOutcome(run["outcome"]),
                error=str(run["error"]),
            )
            for run in document["runs"]
        )
    except (KeyError, OverflowError, TypeError) as error:
        raise ValueError(f"it is no record of a step ({error!r})") from error


def _get_run_number(run: StepRun) -> int:
    return run.number
