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
    """Print a listing again and again: in place on a terminal, if it is for people, and otherwise appended.

    The interval counts from the end of a poll. Only the error of the first poll is raised.
    """
    if screen().is_terminal and form.is_human_readable:
        _watch_in_place(fetch_listing, form, interval_s=interval_s, screen=screen)
    for listing in OutageReporter(lambda: "it", print_with_time).poll(fetch_listing, interval_s):
        size = screen()
        text = render_listing(listing, form, width=size.width, has_colours=size.has_colours, is_compact=True)
        if form.is_human_readable:
            text = _add_remarks(text, listing, size.width)
        click.echo(_add_separator(text, form), color=size.has_colours)
    raise AssertionError("only a signal ends the loop")


def _watch_in_place(
    fetch_listing: ListingFetcher, form: OutputFormat, *, interval_s: float, screen: Callable[[], TerminalProperties]
) -> NoReturn:
    listing, last_error = fetch_listing(), ""
    with FullScreenDisplay(sys.stdout) as canvas:
        while True:
            size = screen()
            # A terminal with a character in its last column would clear that character with the rest of the line.
            width = None if size.width is None else size.width - 1
            frame = _add_remarks(
                render_listing(listing, form, width=width, has_colours=size.has_colours), listing, width
            )
            remark = last_error or f"every {interval_s:g} s, Ctrl+C ends this"
            heading = render_line(((f"{_format_now()}  {remark}", None),), width=width, has_colours=False)
            canvas.draw_text(frame, heading=heading, height=size.height or 0)
            time.sleep(interval_s)
            try:
                listing, last_error = fetch_listing(), ""
            except QuaestorError as error:
                last_error = f"this is the last answer: {error}"
    raise AssertionError("only a signal ends the loop")


def _add_remarks(text: str, listing: OutputListing[Any], width: int | None) -> str:
    remarks = (render_line(((remark, None),), width=width, has_colours=False) for remark in listing.remarks)
    return "\n".join((*([text] if text else []), *remarks))


def _add_separator(text: str, form: OutputFormat) -> str:
    if form.is_human_readable:
        return f"{datetime.now().astimezone().isoformat(timespec='seconds')}\n{text}\n"
    return f"{text}\n" if form is OutputFormat.TSV else text


def _format_now() -> str:
    return f"{datetime.now().astimezone():%H:%M:%S}"


def print_with_time(text: str) -> None:
    """Print a line on standard error, after the time of day."""
    click.echo(f"{_format_now()} {text}", err=True)
