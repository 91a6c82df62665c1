"""Sets and clears the flag that keeps the etcd of a removed host from joining again."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.core.etcd.agent import find_managed_etcd, read_etcd_flags
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.util import bounded
from quaestor_actors.util.atomic_file import write_atomically

REMOVAL_FLAG_FILE_NAME = "removed"


def set_removal_flag(spec: ClusterSpec, *, is_removed: bool) -> None:
    """Create or remove the flag in etcd's directory, if this host runs etcd; or raise `OSError`."""
    if (agent := find_managed_etcd(spec)) is not None:
        file = Path(agent.working_directory or ".", read_etcd_flags(agent)["data-dir"], REMOVAL_FLAG_FILE_NAME)
        bounded.write_with_timeout(file, _create_flag if is_removed else _remove_flag, file)


def _create_flag(file: Path) -> None:
    write_atomically(file, "", is_synced=True)


def _remove_flag(file: Path) -> None:
    file.unlink(missing_ok=True)
