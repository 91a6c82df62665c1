"""Locates a cluster's events and member output, which each host keeps in its own log directory.

A command reads the files of this host itself, also while nothing runs, and asks the other hosts for theirs.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from quaestor_actors.adapters.machine import remote_disks
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.event_log import list_event_log_names
from quaestor_actors.adapters.records.host_faults import read_launcher_log_disk_error
from quaestor_actors.adapters.records.launchers import BALANCER_ONLY_CLUSTER_NAME_PATTERN
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.transport.running_clusters import find_cluster_if_running, get_owner_name
from quaestor_actors.util.bounded import UnresponsiveError

POLL_INTERVAL_S = 0.25
"""Between two polls for new events or output with `--follow`."""
HOSTS_POLL_INTERVAL_S = 0.5
"""The same in a cluster with several hosts."""


T = TypeVar("T")


def find_log_directory(name: str | None) -> Path:
    """Return the log directory of a cluster that runs on this machine, or has run.

    Without a name, it is the only one that runs, or else the one that ran last.

    Raises:
        NotRunningError: there are no logs of it, or none at all.
        OperationError: several clusters run, or only another user can read the logs.
    """
    if (running := find_cluster_if_running(os.environ, name)) is not None:
        with contextlib.suppress(NotRunningError):
            return require_log_directory(running)
    if name is not None:
        directory = runtime_directory.find_default_log_directory(os.environ, name)
        remote_disks.require_responsive_disk(directory)
        if not directory.is_dir():
            raise NotRunningError(f"no cluster {name!r} has left logs here (looked in {directory.parent})")
        if not os.access(directory, os.R_OK | os.X_OK):
            raise _refuse_logs(directory)
        return directory
    base = runtime_directory.find_default_log_directory(os.environ, "any").parent
    names = _list_clusters(base)
    if not names:
        raise NotRunningError(f"no cluster has left logs here (looked in {base}); start one with: quaestor cluster")
    return base / names[0]


def require_log_directory(directory: Path) -> Path:
    """Return the log directory of the running cluster with this runtime directory.

    Raises:
        UnresponsiveError: the directory does not respond.
    """
    logs = runtime_directory.find_log_directory(os.environ, directory)
    if read_launcher_log_disk_error(directory) == str(UnresponsiveError(logs)):
        raise UnresponsiveError(logs)
    remote_disks.require_responsive_disk(logs)
    return logs


def explain_choice(directory: Path) -> str:
    """Return a remark that names the stopped cluster chosen by default and the alternatives.

    It is empty if there is no choice.
    """
    # With hundreds of agents, this is much quicker than checking all logs.
    if is_cluster_running(directory.name):
        return ""
    others = [name for name in _list_clusters(directory.parent) if name != directory.name]
    if not others:
        return ""
    return f"{directory.name} ran last; --cluster shows another one: {format_name_list(others)}"


def _list_clusters(base: Path) -> list[str]:
    """Return the names of the clusters that have left logs, the most recently active first."""
    remote_disks.require_responsive_disk(base)
    try:
        directories = [each for each in base.iterdir() if each.is_dir()]
    except FileNotFoundError, NotADirectoryError:
        return []
    except PermissionError as error:
        raise _refuse_logs(base) from error
    readable = [each for each in directories if os.access(each, os.R_OK | os.X_OK)]
    if directories and not readable:
        raise _refuse_logs(directories[0])
    rings = {each.name: found for each in readable if (found := list_event_log_names(each))}
    names = list(rings)
    if len(names) > 1:
        names.sort(key=lambda name: max((base / name / ring).stat().st_mtime for ring in rings[name]), reverse=True)
    # A balancer that runs alone is meant only if there is nothing else.
    return sorted(names, key=lambda name: BALANCER_ONLY_CLUSTER_NAME_PATTERN.fullmatch(name) is not None)


def _refuse_logs(directory: Path) -> OperationError:
    return OperationError(f"the logs in {directory} are {get_owner_name(directory)}'s: ask as that user")


def is_cluster_running(cluster: str) -> bool:
    return find_cluster_if_running(os.environ, cluster) is not None


def read_on_all_hosts(cluster: str, read: Callable[[RemoteLogFetcher], T], *, fallback: str) -> T:
    """Read the records of a cluster that need not run. If its other hosts cannot be asked, read only those here.

    An empty name means no cluster. `fallback` is the remark that only this host was read.
    """
    directory = find_cluster_if_running(os.environ, cluster) if cluster else None
    try:
        if directory and (record := runtime_directory.read_system_record(directory)) and record.host:
            # A single machine does not need the transport.
            from quaestor_actors.operations.queries.hosts import RunningCluster

            return read(RemoteLogFetcher(RunningCluster(directory)))
        return read(RemoteLogFetcher())
    except NotRunningError as error:
        emit_remark(f"{fallback} ({error})")
        return read(RemoteLogFetcher())
