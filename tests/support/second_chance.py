"""In CI a failed test runs once more, alone. If it passes then, it is flaky and does not fail the run.

The variable QUAESTOR_FLAKY_FILE names the file that lists flaky tests. Without it there is no second run.
Nor is there one for the tests of the main job, whose rare failures are races that lose users' calls.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

VARIABLE = "QUAESTOR_FLAKY_FILE"

MAIN_JOB = "tests/main_job.txt"
"""Lists the files and directories with the tests of the client, the worker and the queue."""

MOST = 10
"""If more tests than this fail, they are not flaky."""

ERROR_LINES = 10


class SecondChance:
    """Collects failed tests, and runs them again after all others."""

    def __init__(self, file: Path) -> None:
        """Add the names and errors of flaky tests to this file."""
        self._file = file
        self._failed: dict[str, list[str]] = {}
        """The failing statement and the error of each test. The end of the output may be all that CI keeps."""
        self._flaky: list[str] = []
        self._lost_tests = False

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Remember a failed test."""
        if report.failed:
            lines = [line for line in report.longreprtext.splitlines() if line.startswith(("> ", "E "))]
            self._failed.setdefault(report.nodeid, lines[:ERROR_LINES])

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        """Remember that a file cannot be imported, so its tests did not run."""
        self._lost_tests = self._lost_tests or report.failed

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, error: object) -> None:
        """Remember that a process of pytest-xdist has crashed, so the rest of its tests did not run."""
        self._lost_tests = self._lost_tests or bool(error)

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        """Run the failed tests again, unless the run itself was interrupted."""
        is_whole = exitstatus == pytest.ExitCode.TESTS_FAILED and not self._lost_tests
        if not is_whole or len(self._failed) > MOST:
            return
        root = session.config.rootpath
        self._flaky = [name for name in self._failed if not _is_of_main_job(name, root) and _passes_alone(name, root)]
        with self._file.open("a") as file:
            file.writelines(f"{line}\n" for name in self._flaky for line in (name, *self._failed[name]))
        if len(self._flaky) == len(self._failed):
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        """List the flaky tests."""
        for name in self._flaky:
            terminalreporter.write_line(f"FLAKY {name}: failed, and passed when it ran again alone", yellow=True)


def _is_of_main_job(name: str, root: Path) -> bool:
    file = Path(name.partition("::")[0])
    return any(map(file.is_relative_to, (root / MAIN_JOB).read_text().split()))


def _passes_alone(name: str, root: Path) -> bool:
    environment = {key: value for key, value in os.environ.items() if key != VARIABLE}
    command = [sys.executable, "-m", "pytest", "--quiet", name]
    return subprocess.run(command, cwd=root, env=environment, check=False).returncode == pytest.ExitCode.OK


def pytest_configure(config: pytest.Config) -> None:
    """Enable the second run if CI asks for it, but not in the worker processes of pytest-xdist."""
    if VARIABLE in os.environ and not hasattr(config, "workerinput"):
        config.pluginmanager.register(SecondChance(Path(os.environ[VARIABLE])))
