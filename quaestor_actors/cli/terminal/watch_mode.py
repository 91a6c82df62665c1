"""Refreshes a listing at an interval, until Ctrl+C."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any, NoReturn

import click

from quaestor_actors.cli.terminal.screen import FullScreenDisplay, TerminalProperties
from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.queries.outage import OutageReporter
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing, render_line, render_listing

ListingFetcher = Callable[[], OutputListing[Any]]


def watch_listing(
    fetch_listing: ListingFetcher, form: OutputFormat, *, interval_s: float, screen: Callable[[], TerminalProperties]
) -> NoReturn:
    """Print a listing repeatedly, redrawing it in place on a terminal and appending it elsewhere.

    Args:
        fetch_listing: returns the list.
        form: the output format; only the human-readable ones are drawn in place.
        interval_s: the seconds from the end of one poll to the next.
        screen: returns the current size and colours of the output.

    Raises:
        QuaestorError: the first poll failed. After a later failure, it tries again until a poll succeeds.
        KeyboardInterrupt: Ctrl+C.
    """
    if screen().is_terminal and form.is_human_readable:
        _watch_by_redrawing_screen(fetch_listing, form, interval_s=interval_s, screen=screen)
    for listing in OutageReporter(lambda: "it", print_with_time).poll(fetch_listing, interval_s):
        size = screen()
        text = render_listing(listing, form, width=size.width, has_colours=size.has_colours, is_compact=True)
        if form.is_human_readable:
            text = _append_listing_remarks_to_text(text, listing, size.width)
        click.echo(_add_separator_between_refreshes(text, form), color=size.has_colours)
    raise AssertionError("only a signal ends the loop")


def _watch_by_redrawing_screen(
    fetch_listing: ListingFetcher, form: OutputFormat, *, interval_s: float, screen: Callable[[], TerminalProperties]
) -> NoReturn:
    listing, last_error = fetch_listing(), ""
    with FullScreenDisplay(sys.stdout) as canvas:
        while True:
            size = screen()
            # A terminal with a character in its last column would clear that character with the rest of the line.
            width = None if size.width is None else size.width - 1
            frame = _append_listing_remarks_to_text(
                render_listing(listing, form, width=width, has_colours=size.has_colours), listing, width
            )
            remark = last_error or f"every {interval_s:g} s, Ctrl+C ends this"
            heading = render_line(((f"{_format_current_time()}  {remark}", None),), width=width, has_colours=False)
            canvas.draw_text_with_heading(frame, heading=heading, height=size.height or 0)
            time.sleep(interval_s)
            try:
                listing, last_error = fetch_listing(), ""
            except QuaestorError as error:
                last_error = f"this is the last answer: {error}"
    raise AssertionError("only a signal ends the loop")


def _append_listing_remarks_to_text(text: str, listing: OutputListing[Any], width: int | None) -> str:
    remarks = (render_line(((remark, None),), width=width, has_colours=False) for remark in listing.remarks)
    return "\n".join((*([text] if text else []), *remarks))


def _add_separator_between_refreshes(text: str, form: OutputFormat) -> str:
    """Add a separator to a repeated listing: a timestamp for tables, and an empty line for TSV.

    Other formats get none.
    """
    if form.is_human_readable:
        return f"{datetime.now().astimezone().isoformat(timespec='seconds')}\n{text}\n"
    return f"{text}\n" if form is OutputFormat.TSV else text


def _format_current_time() -> str:
    return f"{datetime.now().astimezone():%H:%M:%S}"


def print_with_time(text: str) -> None:
    """Print a line on standard error, after the time of day."""
    click.echo(f"{_format_current_time()} {text}", err=True)
