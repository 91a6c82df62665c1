"""The members' sockets for sd_notify(3), and the standby: a small process that keeps them open between supervisors.

Each process has one socket. By default it has a path, as under systemd, because some programs take no abstract address.
That is outside the runtime directory, which other users cannot enter, and which may be removed. A member may change to
any user, so every user can send to the socket, and the sender of each message is checked.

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

import errno
import hashlib
import os
import re
import selectors
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from quaestor_actors.adapters.machine import proc_stat, watched_process
from quaestor_actors.adapters.members.membership import is_kin, is_shared_service
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.peer_credentials import CREDENTIALS, is_peer_this_user

_PROGRAM = "quaestor_actors.adapters.members.notify_standby"
MAX_MESSAGE_BYTES = 4096
"""The size of the longest message that systemd takes."""
MAX_REQUEST_BYTES = 256
READY_PACKET = b"ready"
MAIN_PACKET_PREFIX = b"main "
_KEPT_NAMES = frozenset(
    {"READY", "RELOADING", "STOPPING", "STATUS", "WATCHDOG", "WATCHDOG_USEC", "EXTEND_TIMEOUT_USEC", "MAINPID"}
)


# The socket


def build_socket_name(tag: str) -> str:
    """Return the name of the socket that belongs to a tag. It is also its abstract address, without the leading NUL."""
    return f"quaestor/notify/{hashlib.sha256(os.fsencode(tag)).hexdigest()[:32]}"


def open_socket(name: str, *, is_abstract: bool) -> socket.socket:
    """Bind the socket of a new process, or raise `OSError`. Without a directory for it, it is always abstract."""
    path = _build_path(name)
    if is_abstract:
        # `reopen_socket` would prefer a file that an earlier process of this name has left.
        _remove_if_unused(str(path))
        return _bind(f"\0{name}")
    try:
        path.parent.mkdir(mode=0o711, exist_ok=True)
        if _is_own_directory(path.parent):
            path.parent.chmod(0o711)
            return _bind(str(path))
    except OSError as error:
        if error.errno in {errno.EADDRINUSE, errno.EMFILE}:
            raise
    return _bind(f"\0{name}")


def reopen_socket(name: str) -> socket.socket:
    """Bind the socket of a running process again. Raise `OSError` if another process has it."""
    path = _build_path(name)
    return _bind(str(path) if path.is_socket() and _is_own_directory(path.parent) else f"\0{name}")


def get_address(bound: socket.socket) -> str:
    """Return the value of NOTIFY_SOCKET."""
    return os.fsdecode(bound.getsockname()).replace("\0", "@")


def discard_socket(bound: socket.socket) -> None:
    """Close the socket of a process that has ended. The last one to do so removes its file."""
    address = get_address(bound)
    bound.close()
    _remove_if_unused(address)


def _build_path(name: str) -> Path:
    # Not below TMPDIR: the path must be short, and the same for each supervisor.
    directory = f"/tmp/quaestor-{os.geteuid()}-notify" if os.geteuid() else "/run/quaestor-notify"  # noqa: S108 - its owner is checked
    return Path(directory, name.rpartition("/")[2])


def _is_own_directory(path: Path) -> bool:
    return path.lstat().st_uid == os.geteuid() and not path.is_symlink()


def _bind(address: str) -> socket.socket:
    _remove_if_unused(address)
    bound = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        bound.bind(address)
        if address.startswith("/"):
            Path(address).chmod(0o666)
    except OSError:
        bound.close()
        raise
    return bound


def _remove_if_unused(address: str) -> None:
    with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        if address.startswith("/") and probe.connect_ex(address) == errno.ECONNREFUSED:
            Path(address).unlink()


def read_message(bound: socket.socket, main_pid: int, *, is_main_only: bool, should_remove: bool) -> str | None:
    """Return the oldest message, "" if it is not the member's, or None if there is none.

    There is room for the credentials alone, so the kernel closes any descriptors that come with a message. That is the
    answer for which `systemd-notify` waits.
    """
    flags = socket.MSG_DONTWAIT | (0 if should_remove else socket.MSG_PEEK)
    try:
        data, controls, _, _ = bound.recvmsg(MAX_MESSAGE_BYTES, socket.CMSG_LEN(CREDENTIALS.size), flags)
    except BlockingIOError:
        return None
    senders = (CREDENTIALS.unpack(content) for _, kind, content in controls if kind == socket.SCM_CREDENTIALS)
    may_speak = _is_main_or_standby if is_main_only else _may_speak_for_member
    is_trusted = any(may_speak(pid, uid, main_pid) for pid, uid, _ in senders)
    # C code that sends `sizeof(text)` bytes ends with a NUL.
    return data.removesuffix(b"\0").decode(errors="replace") if is_trusted else ""


def _is_main_or_standby(pid: int, uid: int, main_pid: int) -> bool:
    return pid == main_pid or (uid == os.geteuid() and is_shared_service(pid))


def _may_speak_for_member(pid: int, uid: int, main_pid: int) -> bool:
    """Return whether a sender is root, the cluster's user, the member's user, or one of the member's processes.

    A sender with another user must still run when its message is read, because nothing is known of it afterwards.
    """
    if uid in {0, os.geteuid()}:
        return True
    try:
        uids = re.search(rb"^Uid:(.*)", proc_stat.read_whole_file(f"/proc/{main_pid}/status"), re.MULTILINE)
        return (uids is not None and b"%d" % uid in uids[1].split()) or is_kin(pid, main_pid)
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return False


# The supervisor's side


def connect(
    directory: str, process: ProcessId, name: str, bound: socket.socket | None, on_started: Callable[[int], None]
) -> socket.socket:
    """Tell the standby that this process reads a member's socket for as long as the returned connection lasts.

    Each `directory` of state files has one standby. If none runs, it is started as a child, and `on_started` gets its
    pid. Without `bound`, this asks for the socket, and `receive_socket` takes the answer.

    Raises:
        OSError: the standby cannot be started or reached.
    """
    address = f"\0{build_socket_name(directory)}"
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    try:
        if connection.connect_ex(address) == errno.ECONNREFUSED:
            on_started(_start_standby(address, connection))
        _require_own_user(connection)
        request = f"{process.pid} {process.start_ticks} {name}".encode()
        socket.send_fds(connection, [request], [] if bound is None else [bound.fileno()])
    except OSError:
        connection.close()
        raise
    return connection


def _require_own_user(connection: socket.socket) -> None:
    connection.getpeername()
    if not is_peer_this_user(connection):
        raise PermissionError(errno.EPERM, "another user has its socket")


def _start_standby(address: str, first_connection: socket.socket) -> int:
    """Start the standby with a socket that listens already, so that nobody waits for its start."""
    # A supervisor has loaded these already, and the standby stays small without them.
    import subprocess  # noqa: PLC0415

    from quaestor_actors.adapters.members.launching import drop_uninherited  # noqa: PLC0415
    from quaestor_actors.util import running_code  # noqa: PLC0415

    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
        listener.bind(address)
        listener.listen(socket.SOMAXCONN)
        first_connection.connect(address)
        child = subprocess.Popen(
            [*running_code.build_module_command(_PROGRAM), str(listener.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            env=drop_uninherited(os.environ),
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
    # The caller reaps it through its pidfd, not through `child`.
    child.returncode = 0
    return child.pid


def update(connection: socket.socket, *, is_ready: bool, only_speaker: int | None) -> None:
    """Tell the standby what it must know of a process. If the standby has ended, the connection reports that next."""
    with suppress(BrokenPipeError, ConnectionResetError):
        if is_ready:
            connection.send(READY_PACKET)
        if only_speaker is not None:
            connection.send(b"%s%d" % (MAIN_PACKET_PREFIX, only_speaker))


def receive_socket(connection: socket.socket) -> tuple[socket.socket | None, bool]:
    """Return the socket that the standby has sent, or None if it has hung up, and whether the process was ready."""
    try:
        answer, descriptors, _, _ = socket.recv_fds(connection, MAX_REQUEST_BYTES, 1)
    except ConnectionResetError:
        return None, False
    if not descriptors:
        return None, False
    received = socket.socket(fileno=descriptors[0])
    received.set_inheritable(False)
    return received, answer == READY_PACKET


# The standby's side


class _HeldSocket:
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
            if (name := line.partition("=")[0]) in _KEPT_NAMES and self.missed_lines.get(name) != "WATCHDOG=trigger":
                self.missed_lines.pop(name, None)
                self.missed_lines[name] = line
        return message is not None

    def put_missed_lines_back(self) -> None:
        """Send the missed lines to the socket again, where they stay until a supervisor has handled them."""
        while self.missed_lines and self.read():
            pass
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sender:
            for name, line in list(self.missed_lines.items()):
                # Somebody may have removed the socket's file.
                with suppress(OSError):
                    sender.sendto(line.encode(), self.bound.getsockname())
                    del self.missed_lines[name]


class _Standby:
    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self._selector = selectors.DefaultSelector()
        self._sockets: dict[str, _HeldSocket] = {}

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
        held = self._find_or_hold(request.decode(), offered) if request else None
        if held is None:
            connection.close()
            return
        self._unwatch_reader(held)
        held.supervisor = connection
        self._watch(connection, partial(self._read_from_supervisor, held, connection))
        held.put_missed_lines_back()
        if offered is None:
            # If that supervisor has died, too, its connection reports it next.
            with suppress(BrokenPipeError, ConnectionResetError):
                socket.send_fds(connection, [READY_PACKET if held.is_ready else b"starting"], [held.bound.fileno()])

    def _find_or_hold(self, request: str, offered: socket.socket | None) -> _HeldSocket | None:
        pid, ticks, name = request.split(" ", 2)
        if offered is None:
            return self._sockets.get(name)
        process = ProcessId(pid=int(pid), start_ticks=int(ticks))
        if name in self._sockets or (watched := watched_process.open_pidfd(process)) is None:
            discard_socket(offered)
            return self._sockets.get(name)
        held = self._sockets[name] = _HeldSocket(offered, watched)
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
        with suppress(ConnectionResetError):
            if packet := connection.recv(MAX_REQUEST_BYTES):
                held.is_ready |= packet == READY_PACKET
                if packet.startswith(MAIN_PACKET_PREFIX):
                    held.only_speaker = int(packet.removeprefix(MAIN_PACKET_PREFIX))
                return
        self._unwatch_reader(held)
        self._watch(held.bound, held.read)

    def _release(self, name: str) -> None:
        held = self._sockets.pop(name)
        self._unwatch_reader(held)
        self._selector.unregister(held.watched.pidfd)
        watched_process.close_pidfd(held.watched)
        discard_socket(held.bound)


if __name__ == "__main__":
    _Standby(socket.socket(fileno=int(sys.argv[1]))).run()
