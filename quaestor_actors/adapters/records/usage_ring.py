"""Stores the last hour of samples of the CPU use, memory and load of a host's members.

There is one file for each minute of the hour, which is overwritten an hour later. So the directory never grows, and the
samples survive every restart. A file has the time in its first line, followed by one line of JSON for each member.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.atomic_file import write_atomically

USAGE_DIRECTORY_NAME = "usage"
"""In the cluster's log directory."""
SAMPLE_INTERVAL_S = 60.0
"""It is long because each sample reads all processes in /proc, and an idle `api` actor must use almost no CPU."""
RETENTION_S = 3600.0

UsageSample = tuple[float | None, int | None, float | None]
"""A member's usage: percent of one CPU, resident bytes, and load."""


def write_samples(logs: Path, at: float, samples: Mapping[str, UsageSample]) -> None:
    """Replace the file from an hour earlier, or raise an OSError. `at` is in seconds since the epoch."""
    # The encoder is called once for all members. A quote within a name has a backslash.
    lines = json.dumps([[member, *sample] for member, sample in samples.items()], separators=(",", ":"))[1:-1]
    text = lines.replace('],["', ']\n["')
    directory, minute = logs / USAGE_DIRECTORY_NAME, int(at % RETENTION_S // SAMPLE_INTERVAL_S)
    bounded.write_with_timeout(directory, _write_file, directory / str(minute), f"{at:.1f}\n{text}\n")


def _write_file(path: Path, text: str) -> None:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    write_atomically(path, text)


def read_samples(logs: Path, member: str, now: float) -> list[tuple[float, UsageSample]]:
    """Return the samples of a member within the last hour with their times, the oldest first.

    Raises:
        UnresponsiveError: the directory does not answer.
    """
    line_prefix = f"\n[{json.dumps(member)},".encode()
    directory = logs / USAGE_DIRECTORY_NAME
    found = bounded.read_with_timeout(directory, _read_files, directory, line_prefix)
    # A clock that was set back leaves samples in the future.
    recent = [each for each in found if each is not None and now - RETENTION_S <= each[0] <= now + 1]
    return sorted(recent, key=lambda each: each[0])


def _read_files(directory: Path, line_prefix: bytes) -> list[tuple[float, UsageSample] | None]:
    return [_read_sample(path, line_prefix) for path in directory.glob("[0-9]*")]


def _read_sample(path: Path, line_prefix: bytes) -> tuple[float, UsageSample] | None:
    """Return the time and one member's usage from a sample file, or None if it is missing or damaged.

    The member's line begins with `line_prefix`.
    """
    try:
        content = paths.read_regular_file(path)
        start = content.index(line_prefix) + 1
        _, cpu_percent, memory_bytes, load = json.loads(content[start : content.index(b"\n", start)])
        return float(content[: content.index(b"\n")]), (cpu_percent, memory_bytes, load)
    except OSError, ValueError:
        return None
