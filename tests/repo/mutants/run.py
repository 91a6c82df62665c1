"""Plants faults into copies of the package, one at a time, and shows which tests notice.

    make mutants                         all of them
    make mutants FAULTS='fence|lease'    those whose name matches
    make stale-mutants                   only list the patches that no longer fit the code

A fault that no test notices is a hole in the tests. A stale patch is named, and the run goes on. The exit code is 1 in
both cases.

The test that noticed a fault is remembered, and tried first the next time. Only when it does not notice any more, all
tests of the fault are run, the long ones last.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from importlib.util import cache_from_source
from pathlib import Path

import pytest
from repo.mutants.faults import FAULTS
from repo.mutants.planting import ROOT, Fault, StalePatchError

JOBS = 3
"""Faults that are tried at the same time."""

MEMORY = ROOT / ".pytest_cache" / "mutants"
"""Holds a cache of pytest's for each fault."""

_FIRST_FAILURE = re.compile(r"^(?:FAILED|ERROR) (?:[^\s:]+/)?(\S+)", re.MULTILINE)
_BROKEN_CONFTEST = re.compile(r"^ImportError while loading conftest '(?:\S+/)?(\S+)'", re.MULTILINE)
"""The fault is in the way of all tests of a folder; pytest takes that for wrong usage."""


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """What became of one fault."""

    fault: Fault
    caught_by: str | None
    """The test that failed first, or the file that could not even be imported; None: nobody noticed."""
    seconds: float


def main() -> int:
    """Plant what is asked for, print the table, and return the exit code."""
    arguments = _parser().parse_args()
    chosen = [fault for fault in FAULTS if re.search(arguments.faults, fault.name)]
    if repeated := [name for name, count in Counter(fault.name for fault in chosen).items() if count > 1]:
        sys.exit(f"error: several faults are named {repeated[0]!r}; give each its own name")
    if not chosen:
        sys.exit(f"error: the name of no fault matches {arguments.faults!r}")
    patches = {}
    for fault in chosen:
        try:
            patches[fault] = fault.patch()
        except StalePatchError as error:
            print(f"STALE  {fault.name}: {error}", flush=True)
    is_caught = arguments.stale or _plant_all(patches)
    print(f"{len(chosen) - len(patches)} of {len(chosen)} patches are stale")
    return 0 if is_caught and len(patches) == len(chosen) else 1


def _plant_all(patches: dict[Fault, str]) -> bool:
    """Print the table, and return whether all faults are caught."""
    width = max((len(fault.name) for fault in patches), default=0)
    began = time.monotonic()
    outcomes = []
    with ThreadPoolExecutor(max_workers=JOBS) as jobs:
        for outcome in jobs.map(plant, patches, patches.values()):
            outcomes.append(outcome)
            caught_by = outcome.caught_by or "NOT CAUGHT"
            print(f"{outcome.fault.name:<{width}}  {outcome.seconds:5.1f} s  {caught_by}", flush=True)
    caught = sum(outcome.caught_by is not None for outcome in outcomes)
    minutes, seconds = divmod(round(time.monotonic() - began), 60)
    print(f"{caught} of {len(outcomes)} faults are caught ({minutes} min {seconds} s)")
    return caught == len(outcomes)


def plant(fault: Fault, patched: str) -> Outcome:
    """Run the fault's tests against a copy of the package that has the fault."""
    began = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="quaestor-mutant-") as directory:
        copy = Path(directory) / "quaestor_actors"
        shutil.copytree(ROOT / "quaestor_actors", copy)
        path = copy / fault.file
        # All other modules are compiled already.
        Path(cache_from_source(str(path))).unlink(missing_ok=True)
        path.write_text(patched)
        memory = MEMORY / re.sub(r"\W+", "-", fault.name)
        is_remembered = (memory / "v" / "cache" / "lastfailed").exists()
        caught_by = _first_failure(fault, Path(directory), memory, "--last-failed", "-m", "not long")
        if caught_by is None and is_remembered:
            caught_by = _first_failure(fault, Path(directory), memory, "--cache-clear", "-m", "not long")
        if caught_by is None:
            caught_by = _first_failure(fault, Path(directory), memory, "--cache-clear", "-m", "long")
    return Outcome(fault=fault, caught_by=caught_by, seconds=time.monotonic() - began)


def _first_failure(fault: Fault, directory: Path, memory: Path, *choice: str) -> str | None:
    # Not `python -m pytest`, which would find the package without the fault in the current folder.
    command = [Path(sys.executable).with_name("pytest"), "-q", "-x", "--no-header", "--tb=no", *choice]
    variables = {
        "PYTHONPATH": str(directory),
        # Likewise, for the processes that tests start.
        "PYTHONSAFEPATH": "1",
        "PYTHONDONTWRITEBYTECODE": "1",
        "QUAESTOR_PROFILE": "mutants",
    }
    answer = subprocess.run(
        [*command, "-o", f"cache_dir={memory}", *fault.tests],
        cwd=ROOT,
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
        check=False,
    )
    found = _FIRST_FAILURE.search(answer.stdout) or _BROKEN_CONFTEST.search(answer.stderr)
    if found is None and answer.returncode not in {pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED}:
        raise RuntimeError(f"the tests of {fault.name!r} did not run: {answer.stdout}{answer.stderr}")
    return found[1] if found else None


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description="Plant faults and see whether tests notice.")
    parser.add_argument("faults", nargs="?", default="", help="a regular expression for the names of faults")
    parser.add_argument("--stale", action="store_true", help="only list the patches that no longer fit")
    return parser


if __name__ == "__main__":
    sys.exit(main())
