"""Runs the commands that clients hand over to a launcher: each in a process of its own, forked from this one.

The other side is `cli.handover`. A client sends its arguments, environment and umask. When the process for its command
is ready, the client confirms that it still waits, and sends the descriptors of its standard streams and folder. Only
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
from dataclasses import dataclass
from typing import NoReturn, TextIO

import setproctitle

from quaestor_actors.cli import handover, verbs
from quaestor_actors.cli.loaded_code import LoadedCode
from quaestor_actors.daemon.launcher.command_door import is_own
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.util import system_calls

IDLE_S = 10.0
"""This process ends after this time without a command. It takes memory, and the launcher forks another one quickly."""
REQUEST_S = 1.0
"""A client sends its request at once."""
_DESCRIPTORS = 4
"""Standard input, output and error, and the current folder."""
_HARMLESS = frozenset({b"PYTHONDONTWRITEBYTECODE", b"PYTHONHASHSEED", b"PYTHONSTARTUP", b"PYTHONUNBUFFERED"})
"""Variables of Python that change nothing about a command."""


_of_launcher: list[TextIO | None] = []
"""The standard streams of the launcher."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A command that a client hands over."""

    surroundings: tuple[str, ...]
    umask: int
    words: tuple[str, ...]
    environment: Mapping[bytes, bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class _Running:
    """A command that runs."""

    pid: int
    pidfd: int
    client: socket.socket


def serve(listening: socket.socket, first: socket.socket, code: LoadedCode, *, cluster: str) -> None:
    """Run the command of the first connection and those that follow, until there is none for a while.

    The launcher calls this in a process that it has just forked.

    Args:
        listening: the socket through which further commands come.
        first: the connection through which one has come.
        code: of the launcher.
        cluster: of the launcher.
    """
    # This must come before the environment is changed: the title is written into the same memory.
    setproctitle.setproctitle(f"quaestor: {cluster}: commands")
    launcher = system_calls.pidfd_open(os.getppid())
    _leave_launcher(kept={listening.fileno(), first.fileno(), launcher})
    _Server(listening, launcher, code).run(first)


def _leave_launcher(kept: set[int]) -> None:
    """Give up everything of the launcher that a command must not have."""
    os.setsid()
    os.chdir("/")
    _close_all_but(kept)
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


def _close_all_but(kept: set[int]) -> None:
    begin = 3
    for descriptor in sorted(kept):
        os.closerange(begin, descriptor)
        begin = descriptor + 1
    os.closerange(begin, os.sysconf("SC_OPEN_MAX"))


class _Server:
    """Forks the commands, and watches them and their clients."""

    def __init__(self, listening: socket.socket, launcher: int, code: LoadedCode) -> None:
        self._listening = listening
        self._launcher = launcher
        self._code = code
        self._running: list[_Running] = []
        self._poll = select.poll()
        self._poll.register(listening, select.POLLIN)
        self._poll.register(launcher, select.POLLIN)

    def run(self, first: socket.socket) -> None:
        """Return after some time without a command, or when the launcher and the last command have ended."""
        self._begin(first)
        is_prepared, has_launcher = False, True
        while has_launcher or self._running:
            if not self._running and not is_prepared:
                # The first command has imported only what it needs itself.
                is_prepared = True
                self._import_verbs()
            events = dict(self._poll.poll(None if self._running else 1000 * IDLE_S))
            if not events:
                return
            if self._launcher in events:
                has_launcher = False
                self._poll.unregister(self._launcher)
                self._poll.unregister(self._listening)
                self._listening.close()
            elif self._listening.fileno() in events:
                with contextlib.suppress(OSError):
                    self._begin(self._listening.accept()[0])
            for each in tuple(self._running):
                self._look_at(each, events)

    def _import_verbs(self) -> None:
        for verb in handover.VERBS:
            verbs.imported(f"quaestor_actors.cli.commands.{verbs.COMMANDS[verb][0]}")
        if self._code.is_current():
            self._code = LoadedCode()

    def _begin(self, client: socket.socket) -> None:
        """Fork the process of a command."""
        if not is_own(client):
            client.close()
            return
        pid = os.fork()
        if pid == 0:
            _answer(client, self._code)
        running = _Running(pid=pid, pidfd=system_calls.pidfd_open(pid), client=client)
        self._running.append(running)
        self._poll.register(running.pidfd, select.POLLIN)
        # Nothing is read here. The end of the client is reported without being asked for.
        self._poll.register(client, 0)

    def _look_at(self, running: _Running, events: Mapping[int, int]) -> None:
        if running.client.fileno() in events:
            os.kill(running.pid, signal.SIGKILL)
        elif running.pidfd not in events:
            return
        _, status = os.waitpid(running.pid, 0)
        self._poll.unregister(running.pidfd)
        self._poll.unregister(running.client)
        os.close(running.pidfd)
        with contextlib.suppress(OSError):
            running.client.send(str(os.waitstatus_to_exitcode(status)).encode())
        running.client.close()
        self._running.remove(running)


def _answer(client: socket.socket, code: LoadedCode) -> NoReturn:
    """Run the command of a client in this process, which was forked for it."""
    ended = int(ExitCode.FAILED)
    try:
        _close_all_but({client.fileno()})
        client.settimeout(REQUEST_S)
        request = _request_in(client.recv(handover.MAX_BYTES))
        if _is_same_place(request) and code.is_current():
            _take_environment(request)
            client.send(b"%s %d" % (handover.READY, os.getpid()))
            client.settimeout(None)
            confirmation, descriptors, _, _ = socket.recv_fds(client, len(handover.GO), _DESCRIPTORS)
            if confirmation == handover.GO:
                _take_descriptors(descriptors)
                ended = _run(request.words[1:])
    except KeyboardInterrupt:
        ended = ExitCode.INTERRUPTED
    finally:
        # If the client has given up, or has sent nonsense, nothing was begun.
        os._exit(ended)


def _request_in(data: bytes) -> Request:
    """Return the request that a client has sent.

    Raises:
        ValueError: it is none.
    """
    surroundings = len(handover.surroundings())
    fields = data.split(b"\0")
    umask, count = (int(each) for each in fields[surroundings : surroundings + 2])
    words, environment = fields[surroundings + 2 :][:count], fields[surroundings + 2 :][count:]
    return Request(
        surroundings=tuple(os.fsdecode(each) for each in fields[:surroundings]),
        umask=umask,
        words=tuple(os.fsdecode(each) for each in words),
        environment={name: value for name, _, value in (each.partition(b"=") for each in environment)},
    )


def _is_same_place(request: Request) -> bool:
    """Return whether the command would have the same outcome in the client's own process."""
    is_same_python = _of_python(request.environment) == _of_python(os.environb)
    return is_same_python and request.surroundings == handover.surroundings()


def _of_python(environment: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Return the variables that change how Python runs. Images of containers also describe Python in `PYTHON_...`."""
    return {
        name: value
        for name, value in environment.items()
        if name.startswith(b"PYTHON") and not name.startswith(b"PYTHON_") and name not in _HARMLESS
    }


def _take_environment(request: Request) -> None:
    os.umask(request.umask)
    os.environ.clear()
    for name, value in request.environment.items():
        os.environb[name] = value
    # Both were derived from the launcher's environment.
    time.tzset()
    tempfile.tempdir = None
    sys.argv = list(request.words)
    setproctitle.setproctitle(" ".join(("quaestor", *request.words[1:])))


def _take_descriptors(descriptors: Sequence[int]) -> None:
    *streams, folder = descriptors
    for target, descriptor in enumerate(streams):
        os.dup2(descriptor, target)
    os.fchdir(folder)
    for descriptor in descriptors:
        os.close(descriptor)
    _open_streams()


def _open_streams() -> None:
    """Open the standard streams as Python does at its start."""
    # The launcher may have written text into its own ones that still waits there. They must not end, and write it here.
    _of_launcher.extend((sys.stdin, sys.stdout, sys.stderr, sys.__stdin__, sys.__stdout__, sys.__stderr__))
    stdin = open(0, encoding="utf-8", closefd=False)  # noqa: SIM115 - as long as the process lives
    buffering = 1 if os.isatty(1) else -1
    stdout = open(1, "w", buffering, encoding="utf-8", closefd=False)  # noqa: SIM115 - likewise
    stderr = open(2, "w", 1, encoding="utf-8", errors="backslashreplace", closefd=False)  # noqa: SIM115 - likewise
    sys.stdin, sys.stdout, sys.stderr = stdin, stdout, stderr
    vars(sys).update(__stdin__=stdin, __stdout__=stdout, __stderr__=stderr)


def _run(arguments: tuple[str, ...]) -> int:
    """Run a command, and return the exit code that Python would end with."""
    try:
        verbs.run(arguments)
    except SystemExit as end:
        return end.code if isinstance(end.code, int) else ExitCode.OK
    except KeyboardInterrupt:
        return ExitCode.INTERRUPTED
    except BaseException:  # noqa: BLE001 - Python reports any other one, and ends with 1
        sys.excepthook(*sys.exc_info())
        return ExitCode.FAILED
