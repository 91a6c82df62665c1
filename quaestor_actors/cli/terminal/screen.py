"""Detects a terminal's size and colour support, and draws full-screen frames in place."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from enum import StrEnum
from types import FrameType, TracebackType
from typing import TYPE_CHECKING, Any, Self, TextIO

from quaestor_actors.util.data_classes import dataclass

if TYPE_CHECKING:
    from quaestor_actors.cli.terminal.keyboard import Keyboard

_DEFAULT_SIZE = os.terminal_size((80, 24))

_ENTER_SCREEN = "\x1b[?1049h\x1b[H\x1b[J\x1b[?25l\x1b[?7l"
"""The escape sequence that switches to the alternate screen, so that the main screen stays as it was.

It also clears the screen, as some terminals have only one, hides the cursor, and clips long lines.
"""
_LEAVE_SCREEN = "\x1b[H\x1b[J\x1b[?7h\x1b[?25h\x1b[?1049l"
"""The sequence that undoes `_ENTER_SCREEN`. It clears the frame, for terminals with only one screen."""
_PASTE_ON, _PASTE_OFF = "\x1b[?2004h", "\x1b[?2004l"
"""The sequences that turn bracketed paste on and off, so that pasted text triggers no command.

Terminals without bracketed paste ignore them.
"""
_CURSOR_HOME = "\x1b[H"
_CLEAR_LINE = "\x1b[K"
_CLEAR_BELOW = "\x1b[J"


class ColourChoice(StrEnum):
    AUTO = "auto"
    """Colours on a terminal, unless the environment has NO_COLOR or TERM is `dumb`."""
    ALWAYS = "always"
    NEVER = "never"


@dataclass(frozen=True, slots=True, kw_only=True)
class TerminalProperties:
    is_terminal: bool
    width: int | None
    """The terminal's width in cells, or None if the stream is not a terminal and lines are not truncated."""
    height: int | None
    has_colours: bool


def inspect_screen(stream: TextIO, colour: ColourChoice, environ: Mapping[str, str]) -> TerminalProperties:
    """The size of a terminal may change at any time."""
    is_terminal = stream.isatty()
    size = _read_terminal_size(stream) if is_terminal else None
    is_dumb = environ.get("TERM", "dumb") == "dumb"
    wants_colours = is_terminal and not is_dumb and not environ.get("NO_COLOR")
    return TerminalProperties(
        is_terminal=is_terminal and not is_dumb,
        width=size.columns if size is not None else None,
        height=size.lines if size is not None else None,
        has_colours=colour is ColourChoice.ALWAYS or (colour is ColourChoice.AUTO and wants_colours),
    )


def _read_terminal_size(stream: TextIO) -> os.terminal_size:
    size = os.get_terminal_size(stream.fileno())
    # A serial console may report a size of 0.
    return size if size.columns and size.lines else _DEFAULT_SIZE


class FullScreenDisplay:
    """A full-screen terminal display on which each frame replaces the previous one.

    When the `with` block ends, even by an exception or a handled signal, the terminal's settings are restored, and the
    last frame is printed on the normal screen. They are also restored while the program is suspended with Ctrl+Z.
    """

    def __init__(self, stream: TextIO, keyboard: Keyboard | None = None) -> None:
        self._stream = stream
        self._keyboard = keyboard
        self._render_final: Callable[[], str] = str
        self._frame = ""
        self._previous_handlers: dict[int, Any] = {}

    def draw_lines(self, lines: Sequence[str], *, render_final_text: Callable[[], str]) -> None:
        """Draw lines that fill the whole terminal as the new frame.

        On exit, the result of `render_final_text` replaces them.
        """
        # Clearing after a line that fills the terminal would erase its last character.
        self._draw(_CURSOR_HOME + "\n".join(_CLEAR_LINE + line for line in lines), render_final_text)

    def draw_text(self, text: str, *, height: int, heading: str = "") -> None:
        """Draw a text below an optional heading as the new frame, leaving out lines that do not fit.

        On exit, the text stays on the screen without the heading.
        """
        lines = [*([heading, ""] if heading else []), *text.split("\n")]
        if len(lines) > height:
            lines = [*lines[: height - 1], f"({len(lines) - height + 1} more lines)"]
        # One write, without clearing first, does not flicker.
        self._draw(_CURSOR_HOME + "\n".join(line + _CLEAR_LINE for line in lines) + _CLEAR_BELOW, lambda: text)

    def _draw(self, frame: str, render_final_text: Callable[[], str]) -> None:
        self._frame, self._render_final = frame, render_final_text
        self._write(frame)

    def __enter__(self) -> Self:
        handlers = {
            signal.SIGTERM: _exit_on_signal,
            signal.SIGQUIT: _exit_on_signal,
            signal.SIGTSTP: self._on_suspend,
        }
        self._previous_handlers = {number: signal.signal(number, handler) for number, handler in handlers.items()}
        if self._keyboard is not None:
            self._keyboard.begin()
        self._write(self._enter_codes)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # Users press Ctrl+C more than once. And a terminal that was closed shows nothing any more.
        previous_sigint_handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
        with contextlib.suppress(OSError):
            self._write(self._leave_codes)
        if self._keyboard is not None:
            self._keyboard.end()
        with contextlib.suppress(OSError):
            self._write(f"{final_text}\n" if (final_text := self._render_final()) else "")
        for number, handler in {**self._previous_handlers, signal.SIGINT: previous_sigint_handler}.items():
            signal.signal(number, handler)

    @property
    def _enter_codes(self) -> str:
        return _ENTER_SCREEN if self._keyboard is None else _ENTER_SCREEN + _PASTE_ON

    @property
    def _leave_codes(self) -> str:
        return _LEAVE_SCREEN if self._keyboard is None else _PASTE_OFF + _LEAVE_SCREEN

    def _on_suspend(self, number: int, _frame: FrameType | None) -> None:
        """Give the terminal back to the shell, and stop this process until the user continues it."""
        # The signal may have come while the stream was writing, which must not begin again meanwhile.
        descriptor = self._stream.fileno()
        os.write(descriptor, self._leave_codes.encode())
        if self._keyboard is not None:
            self._keyboard.end()
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
        signal.signal(number, self._on_suspend)
        if self._keyboard is not None:
            self._keyboard.begin()
            self._keyboard.wake()
        os.write(descriptor, (self._enter_codes + self._frame).encode())

    def _write(self, text: str) -> None:
        self._stream.write(text)
        self._stream.flush()


def _exit_on_signal(number: int, _frame: FrameType | None) -> None:
    """End this process with an exception, so that the canvas restores the terminal."""
    sys.exit(128 + number)
