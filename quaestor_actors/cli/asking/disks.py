"""The disks on which a cluster of this machine cannot write."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine.disk_faults import faults_of
from quaestor_actors.cli.asking.records import logs_in
from quaestor_actors.core.operator.remedies import DISK_REMEDY


def disk_lines(directory: Path) -> tuple[str, ...]:
    """Return a line for each such disk of the cluster with this runtime directory."""
    faults = faults_of((directory, logs_in(directory)))
    return tuple(f"{fault}; members may fail, and their output is lost; {DISK_REMEDY}" for fault in faults)
