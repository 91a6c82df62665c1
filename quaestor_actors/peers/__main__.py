"""`python -m quaestor_actors.peers`: start the peers daemon of this user, unless it runs, and wait until it answers.

The daemon gets a parent process, which restarts it when it is killed. The parent has already imported all modules, so
it forks the next daemon within milliseconds. During the restart, it keeps the control socket open and the daemon's etcd
running. So the leaders of groups keep leading, even on a busy machine.
"""

from __future__ import annotations

import argparse
import logging
import os
import resource
import signal
import socket
import sys
import time
from collections.abc import Callable
from importlib.util import find_spec
from logging.handlers import RotatingFileHandler
from pathlib import Path

from quaestor_actors.adapters.etcd.program import select_program
from quaestor_actors.adapters.machine.disk_errors import find_write_error
from quaestor_actors.adapters.machine.kernel import require_system_calls
from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.cluster.control_socket import (
    PEERS_DIRECTORY_VARIABLE,
    SUPERVISOR_ENV_VARIABLES,
    find_peers_directory,
)
from quaestor_actors.core.etcd.choice import NoSuitableEtcdError
from quaestor_actors.errors import OperationError
from quaestor_actors.peers.daemon_directory import DaemonDirectory, has_control_socket, lock_directory
from quaestor_actors.peers.etcd_process import STANDALONE_ETCD_NAME, fork_etcd
from quaestor_actors.util import running_code
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.garbage_collector import freeze_existing_objects

LOG_FILE_NAME = "daemon.log"
MAX_LOG_BYTES = 1_000_000
DEFAULT_IDLE_S = 30.0
FIRST_RESTART_DELAY_S = 0.02
"""It doubles, up to the maximum, after each run that is shorter than `MIN_STABLE_UPTIME_S`."""
MAX_RESTART_DELAY_S = 2.0
MIN_STABLE_UPTIME_S = 2.0
_UNUSED_SYSTEM_CALLS = frozenset({"waitid with P_PIDFD", "memfd_create", "timerfd_create", "timerfd_settime"})
"""System calls that only a cluster needs."""


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m quaestor_actors.peers",
        description="Start this user's peers daemon if it is not running. A service starts it when it joins a group.",
    )
    parser.add_argument(
        "--idle",
        type=float,
        default=DEFAULT_IDLE_S,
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
        return _fail(f"it needs the package etcd-sdk-python; {advice}")
    try:
        require_system_calls(optional=_UNUSED_SYSTEM_CALLS)
        directory = lock_directory(Path(find_peers_directory(os.environ)))
    except OperationError as error:
        return _fail(str(error))
    except OSError as error:
        return _fail_on_disk(error)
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
        _detach()
    except OSError as error:
        return _fail_on_disk(error)
    os.write(is_ready, b"1")
    os.close(is_ready)
    etcd = _start_etcd() if has_etcd else None
    _import_asyncio_without_ssl()
    # Imported here, so that etcd and the service wait less. The control socket listens already, and buffers the
    # service's message.
    from quaestor_actors.peers.daemon import PeersDaemon  # noqa: PLC0415

    running_code.keep_package_copy()

    def run_daemon(control_socket: socket.socket, etcd: int | None) -> int:
        return PeersDaemon(directory, control_socket, etcd=etcd, idle_s=idle_s).run()

    return _keep_running(run_daemon, directory, control_socket, etcd)


def _keep_running(
    run: Callable[[socket.socket, int | None], int],
    directory: DaemonDirectory,
    control_socket: socket.socket,
    etcd: int | None,
) -> int:
    """Run the daemon in a child, again and again until it exits with 0. `etcd` is the pid of one that runs already."""
    # The etcds that hosts keep together outlive the daemon.
    adopt_orphans()
    log = logging.getLogger("keeper")
    # The daemon shares this memory as long as neither process changes it.
    freeze_existing_objects()
    delay_s = FIRST_RESTART_DELAY_S
    while True:
        began_at = time.monotonic()
        daemon = os.fork()
        if daemon == 0:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            return run(control_socket, etcd)
        signal.signal(signal.SIGTERM, lambda *_, pid=daemon: os.kill(pid, signal.SIGTERM))
        while (ended := os.wait())[0] != daemon:
            if ended[0] == etcd:
                # The daemon has noticed the end of its etcd, too, and has started the next one.
                etcd = None
        if (code := os.waitstatus_to_exitcode(ended[1])) == 0:
            return 0
        log.error("the peers daemon has exited with code %d, and starts again", code)
        delay_s = (
            FIRST_RESTART_DELAY_S
            if time.monotonic() > began_at + MIN_STABLE_UPTIME_S
            else grow_delay(delay_s, max_s=MAX_RESTART_DELAY_S)
        )
        time.sleep(delay_s)
        if etcd is None and Path(STANDALONE_ETCD_NAME).exists():
            etcd = _start_etcd()
        if not has_control_socket():
            control_socket.close()
            control_socket = directory.listen()


def _start_etcd() -> int | None:
    """Return its pid, or None if it cannot start. The daemon then tries again, and tells its members the reason."""
    try:
        program = select_program(Path(STANDALONE_ETCD_NAME), search_path=os.environ.get("PATH", os.defpath))
    except NoSuitableEtcdError, OSError:
        return None
    return fork_etcd(program.path)


def _import_asyncio_without_ssl() -> None:
    """Import asyncio without ssl, which takes 4 MB. asyncio needs it only for TLS, which the daemon leaves to gRPC."""
    # An import fails now, as where Python has no ssl.
    sys.modules["ssl"] = None  # type: ignore[assignment]
    import asyncio  # noqa: F401, PLC0415

    del sys.modules["ssl"]


def _fail(reason: str) -> int:
    sys.stderr.write(f"quaestor: the peers daemon cannot start: {reason}\n")
    return 1


def _fail_on_disk(error: OSError) -> int:
    directory = find_peers_directory(os.environ)
    reason = find_write_error(Path(directory)) or f"{directory}: {error.strerror}"
    return _fail(f"{reason}; {PEERS_DIRECTORY_VARIABLE} names another directory")


def _detach() -> None:
    """Make the process independent of the service that has started it."""
    os.setsid()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    handler = RotatingFileHandler(LOG_FILE_NAME, maxBytes=MAX_LOG_BYTES, backupCount=1, encoding="utf-8")
    with Path(os.devnull).open("rb") as nothing, Path(LOG_FILE_NAME).open("ab") as log:
        os.dup2(nothing.fileno(), 0)
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s", level=logging.INFO, handlers=[handler])


if __name__ == "__main__":
    sys.exit(main())
