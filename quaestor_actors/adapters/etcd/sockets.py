"""Removes the Unix sockets that a killed etcd has left behind.

etcd 3.4 does not start while they exist.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable
from pathlib import Path

from quaestor_actors.core.etcd.flags import parse_flags


def remove_dead_sockets(arguments: Iterable[str]) -> None:
    """Remove stale Unix sockets at the paths where an etcd with these arguments will listen.

    A socket at which a process listens stays.
    """
    lists = (value for flag, value in parse_flags(arguments).items() if flag.startswith("listen-"))
    for url in ",".join(lists).split(","):
        scheme, _, path = url.partition("://")
        if scheme in {"unix", "unixs"} and Path(path).is_socket():
            with socket.socket(socket.AF_UNIX) as probe:
                probe.setblocking(False)  # noqa: FBT003 - it has no name
                if probe.connect_ex(path) == errno.ECONNREFUSED:
                    Path(path).unlink(missing_ok=True)
