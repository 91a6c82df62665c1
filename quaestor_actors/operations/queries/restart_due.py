"""Detects whether a cluster needs a restart because the installed code has changed since it started."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.transport.running_clusters import format_command, format_launch_command
from quaestor_actors.util import running_code

CODE_REPLACED = (
    "quaestor's files were replaced or removed since the cluster started, and it still runs the previous code"
)


def needs_restart_after_upgrade(directory: Path) -> bool:
    record = runtime_directory.read_system_record(directory)
    if record is None:
        return False
    if record.quaestor_installation is not None:
        return record.quaestor_installation.is_replaced()
    # Earlier versions record neither their boot nor their code.
    return record.boot is None and _shares_installation(directory)


def _shares_installation(directory: Path) -> bool:
    """Return whether a cluster's launcher runs from the same Python installation directory as this command."""
    if (launcher := runtime_directory.find_launcher_pid(directory)) is None:
        return False
    try:
        loaded = proc_stat.read_whole_file(f"/proc/{launcher}/maps")
    except OSError:
        return False
    return b" %s/" % bytes(Path(running_code.PACKAGE_DIRECTORY).parent.resolve()) in loaded


def advise_restart(directory: Path) -> str:
    down = format_command("down", directory.parent, directory.name)
    return f"restart its service, or run `{down}` and `{format_launch_command(directory)}`"
