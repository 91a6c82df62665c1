"""The command-line options for the output of every listing: format, colours and `--watch`."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import wraps
from typing import Any, TypeVar

import click

from quaestor_actors.cli.options import SecondsParamType
from quaestor_actors.cli.terminal.screen import ColourChoice, TerminalProperties, inspect_screen
from quaestor_actors.operations.views.listing import OutputFormat, OutputListing, render_listing
from quaestor_actors.util.data_classes import dataclass

Row = TypeVar("Row")

OLD_TABLE_NAME = "text"
"""The previous name of the format `table`; `-o` still accepts it."""


class OutputFormatType(click.Choice):  # type: ignore[type-arg]  # generic only in newer releases of click
    """The click type of `-o`, which accepts the output formats and the legacy name of `table`."""

    def __init__(self, *forms: OutputFormat) -> None:
        super().__init__([form.value for form in forms], case_sensitive=False)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> OutputFormat:
        return OutputFormat(super().convert(OutputFormat.TABLE.value if value == OLD_TABLE_NAME else value, param, ctx))


@dataclass(frozen=True, slots=True, kw_only=True)
class OutputOptions:
    output_format: OutputFormat
    colour_choice: ColourChoice
    is_watch_mode: bool = False
    interval_s: float = 0.0

    def show(self, fetch_listing: Callable[[], OutputListing[Row]]) -> OutputListing[Row]:
        """Print a listing once and return it; with --watch, refresh it until Ctrl+C."""
        if self.is_watch_mode:
            # Only --watch needs this module.
            from quaestor_actors.cli.terminal.watch_mode import watch_listing

            watch_listing(fetch_listing, self.output_format, interval_s=self.interval_s, screen=self.measure_screen)
        listing = fetch_listing()
        screen = self.measure_screen()
        text = render_listing(listing, self.output_format, width=screen.width, has_colours=screen.has_colours)
        if text:
            click.echo(text, color=screen.has_colours)
        if self.output_format.is_human_readable:
            for remark in listing.remarks:
                click.echo(remark, err=True)
        return listing

    def measure_screen(self) -> TerminalProperties:
        """Return the current size and colour support of standard output."""
        return inspect_screen(sys.stdout, self.colour_choice, os.environ)


def add_output_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the output options to a command, which gets their values as the argument `output`."""
    return _add_format_options(_add_watch_options(_pass_as_output(command)))


def add_static_output_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the output options except --watch, for a command that prints once or refreshes by itself."""
    return _add_format_options(_pass_as_output(command))


def _pass_as_output(command: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(command)
    def call(
        *arguments: Any,
        form: OutputFormat,
        color: str,
        is_watched: bool = False,
        interval_s: float = 0.0,
        **others: Any,
    ) -> Any:
        output = OutputOptions(
            output_format=form, colour_choice=ColourChoice(color), is_watch_mode=is_watched, interval_s=interval_s
        )
        return command(*arguments, output=output, **others)

    return call


def _add_format_options(command: Callable[..., Any]) -> Callable[..., Any]:
    form = click.option(
        "-o",
        "--output",
        "form",
        type=OutputFormatType(*OutputFormat),
        default=OutputFormat.TABLE.value,
        show_default=True,
        help="Output format.",
    )
    color = click.option(
        "--color",
        type=click.Choice([each.value for each in ColourChoice], case_sensitive=False),
        default=ColourChoice.AUTO.value,
        show_default=True,
        help="When to colour the states.",
    )
    return form(color(command))


def _add_watch_options(command: Callable[..., Any]) -> Callable[..., Any]:
    is_watched = click.option("-w", "--watch", "is_watched", is_flag=True, help="Refresh the output until Ctrl+C.")
    interval = click.option(
        "--interval",
        "interval_s",
        type=SecondsParamType(min=0.1, max=86400),
        default=2.0,
        show_default=True,
        metavar="S",
        help="With --watch: seconds between refreshes.",
    )
    return is_watched(interval(command))
