"""Finds what is wrong with the machine of a running cluster, for the alerts and the metrics."""

from __future__ import annotations

import os
from pathlib import Path

from quaestor_actors.adapters.machine.disk_errors import find_write_error
from quaestor_actors.adapters.records import runtime_directory


def find_host_faults(directory: Path) -> dict[str, str]:
    """Return the fault of each part of the cluster with this runtime directory. A healthy part has an empty one."""
    disk = find_write_error(directory) if directory.is_dir() else ""
    disk = disk or read_launcher_log_disk_error(directory)
    is_killed = runtime_directory.find_launcher_pid(directory) is None
    return {
        "disk": disk and f"{disk}; members may fail, and their output is lost",
        "launcher": "it was killed, so nothing applies changes or restarts the actors" if is_killed else "",
    }


def read_launcher_log_disk_error(directory: Path) -> str:
    """Return the error that a running launcher has recorded on writing to its log directory, or an empty string."""
    try:
        error_text = os.fsdecode((directory / runtime_directory.LOG_DIRECTORY_ERROR_FILE_NAME).read_bytes())
    except OSError:
        return ""
    return "" if runtime_directory.find_launcher_pid(directory) is None else error_text
