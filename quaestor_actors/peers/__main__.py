"""`python -m quaestor_actors.peers`: start the peers daemon of this user, unless it runs, and wait until it answers."""

from __future__ import annotations

import argparse
import logging
import os
import resource
import signal
import socket
import sys
from importlib.util import find_spec
from logging.handlers import RotatingFileHandler
from pathlib import Path

from quaestor_actors.adapters.machine.disk_faults import fault_of
from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.cluster.door import FOLDER_VARIABLE, SERVICE_VARIABLES, folder_of
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.directory import DaemonFolder, lock_folder
from quaestor_actors.peers.keeper import keep_running, start_etcd
from quaestor_actors.util import running_code

LOG_NAME = "daemon.log"
LOG_BYTES = 1_000_000
IDLE_S = 30.0
_NOT_NEEDED = frozenset({"waitid with P_PIDFD", "memfd_create", "timerfd_create", "timerfd_settime"})
"""System calls that only a cluster needs."""


def main() -> int:
    """Start the daemon in the background, unless one runs; return the exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m quaestor_actors.peers",
        description="Start this user's peers daemon if it is not running. A service starts it when it joins a group.",
    )
    parser.add_argument(
        "--idle",
        type=float,
        default=IDLE_S,
        metavar="SECONDS",
        help="exit this many seconds after the last member leaves (default: %(default)g; `inf`: never)",
    )
    parser.add_argument(
        "--etcd",
        action="store_true",
        help="start the etcd for this machine's groups now (default: when the first member needs it)",
    )
    options = parser.parse_args()
    if os.environ.keys() & SERVICE_VARIABLES:
        # /proc shows the environment of a process as it was at its start, so only another start helps.
        environment = {name: value for name, value in os.environ.items() if name not in SERVICE_VARIABLES}
        os.execve(sys.executable, [sys.executable, "-P", "-m", "quaestor_actors.peers", *sys.argv[1:]], environment)  # noqa: S606 - it needs no shell
    os.umask(0o077)
    if find_spec("pyetcd") is None:
        return _fail("it needs the package etcd-sdk-python: pip install 'quaestor-actors[etcd]'")
    try:
        require_system_calls(optional=_NOT_NEEDED)
        folder = lock_folder(Path(folder_of(os.environ)))
    except OperationError as error:
        return _fail(str(error))
    except OSError as error:
        return _fail_on_disk(error)
    return 0 if folder is None else _start(folder, idle_s=options.idle, has_etcd=options.etcd)


def _start(folder: DaemonFolder, *, idle_s: float, has_etcd: bool) -> int:
    """Run the daemon in a child of this process: the service that has started this one must have no unknown child."""
    ready, is_ready = os.pipe()
    if os.fork():
        os.close(is_ready)
        # If the child has failed, it has said why.
        return 0 if os.read(ready, 1) else 1
    os.close(ready)
    try:
        door = folder.listen()
        _prepare_process()
    except OSError as error:
        return _fail_on_disk(error)
    os.write(is_ready, b"1")
    os.close(is_ready)
    etcd = start_etcd() if has_etcd else None
    _import_asyncio()
    # Imported here, so that etcd and the service wait less. The door is open, and keeps the service's message.
    from quaestor_actors.peers.daemon import Daemon  # noqa: PLC0415

    running_code.keep()

    def run(door: socket.socket, etcd: int | None) -> int:
        return Daemon(folder, door, etcd=etcd, idle_s=idle_s).run()

    return keep_running(run, folder, door, etcd)


def _import_asyncio() -> None:
    """Import asyncio without ssl, which takes 4 MB. asyncio needs it only for TLS, which the daemon leaves to gRPC."""
    # An import fails now, as where Python has no ssl.
    sys.modules["ssl"] = None  # type: ignore[assignment]
    import asyncio  # noqa: F401, PLC0415

    del sys.modules["ssl"]


def _fail(reason: str) -> int:
    sys.stderr.write(f"quaestor: the peers daemon cannot start: {reason}\n")
    return 1


def _fail_on_disk(error: OSError) -> int:
    folder = folder_of(os.environ)
    reason = fault_of(Path(folder)) or f"{folder}: {error.strerror}"
    return _fail(f"{reason}; {FOLDER_VARIABLE} names another directory")


def _prepare_process() -> None:
    """Make the process independent of the service that has started it."""
    os.setsid()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    handler = RotatingFileHandler(LOG_NAME, maxBytes=LOG_BYTES, backupCount=1, encoding="utf-8")
    with Path(os.devnull).open("rb") as nothing, Path(LOG_NAME).open("ab") as log:
        os.dup2(nothing.fileno(), 0)
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s", level=logging.INFO, handlers=[handler])


if __name__ == "__main__":
    sys.exit(main())
