"""Starts the peers daemon for a member that finds none."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
import threading
import time

from quaestor_actors.cluster.control_socket import SUPERVISOR_ENV_VARIABLES
from quaestor_actors.cluster.errors import JoinError

START_INTERVAL_S = 0.3
"""The minimum time between two attempts."""
LOCK_TIMEOUT_S = 10.0
"""How long a member waits while another one starts the daemon."""
LOCK_FILE_NAME = "starting"


class PeersDaemonStarter:
    """Starts the peers daemon, with a lock so that only one of many waiting members does it."""

    def __init__(self, directory: str, *, needs_etcd: bool) -> None:
        """With `needs_etcd`, the daemon is to keep an etcd for this machine."""
        self._directory = directory
        self._arguments = ["--etcd"] if needs_etcd else []
        self._process: subprocess.Popen[str] | None = None
        self._lock_fd: int | None = None
        self._start_at = 0.0
        self._lock_deadline = time.monotonic() + LOCK_TIMEOUT_S

    def poll(self) -> None:
        """Start the daemon when an attempt is due, and check the result. Call this until connected.

        Raises:
            JoinError: the daemon cannot start.
        """
        if self._process is not None:
            if self._process.poll() is None:
                return
            self._reap(self._process)
        if time.monotonic() >= self._start_at and (self._try_lock() or time.monotonic() >= self._lock_deadline):
            self._process = self._spawn()
            self._start_at = time.monotonic() + START_INTERVAL_S

    def close(self) -> None:
        """Release the start lock, and reap the child process that has launched the daemon.

        Call this once a daemon runs. The child is reaped on a background thread, because it may be slow to exit.
        """
        if self._process is not None:
            # Until then, the service has a child of ours. Waiting for it here could take longer than a term lasts.
            threading.Thread(target=self._process.communicate, name="start of the peers daemon", daemon=True).start()
        if self._lock_fd is not None:
            os.close(self._lock_fd)

    def _reap(self, process: subprocess.Popen[str]) -> None:
        self._process = None
        code = process.wait()
        assert process.stderr is not None  # noqa: S101 - it is a pipe
        with process.stderr:
            # If there is a daemon, it still has the other end for a moment.
            reason = process.stderr.read().strip().removeprefix("quaestor: ") if code else ""
        if code:
            raise JoinError(reason or f"the peers daemon exited with code {code}")

    def _try_lock(self) -> bool:
        """Return whether no other member is about to start the daemon."""
        if self._lock_fd is None:
            try:
                os.makedirs(self._directory, mode=0o700, exist_ok=True)
                self._lock_fd = os.open(
                    f"{self._directory}/{LOCK_FILE_NAME}", os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600
                )
            except OSError:
                # The daemon will say why.
                return True
        try:
            # A forked child does not inherit such a lock.
            fcntl.lockf(self._lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return False
        return True

    def _spawn(self) -> subprocess.Popen[str]:
        environment = {name: value for name, value in os.environ.items() if name not in SUPERVISOR_ENV_VARIABLES}
        try:
            return subprocess.Popen(
                [_find_python(), "-P", "-m", "quaestor_actors.peers", *self._arguments],
                env={**environment, "QUAESTOR_PEERS_DIR": self._directory},
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
            )
        except OSError as error:
            raise JoinError(f"cannot start the peers daemon: {error}") from error


def _find_python() -> str:
    """In servers that embed Python, such as uWSGI, `sys.executable` is the server."""
    if os.path.basename(sys.executable or "").startswith("python"):
        return sys.executable
    return f"{sys.exec_prefix}/bin/python3"
