"""Shows a list again and again, until Ctrl+C."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any, NoReturn

import click

from quaestor_actors.cli.terminal.screen import Canvas, Screen
from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.queries.outage import Outage
from quaestor_actors.operations.views.listing import Form, ShownList, drawn_line, rendered

Look = Callable[[], ShownList[Any]]


def watch(look: Look, form: Form, *, interval_s: float, screen: Callable[[], Screen]) -> NoReturn:
    """Show a list at each interval: in place on a terminal, elsewhere one list below the other.

    Args:
        look: returns the list.
        form: of the list; only the forms for people are drawn in place.
        interval_s: from the end of one look to the next.
        screen: returns the present size and colours of the output.

    Raises:
        QuaestorError: the first look failed. After a later failure, it tries again until a look succeeds.
        KeyboardInterrupt: Ctrl+C.
    """
    first = look()
    if screen().is_terminal and form.is_for_people:
        _watch_in_place(first, look, form, interval_s=interval_s, screen=screen)
    _watch_below(first, look, form, interval_s=interval_s, screen=screen)


def _watch_in_place(
    first: ShownList[Any], look: Look, form: Form, *, interval_s: float, screen: Callable[[], Screen]
) -> NoReturn:
    listing, trouble = first, ""
    with Canvas(sys.stdout) as canvas:
        while True:
            size = screen()
            # A terminal with a letter in its last column would clear that letter with the rest of the line.
            width = None if size.width is None else size.width - 1
            shown = _with_notes(rendered(listing, form, width=width, has_colours=size.has_colours), listing, width)
            remark = trouble or f"every {interval_s:g} s, Ctrl+C ends this"
            heading = drawn_line(((f"{_now()}  {remark}", None),), width=width, has_colours=False)
            canvas.draw(shown, heading=heading, height=size.height or 0)
            time.sleep(interval_s)
            try:
                listing, trouble = look(), ""
            except QuaestorError as error:
                trouble = f"this is the last answer: {error}"
    raise AssertionError("only a signal ends the loop")


def _watch_below(
    first: ShownList[Any], look: Look, form: Form, *, interval_s: float, screen: Callable[[], Screen]
) -> NoReturn:
    outage = Outage(lambda: "it", _say)
    listing: ShownList[Any] | None = first
    while True:
        if listing is not None:
            outage.is_over()
            size = screen()
            text = rendered(listing, form, width=size.width, has_colours=size.has_colours, is_compact=True)
            if form.is_for_people:
                text = _with_notes(text, listing, size.width)
            click.echo(_separated(text, form), color=size.has_colours)
        time.sleep(interval_s)
        try:
            listing = look()
        except QuaestorError as error:
            listing = None
            outage.begins(str(error))


def _with_notes(text: str, listing: ShownList[Any], width: int | None) -> str:
    notes = (drawn_line(((note, None),), width=width, has_colours=False) for note in listing.notes)
    return "\n".join((*([text] if text else []), *notes))


def _separated(text: str, form: Form) -> str:
    """Return one of several lists: for people with the time, tables with an empty line; documents need neither."""
    if form.is_for_people:
        return f"{datetime.now().astimezone().isoformat(timespec='seconds')}\n{text}\n"
    return f"{text}\n" if form is Form.TSV else text


def _now() -> str:
    return f"{datetime.now().astimezone():%H:%M:%S}"


def _say(text: str) -> None:
    click.echo(f"{_now()} {text}", err=True)
