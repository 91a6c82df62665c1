"""Stores a host's silences in the log directory, where they outlive a boot."""

from __future__ import annotations

import json
from collections.abc import Iterable
from pathlib import Path

from quaestor_actors.core.alerts.silences import SilenceView
from quaestor_actors.util import bounded, paths, records
from quaestor_actors.util.atomic_file import write_atomically

SILENCE_FILE_NAME = "silences.json"


def load_silences(directory: Path) -> tuple[SilenceView, ...]:
    """Return the stored versions of silences, or none if there is no file.

    Raises:
        OSError: the file cannot be read.
        ValueError: it is damaged.
    """
    path = directory / SILENCE_FILE_NAME
    try:
        document = json.loads(bounded.read_with_timeout(path, paths.read_regular_file, path))
        return records.decode(tuple[SilenceView, ...], document["silences"])
    except FileNotFoundError, NotADirectoryError:
        return ()
    except records.DAMAGED as error:
        raise ValueError(f"{path} is damaged ({error!r})") from error


def save_silences(directory: Path, silences: Iterable[SilenceView]) -> None:
    """Write the file and wait for the disk, or raise an OSError."""
    path = directory / SILENCE_FILE_NAME
    bounded.write_with_timeout(path, _write_file, path, records.dumps({"silences": silences}))


def _write_file(path: Path, text: str) -> None:
    write_atomically(path, text, is_synced=True)
