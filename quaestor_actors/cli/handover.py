"""Delegates a CLI command to a running launcher, which runs it faster because it has already imported the code.

Starting Python and importing modules takes nine tenths of the time of a command such as `status`. So this module
imports almost nothing. If anything is unusual, or no launcher answers at once, the command runs in its own process.

This is the client side, and `cli.command_server` is the launcher's side. docs/internals/design.md describes both.
"""

from __future__ import annotations

import _socket
import os
import sys
import time

from quaestor_actors.util import system_calls
from quaestor_actors.util.process_stat import TICKS_PER_S, read_stat

HANDOVER_COMMANDS = frozenset(
    {
        *("api", "drain", "events", "explain", "history", "hosts", "logs", "restart", "scale", "start", "status"),
        *("calls", "signal", "silence", "stop", "tree", "xds"),
    }
)
"""The commands that can be delegated to a launcher, because they finish soon and never prompt."""
HOSTS_SUBCOMMANDS = frozenset({"admit", "drain", "undrain", "rebalance", "remove", "rotate-cookie"})
"""The subcommands of `hosts`. They run in their own process, because they take long, and may outlive the launcher."""
COMMAND_ALIASES = frozenset({"describe", "ls", "ps", "tail"})
"""The aliases, such as `ps`, of the commands that can be delegated to a launcher."""
_ENDLESS_INITIALS = "fFwW"
"""The initials of `--follow` and `--watch`, the options that make a command run until Ctrl+C."""

HANDOVER_VARIABLE, HANDOVER_DISABLED_VALUE = "QUAESTOR_HANDOVER", "off"
"""The environment variable, and its value, that disable delegating commands to a launcher.

Each command then runs in its own process, and a launcher accepts none.
"""
SOCKET_NAME = "commands.sock"

MIN_WAIT_S = 0.1
"""For a launcher to be ready to run a command. It normally needs 5 ms."""
_WAIT_FACTOR = 2.0
"""The factor from this process's own start-up time to the time that it waits for a launcher.

A slow start shows that the machine is busy, so the wait is longer, up to `MAX_WAIT_S`.
"""
MAX_WAIT_S = 1.0
LAUNCHER_READY_MESSAGE = b"ready"
"""The launcher's reply that it is ready to run the command, followed by the pid that will run it."""
CLIENT_CONFIRM_MESSAGE = b"go"
"""The client's confirmation to the launcher that it still waits for the command to run.

Without it the command does not begin, so it is never run twice.
"""
MAX_REQUEST_BYTES = 200_000
"""The maximum size of a request to the launcher, which includes the command's environment variables.

A command whose request is larger runs in its own process.
"""


def can_run_in_launcher(arguments: list[str]) -> bool:
    """Return whether a launcher can run this command with the same result as this process."""
    if (
        not arguments
        or arguments[0] not in HANDOVER_COMMANDS | COMMAND_ALIASES
        or os.environ.get(HANDOVER_VARIABLE) == HANDOVER_DISABLED_VALUE
    ):
        return False
    if any(_may_be_endless(each) for each in arguments[1:]):
        return False
    if arguments[0] == "hosts" and not HOSTS_SUBCOMMANDS.isdisjoint(arguments):
        return False
    streams = ((sys.stdin, sys.__stdin__), (sys.stdout, sys.__stdout__), (sys.stderr, sys.__stderr__))
    if any(stream is None or stream is not usual for stream, usual in streams):
        # One is closed, or a Python program that calls this function has replaced it.
        return False
    is_debugged = sys.gettrace() is not None or sys.getprofile() is not None
    return sys.getfilesystemencoding() == "utf-8" and not is_debugged


def _may_be_endless(argument: str) -> bool:
    """Return whether an argument may be --follow or --watch, alone or among other short options (`-fn5`)."""
    if argument.startswith("--"):
        return argument[2:3] in _ENDLESS_INITIALS
    return argument.startswith("-") and any(char in argument for char in _ENDLESS_INITIALS)


def hand_over(arguments: list[str]) -> int | None:
    """Have a launcher run a command with the terminal, directory and environment of this process.

    Returns:
        The exit code of the command, or None if no launcher has begun it, and none will.
    """
    connection = _connect_to_launcher()
    if connection is None:
        return None
    try:
        _send_request(connection, arguments)
        # The launcher prepares the command meanwhile.
        import signal

        answer, _, pid = connection.recv(64).partition(b" ")
        _forward_signals(system_calls.pidfd_open(int(pid if answer == LAUNCHER_READY_MESSAGE else b"")))
    except OSError, ValueError:
        connection.close()
        return None
    connection.settimeout(None)
    try:
        _confirm(connection)
        exit_code = int(connection.recv(64))
    except OSError, ValueError:
        os.write(2, b"quaestor: the process that ran this command was killed, and its outcome is not known\n")
        return 1
    if exit_code < 0:
        # A signal has ended the command, and ends this process, too.
        if exit_code != -signal.SIGKILL:
            signal.signal(-exit_code, signal.SIG_DFL)
        os.kill(os.getpid(), -exit_code)
    return exit_code


def _forward_signals(command_pidfd: int) -> None:
    """Forward Ctrl+C and Ctrl+Z to the process that runs the command.

    If any other signal ends this process, the command ends too. Outside the main thread, this raises `ValueError`.
    """
    import signal

    def forward_signal(number: int, _frame: object) -> None:
        try:
            system_calls.pidfd_send_signal(command_pidfd, number)
        except ProcessLookupError:
            # It has ended, and its exit code is on the way.
            return

    def suspend(number: int, _frame: object) -> None:
        """Suspend both the command's process and this one, until the user resumes this one."""
        forward_signal(signal.SIGSTOP, None)
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
        signal.signal(number, suspend)
        forward_signal(signal.SIGCONT, None)

    for number, handler in ((signal.SIGINT, forward_signal), (signal.SIGTSTP, suspend)):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, handler)


def _connect_to_launcher() -> _socket.socket | None:
    """Return a connection to a launcher of this user, or None if none answers at once."""
    for place in _list_bases():
        try:
            clusters = sorted(os.listdir(place))  # noqa: PTH208 - pathlib takes milliseconds
        except OSError:
            continue
        for cluster in clusters:
            try:
                # The path itself may be too long for an address.
                directory = os.open(f"{place}/{cluster}", os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
            except OSError:
                continue
            connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET | _socket.SOCK_CLOEXEC)
            try:
                connection.settimeout(_choose_wait_s())
                connection.connect(f"/proc/self/fd/{directory}/{SOCKET_NAME}")
            except OSError:
                connection.close()
            else:
                if read_peer_uid(connection) == os.geteuid():
                    return connection
                connection.close()
            finally:
                os.close(directory)
    return None


def _choose_wait_s() -> float:
    stat = read_stat("self")
    started_within_s = time.clock_gettime(time.CLOCK_BOOTTIME) - stat.start_ticks / TICKS_PER_S if stat else 0.0
    return min(max(MIN_WAIT_S, _WAIT_FACTOR * started_within_s), MAX_WAIT_S)


def _list_bases() -> tuple[str, ...]:
    """Return the directories that may hold the runtime directories, and so the sockets, of this user's launchers.

    Any of these launchers can run the command, even one of another cluster: the command finds its cluster by itself.
    """
    if chosen := os.environ.get("QUAESTOR_RUNTIME_DIR"):
        return (chosen,)
    user = os.geteuid()
    if user == 0:
        return ("/run/quaestor",)
    login = os.environ.get("XDG_RUNTIME_DIR") or f"/run/user/{user}"
    return (f"{login}/quaestor", f"{os.environ.get('TMPDIR') or '/tmp'}/quaestor-{user}")  # noqa: S108 - see `read_peer_uid`


def read_peer_uid(connection: _socket.socket) -> int:
    credentials = connection.getsockopt(_socket.SOL_SOCKET, _socket.SO_PEERCRED, 12)
    return int.from_bytes(credentials[4:8], sys.byteorder)


def _send_request(connection: _socket.socket, arguments: list[str]) -> None:
    umask = os.umask(0o077)
    os.umask(umask)
    environment = [name + b"=" + value for name, value in os.environb.items()]
    words = [os.fsencode(each) for each in (sys.argv[0], *arguments)]
    head = (*(each.encode() for each in compute_runtime_fingerprint()), str(umask).encode(), str(len(words)).encode())
    request = b"\0".join((*head, *words, *environment))
    if len(request) > MAX_REQUEST_BYTES:
        raise ValueError("the environment is too large")
    connection.send(request)


def _confirm(connection: _socket.socket) -> None:
    """Tell the launcher to start the command, and pass it this process's standard streams and current directory.

    The descriptors are sent only now that the launcher has answered. Unread in the socket of a suspended launcher, they
    would keep an output pipe open, and the pipe's reader would wait for ever.
    """
    directory = os.open(".", os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    descriptors = b"".join(each.to_bytes(4, sys.byteorder) for each in (0, 1, 2, directory))
    connection.sendmsg([CLIENT_CONFIRM_MESSAGE], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, descriptors)])
    os.close(directory)


def compute_runtime_fingerprint() -> tuple[str, str, str]:
    """Return a fingerprint of this process's code, Python options, user and namespaces.

    It must be the same in the client and in the launcher.
    """
    flags = sys.flags
    options = sys._xoptions  # noqa: SLF001 - documented, like -X itself
    run = (flags.optimize, flags.dev_mode, flags.inspect, flags.verbose, sys.warnoptions, options)
    user = (os.getresuid(), () if os.geteuid() == 0 else (os.getresgid(), sorted(os.getgroups())))
    # A process in a container, or a service with a /tmp of its own, has other directories under the same names.
    places = ("/", "/proc", "/tmp", "/run", "/proc/self/ns/net", "/proc/self/ns/user")  # noqa: S108 - only examined
    seen = [_identify(path) for path in places]
    return f"{__file__} {sys.prefix} {sys.version}", f"{run} {user}", f"{seen}"


def _identify(path: str) -> tuple[int, int] | None:
    try:
        found = os.stat(path)  # noqa: PTH116 - pathlib takes milliseconds
    except OSError:
        return None
    return found.st_dev, found.st_ino
