"""Shows a waiting command's progress, as one updated line on a terminal or one line per change elsewhere."""

from __future__ import annotations

import shutil
from datetime import datetime
from typing import TextIO

from quaestor_actors.operations.views.text import escape_unprintable, truncate

_CLEAR_LINE = "\r\x1b[K"


class ProgressReporter:
    def __init__(self, stream: TextIO, *, updates_in_place: bool) -> None:
        """`updates_in_place` is for a terminal, on which the line can be overwritten."""
        self._stream = stream
        self._updates_in_place = updates_in_place
        self._last_message = ""
        self._has_line_to_clear = False

    def show(self, change: str, *, left_s: float | None = None, next_step: str = "") -> None:
        """Report what a command is waiting for.

        Args:
            change: gets a line of its own whenever it differs from the last one.
            left_s: the time until the command gives up, or None if it never does.
            next_step: what happens next, and when. This and the time left change all the time.
        """
        if self._updates_in_place:
            # A character in the last column would wrap the line.
            width = shutil.get_terminal_size().columns - 1
            left = "" if left_s is None else f"{left_s:.0f} s left: "
            text = escape_unprintable(f"{left}{change}{f'; {next_step}' if next_step else ''}")
            self._write(f"{_CLEAR_LINE}{truncate(text, width)}")
            self._has_line_to_clear = True
        elif change != self._last_message:
            now = datetime.now().astimezone()
            self._write(f"{now:%H:%M:%S} {escape_unprintable(change)}\n")
        self._last_message = change

    def clear(self) -> None:
        if self._has_line_to_clear:
            self._has_line_to_clear = False
            self._write(_CLEAR_LINE)

    def _write(self, text: str) -> None:
        self._stream.write(text)
        self._stream.flush()
