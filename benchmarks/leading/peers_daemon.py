"""The peers daemon of a group: its processes, which all work in its folder, and their end."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from measure import processes

from quaestor_actors.cluster import control_socket

_END_DEADLINE_S = 20.0
_PAUSE_S = 0.01


@contextmanager
def peers_folder(folder: Path) -> Iterator[Path]:
    """Give a folder for a peers daemon, which the first member starts, and end the daemon after the block.

    Raises:
        OSError: it does not end.
    """
    try:
        yield folder
    finally:
        shown = control_socket.ask_daemon(str(folder), {"show": {}})
        if shown is not None:
            os.kill(shown["shown"]["pid"], signal.SIGTERM)
        deadline = time.monotonic() + _END_DEADLINE_S
        while any(daemon_processes(folder)):
            if time.monotonic() > deadline:
                raise OSError(f"the peers daemon in {folder} does not end within {_END_DEADLINE_S:g} s")
            time.sleep(_PAUSE_S)


def daemon_processes(folder: Path) -> tuple[list[int], list[int]]:
    """Return the pids of the daemon, and of its etcd."""
    daemon, etcd = list[int](), list[int]()
    for pid in processes.all_pids():
        # A process may end meanwhile, or belong to another user.
        with suppress(OSError):
            if Path(f"/proc/{pid}/cwd").readlink() == folder:
                is_etcd = Path(f"/proc/{pid}/comm").read_text(encoding="utf-8") == "etcd\n"
                (etcd if is_etcd else daemon).append(pid)
    return daemon, etcd
