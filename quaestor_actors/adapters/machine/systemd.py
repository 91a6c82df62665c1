"""Notifications for systemd about the launcher: sd_notify(3), one datagram for each message.

Without NOTIFY_SOCKET every call does nothing.
"""

from __future__ import annotations

import errno
import logging
import os
import socket
import time
from collections.abc import Callable, Mapping
from pathlib import Path

NOTIFY_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")
"""The variables that systemd sets for the launcher. Members that inherited them could send in its name."""

MAX_STATUS_BYTES = 1024
"""systemd drops a whole message if it has more than 4096 bytes."""
MAX_SOCKET_PATH_BYTES = 107
"""The size of sun_path in unix(7), without its final zero."""
SEND_TIMEOUT_S = 1.0
"""systemd reads at once, but if it does not, the launcher must not hang."""

UNREACHABLE_ERRNOS = frozenset(
    {
        # The socket is missing, or no process listens on it.
        *(errno.ENOENT, errno.ENOTDIR, errno.ECONNREFUSED, errno.ECONNRESET, errno.EPIPE, errno.EPROTOTYPE),
        # This user has no access.
        *(errno.EACCES, errno.EPERM),
        # Descriptors or memory have run out; the next message may pass.
        *(errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM),
    }
)
"""With these, only the message is lost. Any other error is a bug of this module."""

_log = logging.getLogger(__name__)


def read_process_environment(pid: int) -> dict[str, str]:
    """Return the variables with which a process was started. Raise an OSError if it has ended, or is another user's."""
    variables = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    return dict(each.decode(errors="replace").partition("=")[::2] for each in variables)


def is_started_by_systemd(pid: int, environ: Mapping[str, str]) -> bool:
    """Return whether systemd has started a process directly.

    The presence of systemd's variables alone does not prove that, because everything that a service starts inherits
    them.
    """
    # systemd 248 and newer name the process itself; see systemd.exec(5).
    main = environ.get("SYSTEMD_EXEC_PID")
    return "NOTIFY_SOCKET" in environ if main is None else main == str(pid)


class SystemdNotifier:
    """Notifies the service manager of the launcher's state.

    Every method returns whether the message was sent. A missing socket is logged once, and never raises: the cluster
    is more important than its service manager. The notifier keeps no descriptor, so forked actors inherit none.
    """

    def __init__(
        self, environ: Mapping[str, str], *, pid: int | None = None, monotonic_ns: Callable[[], int] = time.monotonic_ns
    ) -> None:
        self._monotonic_ns = monotonic_ns
        self._has_failed = False
        self._socket_address = _parse_socket_address(environ.get("NOTIFY_SOCKET", ""))
        self.watchdog_interval_s = (
            None if self._socket_address is None else _parse_watchdog_interval(environ, pid or os.getpid())
        )
        """The seconds between two calls of `ping_watchdog`, or None if systemd does not expect any.

        It is half of the time after which systemd acts, as advised in sd_watchdog_enabled(3). It is None if the
        watchdog is off, or belongs to another process.
        """

    def notify_ready(self, status_text: str) -> bool:
        """Notify systemd that the start, or a reload, is complete."""
        return self._send("READY=1", _format_status(status_text))

    def notify_status(self, text: str) -> bool:
        return self._send(_format_status(text))

    def notify_reloading(self) -> bool:
        """`notify_ready` must follow."""
        return self._send("RELOADING=1", f"MONOTONIC_USEC={self._monotonic_ns() // 1000}")

    def notify_stopping(self, status_text: str) -> bool:
        return self._send("STOPPING=1", _format_status(status_text))

    def extend_stop(self, seconds: float, status_text: str) -> bool:
        return self._send(f"EXTEND_TIMEOUT_USEC={round(seconds * 1e6)}", _format_status(status_text))

    def ping_watchdog(self) -> bool:
        """Call this only when it is certain that the cluster is alive."""
        return self._send("WATCHDOG=1")

    def _send(self, *lines: str) -> bool:
        if self._socket_address is None:
            return False
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender:
                sender.settimeout(SEND_TIMEOUT_S)
                # Connect first: only then does the kernel report when a full queue has room again.
                sender.connect(self._socket_address)
                sender.send("\n".join(lines).encode())
        except TimeoutError as error:
            return self._log_failure_once(error)
        except OSError as error:
            if error.errno not in UNREACHABLE_ERRNOS:
                raise
            return self._log_failure_once(error)
        self._has_failed = False
        return True

    def _log_failure_once(self, error: OSError) -> bool:
        if not self._has_failed:
            _log.warning("cannot notify the service manager: %s: %s", os.fsdecode(self._socket_address or b""), error)
        self._has_failed = True
        return False


def _parse_socket_address(name: str) -> bytes | None:
    """Return the socket address for a value of NOTIFY_SOCKET, or None if it is empty or unusable."""
    if not name:
        return None
    if not name.startswith(("/", "@")):
        _log.warning("NOTIFY_SOCKET=%s is ignored: only paths and abstract sockets (@NAME) are supported", name)
        return None
    address = os.fsencode(name)
    if len(address) > MAX_SOCKET_PATH_BYTES:
        _log.warning("NOTIFY_SOCKET is ignored: %d bytes do not fit into a socket's address", len(address))
        return None
    return b"\0" + address[1:] if name.startswith("@") else address


def _parse_watchdog_interval(environ: Mapping[str, str], pid: int) -> float | None:
    if environ.get("WATCHDOG_PID", str(pid)) != str(pid):
        return None
    text = environ.get("WATCHDOG_USEC", "")
    if not text:
        return None
    if not (text.isascii() and text.isdigit()) or int(text) == 0:
        _log.warning("WATCHDOG_USEC=%s is ignored: it is not a number of microseconds", text)
        return None
    return int(text) / 2_000_000


def _format_status(text: str) -> str:
    """It has one line, because a line break would begin another assignment."""
    line = " ".join(text.split())
    return "STATUS=" + line.encode(errors="replace")[:MAX_STATUS_BYTES].decode(errors="ignore")
