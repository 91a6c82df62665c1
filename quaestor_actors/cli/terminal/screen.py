"""The terminal of a command: its size and colours, and drawing in place."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from types import FrameType, TracebackType
from typing import TYPE_CHECKING, Any, Self, TextIO

if TYPE_CHECKING:
    from quaestor_actors.cli.terminal.keyboard import Keyboard

_USUAL_SIZE = os.terminal_size((80, 24))

_ENTER = "\x1b[?1049h\x1b[H\x1b[J\x1b[?25l\x1b[?7l"
"""Switch to the terminal's second screen, so that the first one stays as it was; clear it, as some terminals have only
one; hide the cursor; clip long lines."""
_LEAVE = "\x1b[H\x1b[J\x1b[?7h\x1b[?25h\x1b[?1049l"
"""Clear the frame, for terminals without a second screen, and undo the rest."""
_MARK_PASTED, _MARK_NOTHING = "\x1b[?2004h", "\x1b[?2004l"
"""Have the terminal mark pasted text, so that it commands nothing. Those that cannot do so ignore this."""
_HOME = "\x1b[H"
_CLEAR_LINE = "\x1b[K"
_CLEAR_BELOW = "\x1b[J"


class ColourChoice(StrEnum):
    """What `--color` chooses."""

    AUTO = "auto"
    """Colours on a terminal, unless the environment has NO_COLOR or TERM is `dumb`."""
    ALWAYS = "always"
    NEVER = "never"


@dataclass(frozen=True, slots=True, kw_only=True)
class Screen:
    """The output of a command."""

    is_terminal: bool
    width: int | None
    """In cells; None: nothing is cut."""
    height: int | None
    has_colours: bool


def screen_of(stream: TextIO, colour: ColourChoice, environ: Mapping[str, str]) -> Screen:
    """Return the present properties of a stream; the size of a terminal may change at any time."""
    is_terminal = stream.isatty()
    size = _size_of(stream) if is_terminal else None
    is_dumb = environ.get("TERM", "dumb") == "dumb"
    wants_colours = is_terminal and not is_dumb and not environ.get("NO_COLOR")
    return Screen(
        is_terminal=is_terminal and not is_dumb,
        width=size.columns if size is not None else None,
        height=size.lines if size is not None else None,
        has_colours=colour is ColourChoice.ALWAYS or (colour is ColourChoice.AUTO and wants_colours),
    )


def _size_of(stream: TextIO) -> os.terminal_size:
    size = os.get_terminal_size(stream.fileno())
    # A serial console may report a size of 0.
    return size if size.columns and size.lines else _USUAL_SIZE


class Canvas:
    """A terminal on which each frame replaces the last one; at the end, the last frame stays on the first screen.

    The terminal is as before after any end of the program that Python sees, and while the user has stopped it (Ctrl+Z).
    """

    def __init__(self, stream: TextIO, keyboard: Keyboard | None = None) -> None:
        """Draw nothing yet.

        Args:
            stream: the terminal.
            keyboard: whose keys are taken one by one while there is a frame.
        """
        self._stream = stream
        self._keyboard = keyboard
        self._kept: Callable[[], str] = str
        self._frame = ""
        self._before: dict[int, Any] = {}

    def show(self, lines: Sequence[str], *, kept: Callable[[], str]) -> None:
        """Replace the frame by lines that fill the terminal; at the end, the text of `kept` stays instead of them."""
        # Clearing after a line that fills the terminal would take its last letter.
        self._draw(_HOME + "\n".join(_CLEAR_LINE + line for line in lines), kept)

    def draw(self, text: str, *, height: int, heading: str = "") -> None:
        """Replace the frame. Lines that do not fit the height are left out; the heading does not stay at the end."""
        lines = [*([heading, ""] if heading else []), *text.split("\n")]
        if len(lines) > height:
            lines = [*lines[: height - 1], f"({len(lines) - height + 1} more lines)"]
        # One write, without clearing first, does not flicker.
        self._draw(_HOME + "\n".join(line + _CLEAR_LINE for line in lines) + _CLEAR_BELOW, lambda: text)

    def _draw(self, frame: str, kept: Callable[[], str]) -> None:
        self._frame, self._kept = frame, kept
        self._write(frame)

    def __enter__(self) -> Self:
        handlers = {signal.SIGTERM: _leave, signal.SIGQUIT: _leave, signal.SIGTSTP: self._pause}
        self._before = {number: signal.signal(number, handler) for number, handler in handlers.items()}
        if self._keyboard is not None:
            self._keyboard.begin()
        self._write(self._entering)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # Users press Ctrl+C more than once. And a terminal that was closed shows nothing any more.
        interrupted = signal.signal(signal.SIGINT, signal.SIG_IGN)
        with contextlib.suppress(OSError):
            self._write(self._leaving)
        if self._keyboard is not None:
            self._keyboard.end()
        with contextlib.suppress(OSError):
            self._write(f"{kept}\n" if (kept := self._kept()) else "")
        for number, handler in {**self._before, signal.SIGINT: interrupted}.items():
            signal.signal(number, handler)

    @property
    def _entering(self) -> str:
        return _ENTER if self._keyboard is None else _ENTER + _MARK_PASTED

    @property
    def _leaving(self) -> str:
        return _LEAVE if self._keyboard is None else _MARK_NOTHING + _LEAVE

    def _pause(self, number: int, _frame: FrameType | None) -> None:
        """Give the terminal back to the shell, and stop this process until the user continues it."""
        # The signal may have come while the stream was writing, which must not begin again meanwhile.
        descriptor = self._stream.fileno()
        os.write(descriptor, self._leaving.encode())
        if self._keyboard is not None:
            self._keyboard.end()
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
        signal.signal(number, self._pause)
        if self._keyboard is not None:
            self._keyboard.begin()
            self._keyboard.wake()
        os.write(descriptor, (self._entering + self._frame).encode())

    def _write(self, text: str) -> None:
        self._stream.write(text)
        self._stream.flush()


def _leave(number: int, _frame: FrameType | None) -> None:
    """End this process with an exception, so that the canvas restores the terminal."""
    sys.exit(128 + number)
