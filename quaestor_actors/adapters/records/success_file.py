"""Stores which runs of a one-off step have succeeded, in `AGENT.succeeded`.

The file is in the log directory, because it must outlive a boot. It has one word for each run, and only grows, so a
power loss can cost no earlier run.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from quaestor_actors.util import bounded, paths


def read_successful_runs(path: Path) -> frozenset[str]:
    """Return none if there is no file. Raise an OSError if it cannot be read."""
    try:
        return frozenset(
            bounded.read_with_timeout(path, paths.read_regular_file, path).decode(errors="replace").split()
        )
    except FileNotFoundError:
        return frozenset()


def add_successful_runs(path: Path, runs: Iterable[str]) -> None:
    """Raise an OSError if they cannot be written."""
    # A full disk may have cut the last word short.
    bounded.write_with_timeout(path, _append, path, f" {' '.join(sorted(runs))}\n")


def _append(path: Path, text: str) -> None:
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NONBLOCK, 0o600), "w") as file:
        file.write(text)
        file.flush()
        os.fsync(file)
