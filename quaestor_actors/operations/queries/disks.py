"""Finds the disks to which a cluster on this machine cannot write."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine.disk_errors import find_disk_error, list_write_errors
from quaestor_actors.adapters.records.host_faults import read_launcher_log_disk_error
from quaestor_actors.core.diagnosis.remedies import DISK_ERROR_REMEDY
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.mounts import is_on_root_disk


def describe_disk_errors(directory: Path) -> tuple[str, ...]:
    errors = find_disk_errors(directory)
    return tuple(f"{error}; members may fail, and their output is lost; {DISK_ERROR_REMEDY}" for error in errors)


def find_disk_errors(directory: Path) -> list[str]:
    """Return why the runtime directory or the log directory of a cluster cannot be written."""
    try:
        logs = require_log_directory(directory)
    except UnresponsiveError as error:
        return [*list_write_errors((directory,)), str(error)]
    if is_on_root_disk(str(logs)):
        return list_write_errors((directory, logs))
    # A write to a frozen file system would keep this process from ending.
    return [
        *list_write_errors((directory,)),
        *filter(None, [read_launcher_log_disk_error(directory) or find_disk_error(logs)]),
    ]
