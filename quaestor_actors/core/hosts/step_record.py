"""Reads and updates the etcd record of a floating one-off step's successful, failed and current runs.

Hosts number their configurations separately, and may get the same one days apart. So a run is identified by the digest
of the settings with which it was started, and the record keeps the latest successes.
"""

from __future__ import annotations

from dataclasses import replace
from operator import attrgetter
from typing import Final

from quaestor_actors.core.hosts.grants import OneOffRunAnswer, OneOffRunOutcome, OneOffRunRequest, OneOffRunResult
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass

RECORD_FORMAT_VERSION: Final = 1
MAX_KEPT_SUCCESSES: Final = 100
"""The configuration history keeps the same number of configurations."""
MAX_KEPT_FAILURES: Final = 5
MAX_ERROR_LENGTH: Final = 500


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordedOneOffRun:
    number: int
    """It counts across all hosts."""
    digest: str
    host: str
    outcome: OneOffRunOutcome = OneOffRunOutcome.RUNNING
    """If its host was lost during the run, it stays `running` until the next run begins."""
    error: str = ""


Runs = tuple[RecordedOneOffRun, ...]
"""The runs of a step, the oldest first. Only the last one can be running."""


def begin_run(runs: Runs, digest: str, host: str) -> Runs:
    """Return a step's runs with a new run appended, and old runs that are no longer needed dropped."""
    latest = {run.digest: run for run in runs if run.outcome is OneOffRunOutcome.SUCCEEDED}
    successes = sorted(latest.values(), key=attrgetter("number"))[-MAX_KEPT_SUCCESSES:]
    failures = [run for run in runs if run.outcome is OneOffRunOutcome.FAILED][-MAX_KEPT_FAILURES:]
    new = RecordedOneOffRun(number=runs[-1].number + 1 if runs else 1, digest=digest, host=host)
    return (*sorted((*successes, *failures), key=attrgetter("number")), new)


def end_run(runs: Runs, result: OneOffRunResult) -> Runs:
    return (*runs[:-1], replace(runs[-1], outcome=result.outcome, error=result.error[:MAX_ERROR_LENGTH]))


def find_running(runs: Runs) -> RecordedOneOffRun | None:
    return runs[-1] if runs and runs[-1].outcome is OneOffRunOutcome.RUNNING else None


def last_ended(runs: Runs) -> int:
    """Return the number of the last run that has a result, or 0 if there is none."""
    return max((run.number for run in runs if run.outcome is not OneOffRunOutcome.RUNNING), default=0)


def find_answer(runs: Runs, request: OneOffRunRequest, *, last_ended_run: int, host: str) -> OneOffRunAnswer | None:
    """Return the recorded result that answers a host's request, or None if the step has yet to run.

    `last_ended_run` had ended when the host began to wait. Earlier failures were those of other changes, and the host
    knows its own.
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
    runs: Runs


def format_runs(runs: Runs) -> str:
    return records.dumps({"version": RECORD_FORMAT_VERSION, "runs": runs})


def parse_runs(text: str) -> Runs:
    """Raise `ValueError` if the text is damaged, or of another version."""
    return records.load_version(_StepRecord, text, RECORD_FORMAT_VERSION, what="record of a step").runs
