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

from quaestor_actors.adapters.machine.disk_errors import find_write_error
from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.cluster.control_socket import (
    PEERS_DIRECTORY_VARIABLE,
    SUPERVISOR_ENV_VARIABLES,
    find_peers_directory,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.daemon_directory import DaemonDirectory, lock_daemon_directory
from quaestor_actors.peers.keeper import run_daemon_with_restarts, start_etcd
from quaestor_actors.util import running_code

DAEMON_LOG_FILE_NAME = "daemon.log"
MAX_LOG_BYTES = 1_000_000
DEFAULT_IDLE_TIMEOUT_S = 30.0
_SYSTEM_CALLS_UNUSED_BY_DAEMON = frozenset({"waitid with P_PIDFD", "memfd_create", "timerfd_create", "timerfd_settime"})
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
        default=DEFAULT_IDLE_TIMEOUT_S,
        metavar="SECONDS",
        help="exit this many seconds after the last member leaves (default: %(default)g; `inf`: never)",
    )
    parser.add_argument(
        "--etcd",
        action="store_true",
        help="start the etcd for this machine's groups now (default: when the first member needs it)",
    )
    options = parser.parse_args()
    if os.environ.keys() & SUPERVISOR_ENV_VARIABLES:
        # /proc shows the environment of a process as it was at its start, so only another start helps.
        environment = {name: value for name, value in os.environ.items() if name not in SUPERVISOR_ENV_VARIABLES}
        os.execve(sys.executable, [sys.executable, "-P", "-m", "quaestor_actors.peers", *sys.argv[1:]], environment)  # noqa: S606 - it needs no shell
    os.umask(0o077)
    if find_spec("pyetcd") is None:
        from quaestor_actors.util.installation import advise_missing_extra  # noqa: PLC0415 - only for this error

        advice = advise_missing_extra("etcd", "etcd-sdk-python")
        return _report_start_failure(f"it needs the package etcd-sdk-python; {advice}")
    try:
        require_system_calls(optional=_SYSTEM_CALLS_UNUSED_BY_DAEMON)
        directory = lock_daemon_directory(Path(find_peers_directory(os.environ)))
    except OperationError as error:
        return _report_start_failure(str(error))
    except OSError as error:
        return _report_disk_failure(error)
    return 0 if directory is None else _fork_daemon(directory, idle_s=options.idle, has_etcd=options.etcd)


def _fork_daemon(directory: DaemonDirectory, *, idle_s: float, has_etcd: bool) -> int:
    """Fork the peers daemon. Both the parent and the daemon return from here with their exit code.

    The parent returns as soon as the daemon listens. The fork keeps the daemon from being a child of the service that
    has started this process, which must not have a child that it does not know.
    """
    ready, is_ready = os.pipe()
    if os.fork():
        os.close(is_ready)
        # If the child has failed, it has said why.
        return 0 if os.read(ready, 1) else 1
    os.close(ready)
    try:
        control_socket = directory.listen()
        _detach_process()
    except OSError as error:
        return _report_disk_failure(error)
    os.write(is_ready, b"1")
    os.close(is_ready)
    etcd = start_etcd() if has_etcd else None
    _import_asyncio_without_ssl()
    # Imported here, so that etcd and the service wait less. The control socket listens already, and buffers the
    # service's message.
    from quaestor_actors.peers.daemon import PeersDaemon  # noqa: PLC0415

    running_code.keep_package_copy()

    def run_daemon(control_socket: socket.socket, etcd: int | None) -> int:
        return PeersDaemon(directory, control_socket, etcd=etcd, idle_s=idle_s).run()

    return run_daemon_with_restarts(run_daemon, directory, control_socket, etcd)


def _import_asyncio_without_ssl() -> None:
    """Import asyncio without ssl, which takes 4 MB. asyncio needs it only for TLS, which the daemon leaves to gRPC."""
    # An import fails now, as where Python has no ssl.
    sys.modules["ssl"] = None  # type: ignore[assignment]
    import asyncio  # noqa: F401, PLC0415

    del sys.modules["ssl"]


def _report_start_failure(reason: str) -> int:
    sys.stderr.write(f"quaestor: the peers daemon cannot start: {reason}\n")
    return 1


def _report_disk_failure(error: OSError) -> int:
    directory = find_peers_directory(os.environ)
    reason = find_write_error(Path(directory)) or f"{directory}: {error.strerror}"
    return _report_start_failure(f"{reason}; {PEERS_DIRECTORY_VARIABLE} names another directory")


def _detach_process() -> None:
    """Make the process independent of the service that has started it."""
    os.setsid()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    handler = RotatingFileHandler(DAEMON_LOG_FILE_NAME, maxBytes=MAX_LOG_BYTES, backupCount=1, encoding="utf-8")
    with Path(os.devnull).open("rb") as nothing, Path(DAEMON_LOG_FILE_NAME).open("ab") as log:
        os.dup2(nothing.fileno(), 0)
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s", level=logging.INFO, handlers=[handler])


if __name__ == "__main__":
    sys.exit(main())
