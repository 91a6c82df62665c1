"""A test that fails in CI runs once more, alone: it fails the run only if it fails again."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.python_path import build_python_path
from support.second_chance import MAIN_JOB, VARIABLE

FLAKY = """
from pathlib import Path

def test_by_chance():
    ran = Path(__file__).with_name("ran")
    is_second = ran.exists()
    ran.touch()
    assert is_second
"""
LISTED = ["test_flaky.py::test_by_chance", ">       assert is_second", "E       assert False"]
BROKEN = "def test_always(): assert False\n"
CRASH = FLAKY.replace("assert is_second", "is_second or __import__('os')._exit(3)")
SOUND = "def test_sound(): pass\n"

IN_PROCESSES = ("-p", "xdist", "-n", "1", "--max-worker-restart", "0")


def run(folder: Path, *options: str, **modules: str) -> tuple[int, list[str], str]:
    """Run these modules as CI does; return the exit code, the tests that are flaky, and the output."""
    for name, text in modules.items():
        (folder / f"test_{name}.py").write_text(text)
    (folder / "pytest.ini").write_text("[pytest]\n")
    (folder / MAIN_JOB).parent.mkdir()
    (folder / MAIN_JOB).write_text("test_queue.py\n")
    flaky = folder / "flaky"
    flaky.touch()
    command = [sys.executable, "-m", "pytest", "-q", "-p", "support.second_chance", *options]
    environment = {**os.environ, VARIABLE: str(flaky), "PYTHONPATH": build_python_path()}
    # Importing the others would take most of the time.
    environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    ended = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return ended.returncode, flaky.read_text().splitlines(), ended.stdout


@pytest.mark.long
def test__passes_when_it_runs_alone__the_run_is_green_and_names_it(tmp_path: Path) -> None:
    code, flaky, output = run(tmp_path, *IN_PROCESSES, flaky=FLAKY, sound=SOUND)
    assert (code, flaky) == (0, LISTED)
    assert "FLAKY test_flaky.py::test_by_chance" in output


def test__fails_twice__the_run_fails_and_names_the_flaky_one_all_the_same(tmp_path: Path) -> None:
    code, flaky, _ = run(tmp_path, flaky=FLAKY, broken=BROKEN)
    assert (code, flaky) == (1, LISTED)


def test__test_of_the_main_job__fails_the_run_at_its_first_failure(tmp_path: Path) -> None:
    code, flaky, _ = run(tmp_path, queue=FLAKY)
    assert (code, flaky) == (1, [])


@pytest.mark.long
def test__process_of_the_tests_ends__nothing_makes_up_for_the_tests_that_never_ran(tmp_path: Path) -> None:
    code, flaky, _ = run(tmp_path, *IN_PROCESSES, a=CRASH, b=SOUND)
    assert (code != 0, flaky) == (True, [])


@pytest.mark.long
def test__file_that_cannot_be_imported__fails_the_run(tmp_path: Path) -> None:
    code, _, output = run(tmp_path, *IN_PROCESSES, a="import missing_module", b=SOUND)
    assert (code, "1 passed, 1 error" in output) == (1, True)
