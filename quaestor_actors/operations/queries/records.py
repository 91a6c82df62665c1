"""The records of a cluster: events, and the output of members. Each host keeps its own in a log directory.

A command reads the files of this host itself, also while nothing runs, and asks the other hosts for theirs.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from quaestor_actors.adapters.machine import remote_disks
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.launchers import BALANCER_ALONE
from quaestor_actors.core.hosts.near_names import listed
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.host_records import HostRecords
from quaestor_actors.transport.running_clusters import find_own_cluster, owner_of, record_of
from quaestor_actors.util.bounded import UnresponsiveError

POLL_S = 0.25
"""How often a command that follows records looks for new ones."""
HOSTS_POLL_S = 0.5
"""The same where there are other hosts to ask."""


def log_directory_of(name: str | None) -> Path:
    """Return the log directory of a cluster that runs on this machine, or has run.

    Args:
        name: of the cluster; None: the only one that runs, else the one that ran last.

    Raises:
        NotRunningError: there are no logs of it, or none at all.
        OperationError: several clusters run, or only another user can read the logs.
    """
    with contextlib.suppress(NotRunningError):
        return logs_in(find_own_cluster(os.environ, name))
    if name is not None:
        directory = runtime_directory.log_directory(os.environ, name)
        remote_disks.require_answer(directory)
        if not directory.is_dir():
            raise NotRunningError(f"no cluster {name!r} has left logs here (looked in {directory.parent})")
        if not os.access(directory, os.R_OK | os.X_OK):
            raise _of_others(directory)
        return directory
    base = runtime_directory.log_directory(os.environ, "any").parent
    names = _latest_first(base)
    if not names:
        raise NotRunningError(f"no cluster has left logs here (looked in {base}); start one with: quaestor cluster")
    return base / names[0]


def logs_in(directory: Path) -> Path:
    """Return the log directory of the running cluster with this runtime directory.

    Raises:
        UnresponsiveError: it does not answer.
    """
    logs = runtime_directory.logs_of(os.environ, directory)
    if read_logs_error(directory) == str(UnresponsiveError(logs)):
        raise UnresponsiveError(logs)
    remote_disks.require_answer(logs)
    return logs


def read_logs_error(directory: Path) -> str:
    """Return why the launcher with this runtime directory cannot write its logs on another disk; empty: it can."""
    try:
        noted = os.fsdecode((directory / runtime_directory.LOGS_ERROR_NAME).read_bytes())
    except OSError:
        return ""
    return "" if runtime_directory.launcher_of(directory) is None else noted


def choice_among(directory: Path) -> str:
    """Return which ended cluster a command without a name shows, and the others; empty if there is no choice."""
    # With hundreds of agents, this is much quicker than a look at all logs.
    if is_running(directory.name):
        return ""
    others = [name for name in _latest_first(directory.parent) if name != directory.name]
    if not others:
        return ""
    return f"{directory.name} ran last; --cluster shows another one: {listed(others)}"


def _latest_first(base: Path) -> list[str]:
    """Return the clusters that have left logs.

    Raises:
        OperationError: only another user can read the logs.
    """
    remote_disks.require_answer(base)
    try:
        folders = [each for each in base.iterdir() if each.is_dir()]
    except (FileNotFoundError, NotADirectoryError):
        return []
    except PermissionError as error:
        raise _of_others(base) from error
    readable = [each for each in folders if os.access(each, os.R_OK | os.X_OK)]
    if folders and not readable:
        raise _of_others(folders[0])
    rings = {each.name: [ring.stat().st_mtime for ring in each.glob("*.events")] for each in readable}
    names = sorted((name for name, times in rings.items() if times), key=lambda name: max(rings[name]), reverse=True)
    # A balancer that runs alone is meant only if there is nothing else.
    return sorted(names, key=lambda name: BALANCER_ALONE.fullmatch(name) is not None)


def _of_others(directory: Path) -> OperationError:
    return OperationError(f"the logs in {directory} are {owner_of(directory)}'s: ask as that user")


def is_running(cluster: str) -> bool:
    """Return whether a cluster runs here, so that its supervisors look after the logs."""
    try:
        find_own_cluster(os.environ, cluster)
    except NotRunningError:
        return False
    return True


def records_of(cluster: str) -> HostRecords:
    """Return the hosts that have records of a cluster.

    Raises:
        NotRunningError: the cluster runs on several hosts, and the root of this one does not answer.
    """
    try:
        directory = find_own_cluster(os.environ, cluster)
        record_of(directory)
    except NotRunningError:
        return HostRecords()
    return records_in(directory)


def records_in(directory: Path) -> HostRecords:
    """Return the hosts that have records of the running cluster with this runtime directory.

    Raises:
        NotRunningError: the cluster has ended, or its root does not answer.
    """
    own = record_of(directory).host
    if not own:
        return HostRecords()
    # A cluster on one machine does not need this.
    from quaestor_actors.operations.queries.several_host_records import SeveralHostRecords

    return SeveralHostRecords(directory, own)
