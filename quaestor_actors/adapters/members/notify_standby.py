"""The standby: a small process that keeps the members' notify sockets open while they have no supervisor.

A program sends `READY=1` only once, and may stay connected for ever. So its socket must outlive the supervisor, and
someone must read it, or the program would block. The standby belongs to no actor system, and ends with the last member.

A supervisor connects once for each process, and sends `PID START_TICKS NAME`, with the socket if it has that. If not,
it gets the standby's copy. While the connection lasts, the supervisor reads the socket. Otherwise the standby does, and
puts the newest line of each kind back for the next supervisor. The supervisor also says when the process is ready, and
the standby repeats that with its copy, in case the state file is lost. With `main PID`, it names the only process that
may speak. A standby may be older than the supervisor, and ignores packets that it does not know. The rest of this
protocol must not change.
"""

from __future__ import annotations

import contextlib
import selectors
import socket
import sys
from collections.abc import Callable
from functools import partial

from quaestor_actors.adapters.machine import watched_process
from quaestor_actors.adapters.members.notify_socket import read_message
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.peer_credentials import is_peer_this_user

MAX_REQUEST_BYTES = 256
READY_PACKET = b"ready"
MAIN_PACKET_PREFIX = b"main "
_KEPT_NAMES = frozenset(
    {"READY", "RELOADING", "STOPPING", "STATUS", "WATCHDOG", "WATCHDOG_USEC", "EXTEND_TIMEOUT_USEC", "MAINPID"}
)


class _HeldSocket:
    """The standby's copy of the socket of one process."""

    def __init__(self, bound: socket.socket, watched: watched_process.WatchedProcess) -> None:
        self.bound = bound
        self.watched = watched
        self.supervisor: socket.socket | None = None
        self.is_ready = False
        self.only_speaker: int | None = None
        self.missed_lines: dict[str, str] = {}
        """The newest line of each kind that no supervisor has read, oldest first."""

    def read(self) -> bool:
        """Keep the next message for the next supervisor, and return whether there was one."""
        pid = self.only_speaker or self.watched.process.pid
        message = read_message(self.bound, pid, is_main_only=self.only_speaker is not None, should_remove=True)
        for line in (message or "").split("\n"):
            if (name := line.partition("=")[0]) in _KEPT_NAMES:
                self.missed_lines.pop(name, None)
                self.missed_lines[name] = line
        return message is not None

    def put_missed_lines_back(self) -> None:
        """Send the missed lines to the socket again, where they stay until a supervisor has handled them."""
        while self.missed_lines and self.read():
            pass
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
            for name, line in list(self.missed_lines.items()):
                with contextlib.suppress(BlockingIOError):
                    sender.sendto(line.encode(), self.bound.getsockname())
                    del self.missed_lines[name]


class _Standby:
    """Holds the sockets, and reads those that have no supervisor."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self._selector = selectors.DefaultSelector()
        self._sockets_by_name: dict[str, _HeldSocket] = {}

    def run(self) -> None:
        """Serve until there is neither a socket nor a connection."""
        self._listener.setblocking(False)  # noqa: FBT003 - positional only
        self._watch(self._listener, self._accept)
        # A handler may close the descriptors of other events, so each event is taken by itself.
        while events := self._selector.select(None if len(self._selector.get_map()) > 1 else 0):
            events[0][0].data()

    def _watch(self, descriptor: socket.socket | int, handler: Callable[[], object]) -> None:
        self._selector.register(descriptor, selectors.EVENT_READ, handler)

    def _accept(self) -> None:
        connection, _ = self._listener.accept()
        if is_peer_this_user(connection):
            self._watch(connection, partial(self._answer, connection))
        else:
            connection.close()

    def _answer(self, connection: socket.socket) -> None:
        self._selector.unregister(connection)
        request, descriptors, _, _ = socket.recv_fds(connection, MAX_REQUEST_BYTES, 1)
        offered = socket.socket(fileno=descriptors[0]) if descriptors else None
        held = self._find_or_hold_socket(request.decode(), offered) if request else None
        if held is None:
            connection.close()
            return
        self._unwatch_reader(held)
        held.supervisor = connection
        self._watch(connection, partial(self._read_from_supervisor, held, connection))
        held.put_missed_lines_back()
        if offered is None:
            # If that supervisor has died, too, its connection reports it next.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                socket.send_fds(connection, [READY_PACKET if held.is_ready else b"starting"], [held.bound.fileno()])

    def _find_or_hold_socket(self, request: str, offered: socket.socket | None) -> _HeldSocket | None:
        pid, ticks, name = request.split(" ", 2)
        if offered is None:
            return self._sockets_by_name.get(name)
        process = ProcessId(pid=int(pid), start_ticks=int(ticks))
        if name in self._sockets_by_name or (watched := watched_process.open_pidfd(process)) is None:
            offered.close()
            return self._sockets_by_name.get(name)
        held = self._sockets_by_name[name] = _HeldSocket(offered, watched)
        self._watch(watched.pidfd, partial(self._release, name))
        self._watch(held.bound, held.read)
        return held

    def _unwatch_reader(self, held: _HeldSocket) -> None:
        """Stop watching the socket, or close the connection of the supervisor that reads it."""
        self._selector.unregister(held.supervisor or held.bound)
        if held.supervisor is not None:
            held.supervisor.close()
            held.supervisor = None

    def _read_from_supervisor(self, held: _HeldSocket, connection: socket.socket) -> None:
        with contextlib.suppress(ConnectionResetError):
            if packet := connection.recv(MAX_REQUEST_BYTES):
                held.is_ready |= packet == READY_PACKET
                if packet.startswith(MAIN_PACKET_PREFIX):
                    held.only_speaker = int(packet.removeprefix(MAIN_PACKET_PREFIX))
                return
        self._unwatch_reader(held)
        self._watch(held.bound, held.read)

    def _release(self, name: str) -> None:
        held = self._sockets_by_name.pop(name)
        self._unwatch_reader(held)
        self._selector.unregister(held.watched.pidfd)
        watched_process.close_pidfd(held.watched)
        held.bound.close()


if __name__ == "__main__":
    _Standby(socket.socket(fileno=int(sys.argv[1]))).run()
