"""Finds the launcher of a configuration's running cluster, and copies its environment and directory.

A command that reads the same configuration must resolve names as the launcher does.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_links_to_release, locate_directory

BALANCER_ONLY_CLUSTER_NAME_PATTERN = re.compile(r"loadbalancer-[0-9]+")
"""The name under which `quaestor load-balancer` runs a balancer on its own."""


def select_defaults(names: list[str]) -> list[str]:
    """Return the clusters that a command may refer to when the user has named none.

    If exactly one cluster is more than a standalone balancer, only that one is returned. Otherwise all are.
    """
    clusters = [name for name in names if not BALANCER_ONLY_CLUSTER_NAME_PATTERN.fullmatch(name)]
    return clusters if len(clusters) == 1 else names


@dataclass(frozen=True, slots=True, kw_only=True)
class LaunchedCluster:
    """A running cluster with a launcher."""

    launcher_pid: int
    directory: Path
    """That of its configuration, with the path spelled as the launcher uses it."""


def find_launched_cluster(environ: Mapping[str, str], file: Path, name: str | None) -> LaunchedCluster | None:
    """Return the running cluster of a configuration, if it has a launcher.

    Args:
        file: the configuration. A cluster that was started from it is found even if its name has changed there since.
        name: the cluster's name in the configuration; None: the file cannot be read, so any cluster that was started
            from its directory, or from another release of it, is found.
    """
    found: list[tuple[int, Path, Path]] = []
    for directory, known in _iter_running(environ):
        if known is not None and _is_same_file(known, file):
            found.append((0, directory, known.parent))
        elif known is not None and name is None and _is_same_file(known.parent, file.parent):
            found.append((1, directory, known.parent))
        elif known is not None and name in {None, directory.name} and find_links_to_release(known.parent, file.parent):
            found.append((2, directory, known.parent))
        elif directory.name == name:
            found.append((3, directory, locate_directory(file.parent)))
    for _, directory, config_directory in sorted(found):
        if (launcher := runtime_directory.find_launcher_pid(directory)) is not None:
            return LaunchedCluster(launcher_pid=launcher, directory=config_directory)
    return None


def find_running_host(environ: Mapping[str, str], file: Path, name: str | None) -> str | None:
    """Return the host as which the cluster of a configuration runs here, or None if it does not, or has no hosts.

    A cluster that was started from `file` counts before one that only has the configuration's `name`.
    """
    running = list(_iter_running(environ))
    of_file = [directory for directory, known in running if known is not None and _is_same_file(known, file)]
    of_name = [directory for directory, _ in running if directory.name == name]
    records = map(runtime_directory.read_system_record, of_file or of_name)
    return next((record.configured_as for record in records if record and record.configured_as), None)


def find_config_directory(environ: Mapping[str, str], name: str | None) -> Path | None:
    """Return that of the named running cluster, or for None that of the only one."""
    files = {directory.name: file for directory, file in _iter_running(environ) if name in {None, directory.name}}
    possible = select_defaults(sorted(files))
    file = files[possible[0]] if len(possible) == 1 else None
    return None if file is None else file.parent


def imitate_process(pid: int) -> None:
    """Give this process the environment and the current directory of another one.

    Raises:
        OSError: the other process has ended, or this user may not read it; nothing has changed.
    """
    variables = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    bounded.write_with_timeout(f"the directory of pid {pid}", os.chdir, f"/proc/{pid}/cwd")
    os.environb.clear()
    for name, is_variable, value in (each.partition(b"=") for each in variables):
        if is_variable:
            os.environb[name] = value


def _iter_running(environ: Mapping[str, str]) -> Iterator[tuple[Path, Path | None]]:
    """Yield the runtime directories of this user's running clusters, each with its configuration file."""
    places = (
        runtime_directory.find_runtime_base_directory(environ),
        *runtime_directory.list_other_bases(environ),
    )
    for place in places:
        # The directory may be missing, or belong to another user.
        with contextlib.suppress(OSError):
            for directory in place.iterdir():
                if runtime_directory.is_cluster_running(directory):
                    record = runtime_directory.read_system_record(directory)
                    known = None if record is None else record.configuration
                    yield directory, None if known is None else Path(known)


def _is_same_file(one: Path, other: Path) -> bool:
    try:
        return os.path.samestat(paths.stat(one), paths.stat(other))
    except OSError:
        return False
