"""The disks on which a cluster of this machine cannot write."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine.disk_faults import faults_of
from quaestor_actors.cli.asking.records import logs_in
from quaestor_actors.core.operator.remedies import DISK_REMEDY
from quaestor_actors.files.bounded import UnresponsiveError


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
    return faults_of((directory, logs))
