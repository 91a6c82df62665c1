"""The parent process of the peers daemon, which restarts the daemon when it is killed.

The parent has already imported all modules, so it forks the next daemon within milliseconds. During the restart, it
keeps the control socket open and the daemon's etcd running. So the leaders of groups keep leading, even on a busy
machine.
"""

from __future__ import annotations

import logging
import os
import signal
import socket
import time
from collections.abc import Callable
from pathlib import Path

from quaestor_actors.adapters.etcd.program import select_and_record_etcd_program
from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.core.etcd.choice import NoSuitableEtcdError
from quaestor_actors.peers.daemon_directory import DaemonDirectory, has_control_socket
from quaestor_actors.peers.etcd_process import STANDALONE_ETCD_NAME, fork_etcd
from quaestor_actors.util.backoff import grow_delay
from quaestor_actors.util.garbage_collector import freeze_existing_objects

FIRST_RESTART_DELAY_S = 0.02
"""The initial delay in seconds before the peers daemon is restarted.

It doubles, up to the maximum, after runs shorter than `MIN_STABLE_UPTIME_S`.
"""
MAX_RESTART_DELAY_S = 2.0
MIN_STABLE_UPTIME_S = 2.0


def start_etcd() -> int | None:
    """Start etcd and return its pid, or None if it cannot start.

    After a failure the daemon tries again, and tells its members the reason.
    """
    try:
        program = select_and_record_etcd_program(
            Path(STANDALONE_ETCD_NAME), search_path=os.environ.get("PATH", os.defpath)
        )
    except (NoSuitableEtcdError, OSError):
        return None
    return fork_etcd(program.path)


def run_daemon_with_restarts(
    run: Callable[[socket.socket, int | None], int],
    directory: DaemonDirectory,
    control_socket: socket.socket,
    etcd: int | None,
) -> int:
    """Run the peers daemon, restart it after each failure, and return the final exit code.

    Args:
        run: runs the daemon with its control socket and the pid of its etcd, and returns the exit code. 0: it is not
            needed.
        directory: the working directory.
        control_socket: the socket, listening.
        etcd: the pid of an etcd that runs already, or None.
    """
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
            etcd = start_etcd()
        if not has_control_socket():
            control_socket.close()
            control_socket = directory.listen()
