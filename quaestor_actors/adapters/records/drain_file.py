"""Stores that a host is drained.

The file in the log directory outlives a boot. Its copy in the runtime directory is for the peers daemons.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import NamedTuple

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.atomic_file import sync_directory, write_atomically

DRAIN_FILE_NAME = "drained.json"


class DrainRecord(NamedTuple):
    reason: str
    floating_agents: tuple[str, ...] = ()
    """The agents whose members stay in discovery until they move."""


def read_drain_file(directory: Path) -> DrainRecord | None:
    """Return None if the host is not drained. Raise an OSError if the file cannot be read."""
    path = directory / DRAIN_FILE_NAME
    try:
        fields = json.loads(bounded.read_with_timeout(path, paths.read_regular_file, path))
        return DrainRecord(str(fields["reason"]), tuple(map(str, fields["floating_agents"])))
    except FileNotFoundError, NotADirectoryError:
        return None
    except ValueError, KeyError, TypeError:
        return DrainRecord(f"drained by the file {path}")


def write_drain_file(directory: Path, record: DrainRecord | None) -> None:
    """Write the record, or remove the file for None, and wait for the disk. Raise an OSError if that fails."""
    bounded.write_with_timeout(directory, _replace_file, directory / DRAIN_FILE_NAME, record)


def _replace_file(path: Path, record: DrainRecord | None) -> None:
    if record is not None:
        write_atomically(path, json.dumps(record._asdict()), is_synced=True)
    elif path.exists():
        path.unlink()
    else:
        return
    sync_directory(path.parent)
