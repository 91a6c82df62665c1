"""The keys that a user presses in a terminal, apart from text that is pasted."""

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

TOGETHER_S = 0.02
"""Input that comes so soon after a letter or an escape belongs to it. A serial line needs 1 ms, and a user far more."""
_READ_BYTES = 4096
_LONGEST_KEY = 16

_PASTE_BEGINS = "\x1b[200~"
_PASTED = re.compile(r"\x1b\[200~.*?\x1b\[201~", re.DOTALL)
_KEY = re.compile(r"\x1b(?:\[[0-9;?]*(?:[@-~]|$)|O(?:[@-~]|$)|[^\[O\x1b]|)|.", re.DOTALL)
"""A letter, a sequence of ECMA-48, or a letter with Alt."""
_UNFINISHED = re.compile(r"\x1b(?:\[[0-9;?]*|O)?")
_NAMES = {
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


def keys_in(text: str, more: Callable[[], str]) -> tuple[list[str], str]:
    """Return the keys of a terminal's input, letters as they are and other keys by name, and what the next input needs.

    Different letters that come at once are text that was pasted, which must not command anything.

    Args:
        text: what has come.
        more: waits for a moment, and returns what has come meanwhile; empty: nothing.
    """
    while _may_go_on(text) and (added := more()):
        text += added
    text = _PASTED.sub("", text)
    text, begin, pasted = text.partition(_PASTE_BEGINS)
    keys = _KEY.findall(text)
    is_text = len({key for key in keys if key.isprintable()}) > 1
    # The end of a pasted text may come in pieces, too.
    return [] if is_text else [_NAMES.get(key, key) for key in keys], begin + pasted[-len(_PASTE_BEGINS) :]


def _may_go_on(text: str) -> bool:
    """Return whether the last key may be the beginning of a longer one, or of a pasted text."""
    end = text[-_LONGEST_KEY:]
    last = _KEY.findall(end)[-1]
    # A key that is held down comes again and again.
    is_held_down = len(end) > 1 and len(set(end)) == 1
    return (len(last) == 1 or _UNFINISHED.fullmatch(last) is not None) and not is_held_down


class Keyboard:
    """The keys of standard input: read at once and not echoed. Ctrl+C still interrupts.

    If standard input is no terminal there are no keys.
    """

    def __init__(self) -> None:
        """Read nothing yet."""
        self._input = sys.stdin.fileno()
        self.is_there = os.isatty(self._input)
        self._before: list[Any] | None = None
        self._rest = ""
        self._bell, self._button = os.pipe()
        os.set_blocking(self._button, False)

    def begin(self) -> None:
        """Take the keys one by one, and notice changes of the terminal's size."""
        self._resized = signal.signal(signal.SIGWINCH, lambda *_: self.wake())
        if self.is_there:
            self._before = termios.tcgetattr(self._input)
            tty.setcbreak(self._input, termios.TCSADRAIN)

    def end(self) -> None:
        """Leave the terminal as it was."""
        signal.signal(signal.SIGWINCH, self._resized)
        if self._before is not None:
            # A terminal that was closed needs no care.
            with contextlib.suppress(termios.error):
                termios.tcsetattr(self._input, termios.TCSADRAIN, self._before)

    def wake(self) -> None:
        """End the present `wait`, or the next one. Any thread may do so."""
        # A full pipe wakes as well.
        with contextlib.suppress(BlockingIOError):
            os.write(self._button, b"!")

    def wait(self, timeout_s: float) -> list[str]:
        """Return the next keys; none after `timeout_s`, a change of the terminal's size, or `wake`.

        Raises:
            SystemExit: the terminal was closed.
        """
        watched = [self._bell, self._input] if self.is_there else [self._bell]
        ready, _, _ = select.select(watched, [], [], max(0.0, timeout_s))
        if self._bell in ready:
            os.read(self._bell, _READ_BYTES)
        if self._input not in ready:
            return []
        keys, self._rest = keys_in(self._rest + self._read(), self._more)
        return keys

    def _more(self) -> str:
        return self._read() if select.select([self._input], [], [], TOGETHER_S)[0] else ""

    def _read(self) -> str:
        # The buffer of a text stream would hide keys from the next select.
        try:
            typed = os.read(self._input, _READ_BYTES)
        except OSError:
            typed = b""
        if not typed:
            sys.exit(128 + signal.SIGHUP)
        return typed.decode(errors="replace")
