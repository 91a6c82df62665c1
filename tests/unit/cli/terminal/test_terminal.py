"""The properties of a command's output, and drawing in place."""

from __future__ import annotations

import io
import os
import pty
import signal
from collections.abc import Iterator

import pytest

from quaestor_actors.cli.terminal.screen import ColourChoice, FullScreenDisplay, inspect_screen


@pytest.fixture
def tty() -> Iterator[io.TextIOWrapper]:
    """Return a terminal without a size."""
    controller, terminal = pty.openpty()
    with os.fdopen(terminal, "w") as stream:
        yield stream
    os.close(controller)


def test__no_terminal__has_no_width_and_no_colours() -> None:
    screen = inspect_screen(io.StringIO(), ColourChoice.AUTO, {"TERM": "xterm"})
    assert (screen.is_terminal, screen.width, screen.has_colours) == (False, None, False)


def test__terminal__without_a_size__has_the_usual_one(tty: io.TextIOWrapper) -> None:
    screen = inspect_screen(tty, ColourChoice.AUTO, {"TERM": "xterm"})
    assert (screen.is_terminal, screen.width, screen.height, screen.has_colours) == (True, 80, 24, True)


@pytest.mark.parametrize(
    ("environ", "choice", "has_colours"),
    [
        ({"TERM": "xterm", "NO_COLOR": "1"}, ColourChoice.AUTO, False),
        ({"TERM": "xterm", "NO_COLOR": ""}, ColourChoice.AUTO, True),
        ({"TERM": "dumb"}, ColourChoice.AUTO, False),
        ({}, ColourChoice.AUTO, False),
        ({"TERM": "dumb", "NO_COLOR": "1"}, ColourChoice.ALWAYS, True),
        ({"TERM": "xterm"}, ColourChoice.NEVER, False),
    ],
)
def test__colours(tty: io.TextIOWrapper, environ: dict[str, str], choice: ColourChoice, *, has_colours: bool) -> None:
    assert inspect_screen(tty, choice, environ).has_colours is has_colours


def test__colour_always__also_off_a_terminal() -> None:
    assert inspect_screen(io.StringIO(), ColourChoice.ALWAYS, {}).has_colours


def test__dumb_terminal__has_a_width_but_no_drawing(tty: io.TextIOWrapper) -> None:
    screen = inspect_screen(tty, ColourChoice.AUTO, {"TERM": "dumb"})
    assert (screen.is_terminal, screen.width) == (False, 80)


def test__canvas__draws_with_one_write_and_restores_the_terminal() -> None:
    stream = io.StringIO()
    with FullScreenDisplay(stream) as canvas:
        entered = len(stream.getvalue())
        canvas.draw_text("a\nb", heading="now", height=10)
        assert stream.getvalue()[entered:] == "\x1b[Hnow\x1b[K\n\x1b[K\na\x1b[K\nb\x1b[K\x1b[J"
        before = len(stream.getvalue())
    assert stream.getvalue()[before:] == "\x1b[H\x1b[J\x1b[?7h\x1b[?25h\x1b[?1049la\nb\n"


def test__canvas__counts_lines_that_do_not_fit() -> None:
    stream = io.StringIO()
    with FullScreenDisplay(stream) as canvas:
        canvas.draw_text("1\n2\n3\n4", height=3)
        assert "2\x1b[K\n(2 more lines)" in stream.getvalue()
        assert "3\x1b[K" not in stream.getvalue()


def test__canvas__fills_the_terminal_and_leaves_another_text() -> None:
    stream = io.StringIO()
    with FullScreenDisplay(stream) as canvas:
        entered = len(stream.getvalue())
        canvas.draw_lines(["a", "b"], render_final_text=lambda: "kept")
        assert stream.getvalue()[entered:] == "\x1b[H\x1b[Ka\n\x1b[Kb"
    assert stream.getvalue().endswith("\x1b[?1049lkept\n")


def test__canvas__restores_the_terminal_after_an_error() -> None:
    stream = io.StringIO()
    before = signal.getsignal(signal.SIGTERM)

    def fail() -> None:
        with FullScreenDisplay(stream) as canvas:
            canvas.draw_text("a", height=10)
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        fail()
    assert stream.getvalue().endswith("\x1b[?1049la\n")
    assert signal.getsignal(signal.SIGTERM) == before
