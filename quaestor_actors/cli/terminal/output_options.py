"""The options of every list: its form, its colours, and whether it is shown again and again."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from typing import Any, TypeVar

import click

from quaestor_actors.cli.options import Seconds
from quaestor_actors.cli.terminal.screen import ColourChoice, Screen, screen_of
from quaestor_actors.operations.views.listing import Form, ShownList, rendered

Row = TypeVar("Row")

OLDER_NAME = "text"
"""The former name of the form `table`; `-o` still accepts it."""


class FormType(click.Choice):  # type: ignore[type-arg]  # generic only in newer releases of click
    """The forms, and the older name of `table`."""

    def __init__(self, *forms: Form) -> None:
        super().__init__([form.value for form in forms], case_sensitive=False)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Form:
        """Return the form."""
        return Form(super().convert(Form.TABLE.value if value == OLDER_NAME else value, param, ctx))


@dataclass(frozen=True, slots=True, kw_only=True)
class Output:
    """The values of these options, and the functions that follow them."""

    form: Form
    colour: ColourChoice
    is_watched: bool = False
    interval_s: float = 0.0

    def show(self, look: Callable[[], ShownList[Row]]) -> ShownList[Row]:
        """Show a list once and return it, or show it again and again until Ctrl+C.

        Raises:
            QuaestorError: from `look`.
        """
        if self.is_watched:
            # Only --watch needs this module.
            from quaestor_actors.cli.terminal.watch_mode import watch

            watch(look, self.form, interval_s=self.interval_s, screen=self.screen)
        listing = look()
        screen = self.screen()
        text = rendered(listing, self.form, width=screen.width, has_colours=screen.has_colours)
        if text:
            click.echo(text, color=screen.has_colours)
        if self.form.is_for_people:
            for note in listing.notes:
                click.echo(note, err=True)
        return listing

    def screen(self) -> Screen:
        """Return the present size and colours of standard output."""
        return screen_of(sys.stdout, self.colour, os.environ)


def output_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a verb the options; it gets their values as the argument `output`."""
    return _form_options(_watch_options(_with_output(command)))


def output_options_of_constants(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a verb the options without --watch: its list does not change, or the verb follows changes itself."""
    return _form_options(_with_output(command))


def _with_output(command: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(command)
    def with_output(
        *arguments: Any, form: Form, color: str, is_watched: bool = False, interval_s: float = 0.0, **others: Any
    ) -> Any:
        output = Output(form=form, colour=ColourChoice(color), is_watched=is_watched, interval_s=interval_s)
        return command(*arguments, output=output, **others)

    return with_output


def _form_options(command: Callable[..., Any]) -> Callable[..., Any]:
    form = click.option(
        "-o",
        "--output",
        "form",
        type=FormType(*Form),
        default=Form.TABLE.value,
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


def _watch_options(command: Callable[..., Any]) -> Callable[..., Any]:
    is_watched = click.option("-w", "--watch", "is_watched", is_flag=True, help="Refresh the output until Ctrl+C.")
    interval = click.option(
        "--interval",
        "interval_s",
        type=Seconds(min=0.1, max=86400),
        default=2.0,
        show_default=True,
        metavar="S",
        help="With --watch: seconds between refreshes.",
    )
    return is_watched(interval(command))
