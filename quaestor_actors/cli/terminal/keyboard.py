"""Reads the keys that a user presses in a terminal, and ignores pasted text."""

from __future__ import annotations

import contextlib
import os
import re
import select
import signal
import sys
import termios
import tty
from collections.abc import Callable
from typing import Any

SEQUENCE_TIMEOUT_S = 0.02
"""The seconds to wait for more input that belongs to the same key sequence or pasted text.

A serial line needs 1 ms between two characters, and a user far more.
"""
_READ_BYTES = 4096
_MAX_KEY_LENGTH = 16

_PASTE_START = "\x1b[200~"
_PASTE = re.compile(r"\x1b\[200~.*?\x1b\[201~", re.DOTALL)
_KEY = re.compile(r"\x1b(?:\[[0-9;?]*(?:[@-~]|$)|O(?:[@-~]|$)|[^\[O\x1b]|)|.", re.DOTALL)
"""The pattern of one key: a character, an ECMA-48 sequence, or a character with Alt."""
_PARTIAL_ESCAPE = re.compile(r"\x1b(?:\[[0-9;?]*|O)?")
_KEY_NAMES = {
    **dict.fromkeys(("\x1b[A", "\x1bOA"), "up"),
    **dict.fromkeys(("\x1b[B", "\x1bOB"), "down"),
    **dict.fromkeys(("\x1b[D", "\x1bOD"), "left"),
    **dict.fromkeys(("\x1b[H", "\x1bOH", "\x1b[1~", "\x1b[7~"), "home"),
    **dict.fromkeys(("\x1b[F", "\x1bOF", "\x1b[4~", "\x1b[8~"), "end"),
    **dict.fromkeys(("\r", "\n"), "enter"),
    "\x1b[5~": "page up",
    "\x1b[6~": "page down",
    "\x1b": "escape",
}


def parse_keys(text: str, read_more: Callable[[], str]) -> tuple[list[str], str]:
    """Split terminal input into keys (characters, or names of special keys) and the unparsed rest.

    Different characters that arrive at once are pasted text, which must not trigger a command. `read_more` waits for a
    moment, and returns what has come meanwhile, which may be empty.
    """
    while _may_continue(text) and (added := read_more()):
        text += added
    text = _PASTE.sub("", text)
    text, begin, pasted = text.partition(_PASTE_START)
    keys = _KEY.findall(text)
    is_text = len({key for key in keys if key.isprintable()}) > 1
    # Of an unfinished paste, keep enough to recognise an end marker that comes in pieces. It is as long as the start.
    return [] if is_text else [_KEY_NAMES.get(key, key) for key in keys], begin + pasted[-len(_PASTE_START) :]


def _may_continue(text: str) -> bool:
    """Return whether the input's last key may be the start of an escape sequence or of pasted text."""
    end = text[-_MAX_KEY_LENGTH:]
    last = _KEY.findall(end)[-1]
    # A key that is held down comes again and again.
    is_held_down = len(end) > 1 and len(set(end)) == 1
    return (len(last) == 1 or _PARTIAL_ESCAPE.fullmatch(last) is not None) and not is_held_down


class Keyboard:
    """Reads single key presses from standard input, without line buffering or echo.

    Ctrl+C still interrupts. If standard input is no terminal, there are no keys.
    """

    def __init__(self) -> None:
        self._input_fd = sys.stdin.fileno()
        self.is_terminal = os.isatty(self._input_fd)
        self._saved_attributes: list[Any] | None = None
        self._rest = ""
        self._wake_read_fd, self._wake_write_fd = os.pipe()
        os.set_blocking(self._wake_write_fd, False)

    def begin(self) -> None:
        """Switch the terminal to unbuffered key input, and watch for changes of its size."""
        self._resize_handler = signal.signal(signal.SIGWINCH, lambda *_: self.wake())
        if self.is_terminal:
            self._saved_attributes = termios.tcgetattr(self._input_fd)
            tty.setcbreak(self._input_fd, termios.TCSADRAIN)

    def end(self) -> None:
        """Restore the terminal's settings and the previous resize handler."""
        signal.signal(signal.SIGWINCH, self._resize_handler)
        if self._saved_attributes is not None:
            # A terminal that was closed needs no restoring.
            with contextlib.suppress(termios.error):
                termios.tcsetattr(self._input_fd, termios.TCSADRAIN, self._saved_attributes)

    def wake(self) -> None:
        """Interrupt the current call of `wait_for_keys`, or the next one. Any thread may call this."""
        # A full pipe wakes the reader as well.
        with contextlib.suppress(BlockingIOError):
            os.write(self._wake_write_fd, b"!")

    def wait_for_keys(self, timeout_s: float) -> list[str]:
        """Wait for key presses and return them, or none after a timeout, a resize or `wake`.

        Raises:
            SystemExit: the terminal was closed.
        """
        watched = [self._wake_read_fd, self._input_fd] if self.is_terminal else [self._wake_read_fd]
        ready, _, _ = select.select(watched, [], [], max(0.0, timeout_s))
        if self._wake_read_fd in ready:
            os.read(self._wake_read_fd, _READ_BYTES)
        if self._input_fd not in ready:
            return []
        keys, self._rest = parse_keys(self._rest + self._read(), self._read_more)
        return keys

    def _read_more(self) -> str:
        return self._read() if select.select([self._input_fd], [], [], SEQUENCE_TIMEOUT_S)[0] else ""

    def _read(self) -> str:
        # The buffer of a text stream would hide keys from the next select.
        try:
            typed = os.read(self._input_fd, _READ_BYTES)
        except OSError:
            typed = b""
        if not typed:
            sys.exit(128 + signal.SIGHUP)
        return typed.decode(errors="replace")
