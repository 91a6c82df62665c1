"""Starts the peers daemon for a member that finds none."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
import threading
import time

from quaestor_actors.cluster.door import SERVICE_VARIABLES
from quaestor_actors.cluster.errors import JoinError

AGAIN_S = 0.3
"""The least time between two tries."""
PATIENCE_S = 10.0
"""How long a member waits for another one that is about to start the daemon."""
LOCK_NAME = "starting"


class Starter:
    """Starts the daemon in a folder. When hundreds of members have lost it, one of them starts the next."""

    def __init__(self, folder: str, *, needs_etcd: bool) -> None:
        """Start nothing yet.

        Args:
            folder: that of the daemon.
            needs_etcd: whether the daemon is to keep an etcd for this machine.
        """
        self._folder = folder
        self._options = ["--etcd"] if needs_etcd else []
        self._process: subprocess.Popen[str] | None = None
        self._lock: int | None = None
        self._at = 0.0
        self._patient_until = time.monotonic() + PATIENCE_S

    def look(self) -> None:
        """Start the daemon if it is time, and look how the start went. Call it until a connection succeeds.

        Raises:
            JoinError: the daemon cannot start.
        """
        if self._process is not None:
            if self._process.poll() is None:
                return
            self._finish(self._process)
        if time.monotonic() >= self._at and (self._take_lock() or time.monotonic() >= self._patient_until):
            self._process = self._start()
            self._at = time.monotonic() + AGAIN_S

    def close(self) -> None:
        """Stop to look, because there is a daemon. The process that was to start it may take its time to end."""
        if self._process is not None:
            # Until then, the service has a child of ours. Waiting for it here could take longer than a term lasts.
            threading.Thread(target=self._process.communicate, name="start of the peers daemon", daemon=True).start()
        if self._lock is not None:
            os.close(self._lock)

    def _finish(self, process: subprocess.Popen[str]) -> None:
        self._process = None
        code = process.wait()
        assert process.stderr is not None  # noqa: S101 - it is a pipe
        with process.stderr:
            # If there is a daemon, it still has the other end for a moment.
            reason = process.stderr.read().strip().removeprefix("quaestor: ") if code else ""
        if code:
            raise JoinError(reason or f"the peers daemon exited with code {code}")

    def _take_lock(self) -> bool:
        """Return whether no other member is about to start the daemon."""
        if self._lock is None:
            try:
                os.makedirs(self._folder, mode=0o700, exist_ok=True)
                self._lock = os.open(f"{self._folder}/{LOCK_NAME}", os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
            except OSError:
                # The daemon will say why.
                return True
        try:
            # A forked child does not inherit such a lock.
            fcntl.lockf(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return False
        return True

    def _start(self) -> subprocess.Popen[str]:
        environment = {name: value for name, value in os.environ.items() if name not in SERVICE_VARIABLES}
        try:
            return subprocess.Popen(
                [_python(), "-P", "-m", "quaestor_actors.peers", *self._options],
                env={**environment, "QUAESTOR_PEERS_DIR": self._folder},
                cwd="/",
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                text=True,
            )
        except OSError as error:
            raise JoinError(f"cannot start the peers daemon: {error}") from error


def _python() -> str:
    """Return the interpreter. In servers that embed Python, such as uWSGI, `sys.executable` is the server."""
    if os.path.basename(sys.executable or "").startswith("python"):
        return sys.executable
    return f"{sys.exec_prefix}/bin/python3"
