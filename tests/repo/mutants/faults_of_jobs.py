"""Faults in when jobs run."""

from __future__ import annotations

from repo.mutants.planting import Fault

FAULTS_OF_JOBS = (
    Fault(
        name="jobs: any running run in the store lets the next one start",
        file="core/job/runs.py",
        old="is_safe = not self._rules.is_floating or self.job.run_stored_in_etcd == run",
        new="is_safe = not self._rules.is_floating or self.job.run_stored_in_etcd is not None",
        tests=("tests/unit/actors/agent/test_jobs.py", "tests/scenarios/test_jobs.py"),
    ),
    Fault(
        name="jobs: a changed time zone is no new schedule",
        file="core/job/runs.py",
        old='f"{spec.schedule} {self._rules.zone}"',
        new='f"{spec.schedule}"',
        tests=("tests/unit/actors/agent/test_jobs.py", "tests/scenarios/test_jobs.py"),
    ),
)
