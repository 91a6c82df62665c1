"""The last hour of processor time, memory and load of a host's members.

Each step of the hour has a file, which the same step of the next hour replaces. So the folder never grows, and the hour
outlives every restart. A file has the time in its first line, and a line of JSON for each member.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

from quaestor_actors.adapters.records.runtime_directory import write_atomically
from quaestor_actors.util import bounded, paths

FOLDER = "usage"
"""In the cluster's log directory."""
STEP_S = 60.0
"""Each step reads all processes of the machine, and an idle API must take next to no processor time."""
SPAN_S = 3600.0

Sample = tuple[float | None, int | None, float | None]
"""Per cent of one processor, resident bytes, and load."""


def write_samples(logs: Path, at: float, samples: Mapping[str, Sample]) -> None:
    """Write one step.

    Args:
        logs: the cluster's log directory.
        at: seconds since the epoch.
        samples: by member.

    Raises:
        OSError: the file cannot be written.
    """
    # The encoder is called once for all members. A quote within a name has a backslash.
    lines = json.dumps([[member, *sample] for member, sample in samples.items()], separators=(",", ":"))[1:-1]
    text = lines.replace('],["', ']\n["')
    bounded.write(logs / FOLDER, _write, logs / FOLDER / str(int(at % SPAN_S // STEP_S)), f"{at:.1f}\n{text}\n")


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(mode=0o700, exist_ok=True)
    write_atomically(path, text)


def read_samples(logs: Path, member: str, now: float) -> list[tuple[float, Sample]]:
    """Return the samples of a member within the last hour with their times, the oldest first.

    Raises:
        UnresponsiveError: the directory does not answer.
    """
    beginning = f"\n[{json.dumps(member)},".encode()
    found = bounded.read(logs / FOLDER, _read_all, logs / FOLDER, beginning)
    # A clock that was set back leaves samples in the future.
    recent = [each for each in found if each is not None and now - SPAN_S <= each[0] <= now + 1]
    return sorted(recent, key=lambda each: each[0])


def _read_all(directory: Path, beginning: bytes) -> list[tuple[float, Sample] | None]:
    return [_sample_in(path, beginning) for path in directory.glob("[0-9]*")]


def _sample_in(path: Path, beginning: bytes) -> tuple[float, Sample] | None:
    """Return the time of a step, and the line that begins so; None: it has none, or a power cut has damaged it."""
    try:
        content = paths.read_regular(path)
        start = content.index(beginning) + 1
        _, cpu_percent, memory_bytes, load = json.loads(content[start : content.index(b"\n", start)])
        return float(content[: content.index(b"\n")]), (cpu_percent, memory_bytes, load)
    except (OSError, ValueError):
        return None
