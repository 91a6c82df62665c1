"""The disks on which a cluster of this machine cannot write."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine.disk_faults import fault_of_disk, faults_of
from quaestor_actors.core.diagnosis.remedies import DISK_REMEDY
from quaestor_actors.operations.queries.records import logs_in, read_logs_error
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.mounts import is_on_root_disk


def disk_lines(directory: Path) -> tuple[str, ...]:
    """Return a line for each such disk of the cluster with this runtime directory."""
    faults = find_disk_errors(directory)
    return tuple(f"{fault}; members may fail, and their output is lost; {DISK_REMEDY}" for fault in faults)


def find_disk_errors(directory: Path) -> list[str]:
    """Return why the runtime directory or the log directory of a cluster cannot be written."""
    try:
        logs = logs_in(directory)
    except UnresponsiveError as error:
        return [*faults_of((directory,)), str(error)]
    if is_on_root_disk(str(logs)):
        return faults_of((directory, logs))
    # A write to a frozen file system would keep this process from ending.
    return [*faults_of((directory,)), *filter(None, [read_logs_error(directory) or fault_of_disk(logs)])]
