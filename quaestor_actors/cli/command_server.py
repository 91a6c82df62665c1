"""Runs the commands that clients hand over to a launcher, each in its own forked process.

The other side is `cli.handover`. A client sends its arguments, environment and umask. When the process for its command
is ready, the client confirms that it still waits, and sends the descriptors of its standard streams and directory. Only
then does the command begin. When the client ends, the command is killed.
"""

from __future__ import annotations

import contextlib
import logging
import os
import select
import signal
import socket
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from typing import NoReturn, Protocol, TextIO

import setproctitle

from quaestor_actors.cli import handover
from quaestor_actors.cli.loaded_code import LoadedCodeSnapshot
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.util import system_calls
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.peer_credentials import is_peer_this_user

IDLE_TIMEOUT_S = 10.0
"""The seconds without a command after which this process exits.

It takes memory, and the launcher forks another one quickly.
"""
REQUEST_TIMEOUT_S = 1.0
"""A client sends its request as soon as it has connected."""
_DESCRIPTOR_COUNT = 4
"""A client sends standard input, output and error, and its current directory."""
_HARMLESS_VARIABLES = frozenset({b"PYTHONDONTWRITEBYTECODE", b"PYTHONHASHSEED", b"PYTHONSTARTUP", b"PYTHONUNBUFFERED"})
"""The `PYTHON*` environment variables that do not affect how a command runs."""


_launcher_streams: list[TextIO | None] = []
"""The standard stream objects that this forked process has inherited from the launcher.

They are kept from garbage collection, which would flush the launcher's buffered text into a command's output.
"""


class CommandRunner(Protocol):
    """The interface for importing and running the subcommands of `quaestor`.

    This module gets an implementation as an argument, and cannot import one: the subcommands import the launcher.
    """

    def import_command(self, name: str) -> object:
        """Import a command's modules in advance, so that later runs of it start sooner."""

    def run_command(self, arguments: Sequence[str]) -> NoReturn:
        """Run one command, and exit with its code."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    fingerprint: tuple[str, ...]
    umask: int
    argv: tuple[str, ...]
    environment: Mapping[bytes, bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class _CommandProcess:
    pid: int
    pidfd: int
    client: socket.socket


def serve_delegated_commands(
    listener: socket.socket,
    first_client: socket.socket,
    code: LoadedCodeSnapshot,
    runner: CommandRunner,
    *,
    cluster: str,
) -> None:
    """Run the CLI commands that clients delegate to the launcher, until none has come for a while.

    The launcher calls this in a process that it has just forked. `code` is what the launcher has loaded.
    """
    # This must come before the environment is changed: the title is written into the same memory.
    setproctitle.setproctitle(f"quaestor: {cluster}: commands")
    launcher_pidfd = system_calls.pidfd_open(os.getppid())
    _leave_launcher(kept_fds={listener.fileno(), first_client.fileno(), launcher_pidfd})
    _CommandServer(listener, launcher_pidfd, code, runner).run(first_client)


def _leave_launcher(kept_fds: set[int]) -> None:
    """Drop the launcher's session, descriptors, signal handlers and logging, which a command must not inherit."""
    os.setsid()
    os.chdir("/")
    _close_all_but(kept_fds)
    null = os.open(os.devnull, os.O_RDWR)
    for stream in range(3):
        os.dup2(null, stream)
    os.close(null)
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD):
        signal.signal(number, signal.SIG_DFL)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # A launcher may write its logs as JSON.
    logging.basicConfig(handlers=[logging.NullHandler()], level=logging.WARNING, force=True)
    logging.getLogger().handlers.clear()
    sys.excepthook = sys.__excepthook__


def _close_all_but(kept_fds: set[int]) -> None:
    begin = 3
    for descriptor in sorted(kept_fds):
        os.closerange(begin, descriptor)
        begin = descriptor + 1
    os.closerange(begin, os.sysconf("SC_OPEN_MAX"))


class _CommandServer:
    """Forks a process for each handed-over command, and watches these processes and their clients."""

    def __init__(
        self, listener: socket.socket, launcher_pidfd: int, code: LoadedCodeSnapshot, runner: CommandRunner
    ) -> None:
        self._listener = listener
        self._launcher_pidfd = launcher_pidfd
        self._code = code
        self._runner = runner
        self._running: list[_CommandProcess] = []
        self._poller = select.poll()
        self._poller.register(listener, select.POLLIN)
        self._poller.register(launcher_pidfd, select.POLLIN)

    def run(self, first_client: socket.socket) -> None:
        """Serve commands until the idle timeout, or until the launcher and the last command have ended."""
        self._fork_command(first_client)
        is_prepared, has_launcher = False, True
        while has_launcher or self._running:
            if not self._running and not is_prepared:
                # The first command has imported only what it needs itself.
                is_prepared = True
                self._import_commands()
            events = dict(self._poller.poll(None if self._running else 1000 * IDLE_TIMEOUT_S))
            if not events:
                return
            if self._launcher_pidfd in events:
                has_launcher = False
                self._poller.unregister(self._launcher_pidfd)
                self._poller.unregister(self._listener)
                self._listener.close()
            elif self._listener.fileno() in events:
                with contextlib.suppress(OSError):
                    self._fork_command(self._listener.accept()[0])
            for each in tuple(self._running):
                self._reap_if_finished(each, events)

    def _import_commands(self) -> None:
        for command in handover.HANDOVER_COMMANDS:
            self._runner.import_command(command)
        if self._code.is_current():
            self._code = LoadedCodeSnapshot()

    def _fork_command(self, client: socket.socket) -> None:
        if not is_peer_this_user(client):
            client.close()
            return
        pid = os.fork()
        if pid == 0:
            _serve_and_exit(client, self._code, self._runner)
        command = _CommandProcess(pid=pid, pidfd=system_calls.pidfd_open(pid), client=client)
        self._running.append(command)
        self._poller.register(command.pidfd, select.POLLIN)
        # Nothing is read here. The end of the client is reported without being asked for.
        self._poller.register(client, 0)

    def _reap_if_finished(self, command: _CommandProcess, events: Mapping[int, int]) -> None:
        if command.client.fileno() in events:
            os.kill(command.pid, signal.SIGKILL)
        elif command.pidfd not in events:
            return
        _, status = os.waitpid(command.pid, 0)
        self._poller.unregister(command.pidfd)
        self._poller.unregister(command.client)
        os.close(command.pidfd)
        with contextlib.suppress(OSError):
            command.client.send(str(os.waitstatus_to_exitcode(status)).encode())
        command.client.close()
        self._running.remove(command)


def _serve_and_exit(client: socket.socket, code: LoadedCodeSnapshot, runner: CommandRunner) -> NoReturn:
    """Run the command of a client in this process, which was forked for it."""
    exit_code = int(ExitCode.FAILED)
    try:
        _close_all_but({client.fileno()})
        client.settimeout(REQUEST_TIMEOUT_S)
        request = _parse_request(client.recv(handover.MAX_REQUEST_BYTES))
        if _has_same_runtime(request) and code.is_current():
            _take_environment(request)
            client.send(b"%s %d" % (handover.LAUNCHER_READY_MESSAGE, os.getpid()))
            client.settimeout(None)
            confirmation, descriptors, _, _ = socket.recv_fds(
                client, len(handover.CLIENT_CONFIRM_MESSAGE), _DESCRIPTOR_COUNT
            )
            if confirmation == handover.CLIENT_CONFIRM_MESSAGE:
                _take_descriptors(descriptors)
                exit_code = _run_command(runner, request.argv[1:])
    except KeyboardInterrupt:
        exit_code = ExitCode.INTERRUPTED
    finally:
        # If the client has given up, or has sent nonsense, nothing was begun.
        os._exit(exit_code)


def _parse_request(data: bytes) -> _Request:
    length = len(handover.compute_runtime_fingerprint())
    fields = data.split(b"\0")
    umask, count = (int(each) for each in fields[length : length + 2])
    words, environment = fields[length + 2 :][:count], fields[length + 2 :][count:]
    return _Request(
        fingerprint=tuple(os.fsdecode(each) for each in fields[:length]),
        umask=umask,
        argv=tuple(os.fsdecode(each) for each in words),
        environment={name: value for name, _, value in (each.partition(b"=") for each in environment)},
    )


def _has_same_runtime(request: _Request) -> bool:
    """Return whether the client runs the same Python, code and settings as this process.

    Only then does the command have the same outcome as in the client's own process.
    """
    is_same_python = _select_variables(request.environment) == _select_variables(os.environb)
    return is_same_python and request.fingerprint == handover.compute_runtime_fingerprint()


def _select_variables(environment: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Return the environment variables that change how Python runs.

    `PYTHON_...` variables are left out, because container images use them to describe Python.
    """
    return {
        name: value
        for name, value in environment.items()
        if name.startswith(b"PYTHON") and not name.startswith(b"PYTHON_") and name not in _HARMLESS_VARIABLES
    }


def _take_environment(request: _Request) -> None:
    os.umask(request.umask)
    os.environ.clear()
    for name, value in request.environment.items():
        os.environb[name] = value
    # Both were derived from the launcher's environment.
    time.tzset()
    tempfile.tempdir = None
    sys.argv = list(request.argv)
    setproctitle.setproctitle(" ".join(("quaestor", *request.argv[1:])))


def _take_descriptors(descriptors: Sequence[int]) -> None:
    *streams, directory = descriptors
    for target, descriptor in enumerate(streams):
        os.dup2(descriptor, target)
    os.fchdir(directory)
    for descriptor in descriptors:
        os.close(descriptor)
    _open_streams()


def _open_streams() -> None:
    """Open the standard streams as Python does at its start."""
    # The launcher's streams may still buffer text. Keep them alive, or they would be closed and flush it here.
    _launcher_streams.extend((sys.stdin, sys.stdout, sys.stderr, sys.__stdin__, sys.__stdout__, sys.__stderr__))
    stdin = open(0, encoding="utf-8", closefd=False)  # noqa: SIM115 - as long as the process lives
    buffering = 1 if os.isatty(1) else -1
    stdout = open(1, "w", buffering, encoding="utf-8", closefd=False)  # noqa: SIM115 - likewise
    stderr = open(2, "w", 1, encoding="utf-8", errors="backslashreplace", closefd=False)  # noqa: SIM115 - likewise
    sys.stdin, sys.stdout, sys.stderr = stdin, stdout, stderr
    vars(sys).update(__stdin__=stdin, __stdout__=stdout, __stderr__=stderr)


def _run_command(runner: CommandRunner, arguments: tuple[str, ...]) -> int:
    """Run a command, and return the exit code that Python would exit with."""
    try:
        runner.run_command(arguments)
    except SystemExit as end:
        return end.code if isinstance(end.code, int) else ExitCode.OK
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except BaseException:  # noqa: BLE001 - Python reports any other one, and exits with 1
        sys.excepthook(*sys.exc_info())
        return ExitCode.FAILED
