"""Runs a program on a pseudo-terminal of its own, and relays between that and the user's terminal.

A process that shares a terminal can type into it (TIOCSTI), and can stay behind and read what is typed later. So a
program of another user never gets root's terminal. sudo's `use_pty` and `su --pty` exist for the same reason.

There are three processes. The *relay* is the caller. Its child, the *leader*, leads the new session: the kernel would
ignore Ctrl+Z for a program that leads its session itself. The leader's child becomes the program.

In a pipeline, another program such as a pager may need the keyboard. So the program then begins in the background of
its terminal. If it reads or sets that terminal, the kernel suspends it, and only then does the relay take the keyboard.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import resource
import select
import signal
import socket
import struct
import sys
import termios
import tty
from collections.abc import Callable
from typing import Any, NoReturn

_STANDARD_STREAMS = (0, 1, 2)
_FORWARDED_SIGNALS = (
    *(signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM),
    *(signal.SIGUSR1, signal.SIGUSR2, signal.SIGTSTP),
)
_ENDING_KEYS = {signal.SIGINT: termios.VINTR, signal.SIGQUIT: termios.VQUIT}
"""The signals with which a key ends a job, each with the place of that key among a terminal's control characters."""
_REPORT = struct.Struct("?i")
"""The leader's message: whether the program is suspended; and its signal, or its exit code as `subprocess` has it.

The first message has the program's pid.
"""
_FOREGROUND, _BACKGROUND = b"f", b"b"
"""The relay's answers to a suspension, which say where on its terminal the program continues."""
_CHUNK_BYTES = 65_536
_MAX_LAST_CHUNKS = 64
"""The number of reads after the program's end. A process that it has left behind may write for ever."""
_CONTINUE_TIMEOUT_S = 1.0
"""The seconds within which SIGCONT arrives if the relay was suspended. The kernel suspends no job without a shell."""
_WINDOW_SIZE_BYTES = 8
_OUTPUT_FLAGS, _CONTROL_CHARACTERS = 1, 6
"""Places in a terminal's attributes."""


def open_terminal() -> int | None:
    """Open the terminal that a child of this process could use, or return None if there is none."""
    if streams := [each for each in _STANDARD_STREAMS if os.isatty(each)]:
        # The stream itself may be open for only one direction.
        return os.open(f"/proc/self/fd/{streams[0]}", os.O_RDWR | os.O_NOCTTY)
    try:
        return os.open("/dev/tty", os.O_RDWR)
    except OSError:
        return None


def run_on_private_terminal(terminal: int, exec_program: Callable[[], NoReturn], *, owner: int) -> NoReturn:
    """Run a program in a new session, and end this process as the program ends.

    Standard streams that are no terminals reach the program directly.

    Args:
        terminal: from `open_terminal`.
        exec_program: replaces the process that calls it by the program.
        owner: the uid of the program's user.

    Raises:
        OSError: the program was not started, because this machine has no terminal or process left.
    """
    master, slave = os.openpty()
    os.fchown(slave, owner, -1)
    _copy_window_size(terminal, master)
    is_interactive = os.isatty(0) and os.isatty(1) and _is_in_foreground(terminal)
    if is_interactive:
        # Otherwise the terminal's attributes may be those of a shell's prompt, or of a pager.
        termios.tcsetattr(slave, termios.TCSANOW, termios.tcgetattr(terminal))
    to_leader, to_relay = socket.socketpair(type=socket.SOCK_SEQPACKET)
    if not os.fork():
        try:
            to_leader.close()
            os.close(master)
            os.close(terminal)
            _lead_session(slave, to_relay, exec_program, is_in_foreground=is_interactive)
        finally:
            os._exit(0)
    to_relay.close()
    os.close(slave)
    if not (first := to_leader.recv(_REPORT.size)):
        raise OSError("its session could not be set up")
    relay = _Relay(terminal, master, to_leader, program=_REPORT.unpack(first)[1])
    _exit_like(relay.run(is_interactive=is_interactive))


def _lead_session(
    slave: int, relay: socket.socket, exec_program: Callable[[], NoReturn], *, is_in_foreground: bool
) -> None:
    """Start the program in a new session, report its suspensions and its end, and continue it as the relay says."""
    os.setsid()
    fcntl.ioctl(slave, termios.TIOCSCTTY, 0)
    for stream in filter(os.isatty, _STANDARD_STREAMS):
        os.dup2(slave, stream)
    # A process in the background may change the foreground only while it blocks SIGTTOU.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTTOU, signal.SIGHUP})
    if not (program := os.fork()):
        os.setpgid(0, 0)
        if is_in_foreground:
            os.tcsetpgrp(slave, os.getpid())
        relay.send(_REPORT.pack(False, os.getpid()))  # noqa: FBT003 - positional only
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        exec_program()

    def hang_up(*_: object) -> NoReturn:
        _signal_group(program, signal.SIGHUP)
        _signal_group(program, signal.SIGCONT)
        os._exit(0)

    # The relay was killed, or has lost its terminal.
    signal.signal(signal.SIGHUP, hang_up)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGHUP})
    # The program is never reaped here, so its pid is not reused while the relay may still signal it.
    while (found := os.waitid(os.P_PID, program, os.WEXITED | os.WSTOPPED | os.WNOWAIT)) is not None:
        is_suspended = found.si_code == os.CLD_STOPPED
        is_killed = found.si_code in {os.CLD_KILLED, os.CLD_DUMPED}
        relay.send(_REPORT.pack(is_suspended, -found.si_status if is_killed else found.si_status))
        if not (place := relay.recv(1)):
            if is_suspended:
                hang_up()
            return
        os.tcsetpgrp(slave, program if place == _FOREGROUND else os.getpgrp())
        _signal_group(program, signal.SIGCONT)


class _Relay:
    """Copies keys, output, window sizes and signals between the user's terminal and the program's."""

    def __init__(self, terminal: int, master: int, leader: socket.socket, *, program: int) -> None:
        self._terminal, self._master, self._leader, self._program = terminal, master, leader, program
        self._saved_attributes: list[Any] | None = None
        """The attributes that the user's terminal had, or None while the relay does not have the keyboard."""
        self._unsent_keys = b""
        self._typed_signals: set[int] = set()
        self._signals, self._wakeup_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)

    def run(self, *, is_interactive: bool) -> int:
        """Relay until the program ends, and return its exit code; a negative one is the signal that has killed it."""
        signal.set_wakeup_fd(self._wakeup_fd)
        for number in (*_FORWARDED_SIGNALS, signal.SIGWINCH, signal.SIGCONT):
            # Under nohup, the program ignores SIGHUP as well.
            if signal.getsignal(number) is not signal.SIG_IGN:
                signal.signal(number, lambda *_: None)
        os.set_blocking(self._master, False)
        try:
            if is_interactive:
                self._take_keyboard()
            while (code := self._relay_once(is_interactive=is_interactive)) is None:
                pass
        except EOFError, termios.error:
            # The window was closed. The relay's end closes the program's terminal in the same way.
            return -signal.SIGHUP
        finally:
            self._release_keyboard()
        self._interrupt_job(-code if code < 0 else code - 128)
        return code

    def _interrupt_job(self, number: int) -> None:
        """Send the signal that has ended the program to the shell's whole job, if the user has typed it.

        The user's terminal has passed the key on and signalled nobody. A script ends only if its shell gets the signal.
        """
        # A terminal that is not the controlling one has no job.
        with contextlib.suppress(OSError):
            if number in self._typed_signals and os.tcgetpgrp(self._terminal) == os.getpgrp():
                os.killpg(0, number)

    def _relay_once(self, *, is_interactive: bool) -> int | None:
        keyboard = [] if self._saved_attributes is None or self._unsent_keys else [self._terminal]
        sources = [self._signals, self._leader.fileno(), self._master, *keyboard]
        readable, writable, _ = select.select(sources, [self._master] if self._unsent_keys else [], [])
        if self._signals in readable:
            self._forward_signals()
        if self._terminal in readable:
            self._read_keys()
        if writable:
            with contextlib.suppress(BlockingIOError):
                self._unsent_keys = self._unsent_keys[os.write(self._master, self._unsent_keys) :]
        if self._master in readable:
            self._copy_output()
        return self._handle_report(is_interactive=is_interactive) if self._leader.fileno() in readable else None

    def _handle_report(self, *, is_interactive: bool) -> int | None:
        report = self._leader.recv(_REPORT.size)
        for _ in range(_MAX_LAST_CHUNKS):
            if not self._copy_output():
                break
        # Without its leader, the session is over.
        is_suspended, value = _REPORT.unpack(report) if report else (False, -signal.SIGHUP)
        if not is_suspended:
            return int(value)
        needs_keyboard = value in {signal.SIGTTIN, signal.SIGTTOU}
        if not needs_keyboard:
            self._suspend_job(signal.SIGTSTP)
        elif not (_is_in_foreground(self._terminal) or self._suspend_job(signal.SIGTTIN)):
            # Nobody can give it the keyboard any more.
            return -signal.SIGHUP
        if (needs_keyboard or is_interactive) and _is_in_foreground(self._terminal):
            self._take_keyboard()
        _copy_window_size(self._terminal, self._master)
        self._leader.send(_BACKGROUND if self._saved_attributes is None else _FOREGROUND)
        return None

    def _forward_signals(self) -> bytes:
        """Pass on the signals that have arrived, and return their numbers."""
        numbers = os.read(self._signals, _CHUNK_BYTES)
        for number in numbers:
            if number == signal.SIGWINCH:
                _copy_window_size(self._terminal, self._master)
            elif number != signal.SIGCONT:
                _signal_group(self._program, number)
        return numbers

    def _suspend_job(self, number: signal.Signals) -> bool:
        """Suspend the shell's whole job until it is continued, as a terminal does; return whether that was possible."""
        self._release_keyboard()
        handler = signal.signal(number, signal.SIG_DFL)
        os.killpg(0, number)
        signal.signal(number, handler)
        # The signal of the shell's `kill` must reach the program before it continues, and is suspended again.
        while select.select([self._signals], [], [], _CONTINUE_TIMEOUT_S)[0]:
            if signal.SIGCONT in self._forward_signals():
                return True
        return False

    def _take_keyboard(self) -> None:
        """Have the user's terminal pass on each key unchanged."""
        if self._saved_attributes is not None:
            return
        attributes = self._saved_attributes = termios.tcgetattr(self._terminal)
        tty.setraw(self._terminal, termios.TCSANOW)
        if not os.isatty(1):
            # The next program of the pipeline writes plain lines to the same terminal.
            raw = termios.tcgetattr(self._terminal)
            raw[_OUTPUT_FLAGS] = attributes[_OUTPUT_FLAGS]
            termios.tcsetattr(self._terminal, termios.TCSANOW, raw)

    def _release_keyboard(self) -> None:
        attributes, self._saved_attributes = self._saved_attributes, None
        if attributes is not None:
            with contextlib.suppress(termios.error):
                termios.tcsetattr(self._terminal, termios.TCSANOW, attributes)

    def _read_keys(self) -> None:
        with contextlib.suppress(OSError):
            self._unsent_keys = os.read(self._terminal, _CHUNK_BYTES)
        if not self._unsent_keys:
            raise EOFError
        keys = termios.tcgetattr(self._master)[_CONTROL_CHARACTERS]
        self._typed_signals |= {number for number, place in _ENDING_KEYS.items() if keys[place] in self._unsent_keys}

    def _copy_output(self) -> bool:
        """Copy what the program has written, and return whether there was anything."""
        try:
            left = output = os.read(self._master, _CHUNK_BYTES)
        except OSError:
            return False
        # Nobody sees it once the window is closed.
        with contextlib.suppress(OSError):
            while left:
                left = left[os.write(self._terminal, left) :]
        return bool(output)


def _is_in_foreground(terminal: int) -> bool:
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    except OSError:
        # It is not the controlling terminal, so no shell shares it out.
        return True


def _copy_window_size(source: int, target: int) -> None:
    # The window may have been closed.
    with contextlib.suppress(OSError):
        fcntl.ioctl(target, termios.TIOCSWINSZ, fcntl.ioctl(source, termios.TIOCGWINSZ, bytes(_WINDOW_SIZE_BYTES)))


def _signal_group(leader: int, number: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(leader, number)


def _exit_like(code: int) -> NoReturn:
    """Exit with a code, or die of the signal that a negative one names: after SIGINT, a shell then ends its loop."""
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        # The effect of SIGKILL cannot be set.
        with contextlib.suppress(OSError):
            signal.signal(-code, signal.SIG_DFL)
        signal.raise_signal(-code)
    sys.exit(code if code >= 0 else 128 - code)
