"""The parent of the daemon. It has imported everything, so it starts the next daemon within milliseconds after a kill.

It also keeps the door open meanwhile, and the daemon's etcd running. So leaders go on leading, even on a busy machine.
"""

from __future__ import annotations

import gc
import logging
import os
import signal
import socket
import time
from collections.abc import Callable
from pathlib import Path

from quaestor_actors.adapters.etcd.program import choose_etcd
from quaestor_actors.adapters.machine.parent_process import adopt_orphans
from quaestor_actors.core.etcd.choice import NoEtcdError
from quaestor_actors.peers.directory import DaemonFolder, has_socket
from quaestor_actors.peers.etcd_process import ALONE_NAME, fork_etcd

PAUSE_S = 0.02
"""The pause before the next start. It doubles, up to `MOST_PAUSE_S`, if the daemon has not run for `SETTLED_S`."""
MOST_PAUSE_S = 2.0
SETTLED_S = 2.0


def start_etcd() -> int | None:
    """Start etcd, and return its pid; None: it cannot start. The daemon then tries again, and tells its members why."""
    try:
        program = choose_etcd(Path(ALONE_NAME), search_path=os.environ.get("PATH", os.defpath))
    except (NoEtcdError, OSError):
        return None
    return fork_etcd(program.path)


def keep_running(
    run: Callable[[socket.socket, int | None], int], folder: DaemonFolder, door: socket.socket, etcd: int | None
) -> int:
    """Run the daemon until it is not needed any more, and return the exit code.

    Args:
        run: runs the daemon with its door and the pid of its etcd, and returns the exit code. 0: it is not needed.
        folder: the working directory.
        door: the socket, listening.
        etcd: the pid of an etcd that runs already, or None.
    """
    # The etcds that hosts keep together outlive the daemon.
    adopt_orphans()
    log = logging.getLogger("keeper")
    # The daemon shares this memory as long as neither process changes it.
    gc.freeze()
    pause_s = PAUSE_S
    while True:
        began_at = time.monotonic()
        daemon = os.fork()
        if daemon == 0:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            return run(door, etcd)
        signal.signal(signal.SIGTERM, lambda *_, pid=daemon: os.kill(pid, signal.SIGTERM))
        while (ended := os.wait())[0] != daemon:
            if ended[0] == etcd:
                # The daemon has noticed the end of its etcd, too, and has started the next one.
                etcd = None
        if (code := os.waitstatus_to_exitcode(ended[1])) == 0:
            return 0
        log.error("the peers daemon has exited with code %d, and starts again", code)
        pause_s = PAUSE_S if time.monotonic() > began_at + SETTLED_S else min(2 * pause_s, MOST_PAUSE_S)
        time.sleep(pause_s)
        if etcd is None and Path(ALONE_NAME).exists():
            etcd = start_etcd()
        if not has_socket():
            door.close()
            door = folder.listen()
