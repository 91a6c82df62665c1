"""Checks that a remote file system responds, before a command reads from it.

The check runs in a helper process, not on a thread: a thread that hangs on a FUSE file system can keep its process from
ever exiting.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import threading
from pathlib import Path

from quaestor_actors.util import mounts, system_calls
from quaestor_actors.util.bounded import CALL_TIMEOUT_S, UnresponsiveError

_STATVFS_PROGRAM = "import os, sys; print(flush=True); os.statvfs(sys.argv[1])"

_lock = threading.Lock()
_hung_pids: dict[tuple[Path, frozenset[str]], int] = {}
"""The pids of the helper processes that were killed because their file system did not respond.

The key is the checked path, together with the ids of the remote mounts that existed at the time of the check.
"""


def require_responsive_disk(path: Path) -> None:
    """Check that a path is on a local file system, or on one that answers now.

    Raises:
        UnresponsiveError: it does not answer.
    """
    if not mounts.is_remote(path):
        return
    key = path, mounts.list_remote_mount_ids()
    with _lock:
        if key in _hung_pids and not os.waitpid(_hung_pids[key], os.WNOHANG)[0]:
            raise UnresponsiveError(path)
        _hung_pids.pop(key, None)
    pid = _start_helper(path)
    pidfd = system_calls.pidfd_open(pid)
    try:
        ended = select.poll()
        ended.register(pidfd)
        if ended.poll(CALL_TIMEOUT_S * 1000):
            os.waitpid(pid, 0)
            return
    finally:
        os.close(pidfd)
    os.kill(pid, signal.SIGKILL)
    with _lock:
        _hung_pids[key] = pid
    raise UnresponsiveError(path)


def _start_helper(path: Path) -> int:
    """Start a helper process that calls statvfs on a path, and return its pid once it runs.

    Waiting until it runs keeps its startup, which may be slow on a busy machine, out of the file system's timeout.
    """
    running, output = os.pipe()
    null = [(os.POSIX_SPAWN_OPEN, each, os.devnull, os.O_RDWR, 0) for each in (0, 2)]
    with open(running, "rb", buffering=0) as started:  # noqa: PTH123 - a descriptor
        try:
            command = [sys.executable, "-I", "-S", "-c", _STATVFS_PROGRAM, str(path)]
            pid = os.posix_spawn(
                command[0], command, os.environ, file_actions=[(os.POSIX_SPAWN_DUP2, output, 1), *null]
            )
        finally:
            os.close(output)
        started.read(1)
    return pid
