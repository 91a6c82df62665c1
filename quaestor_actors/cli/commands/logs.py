"""`quaestor logs`: show the output of members, also while nothing runs."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable

import click

from quaestor_actors.cli.options import cluster_option, period_options
from quaestor_actors.cli.shell_completion import selector_names
from quaestor_actors.cli.terminal.screen import ColourChoice, screen_of
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.host_records import HostRecords
from quaestor_actors.operations.queries.output_of_hosts import (
    FEW_LINES,
    LINES,
    Lines,
    OutputOfHosts,
    documents,
    usual_count,
)
from quaestor_actors.operations.queries.records import (
    choice_among,
    log_directory_of,
    records_of,
)
from quaestor_actors.operations.remarks import remark
from quaestor_actors.operations.views.text import NOTHING, clock_time, moment, shown_in_terminal

_AT_ONCE = 65536
"""Bytes. One write for each line would take most of the time."""


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=selector_names)
@click.option("-f", "--follow", "is_followed", is_flag=True, help="Keep showing new lines until Ctrl+C.")
@click.option(
    "-n",
    "--lines",
    "--tail",
    "count",
    type=click.IntRange(min=0),
    metavar="N",
    help=f"Show only the last N lines of each member. Default: {LINES}, or {FEW_LINES} without SELECTOR, "
    "or all with --since or --until.",
)
@click.option("--all", "is_all", is_flag=True, help="Show all stored lines.")
@period_options
@click.option(
    "-t",
    "--times/--no-times",
    "--timestamps",
    "has_times",
    default=None,
    help="Start each line with its time. Default: only in a terminal.",
)
@click.option(
    "-o",
    "--output",
    "form",
    type=click.Choice(["text", "json"], case_sensitive=False),
    default="text",
    show_default=True,
    help="With json, each line is an object with time, member and text.",
)
@cluster_option
def logs(
    selectors: tuple[str, ...],
    name: str | None,
    *,
    period: Period,
    is_followed: bool,
    count: int | None,
    is_all: bool,
    has_times: bool | None,
    form: str,
) -> None:
    """Show the standard output and standard error of members, including rotated files.

    SELECTOR is a member (Worker/2) or an agent (Worker, Worker/*). It covers all hosts unless you name one
    (Worker/2@a3). Without SELECTOR, the command shows the last lines of all members.

    Lines of several members are sorted by time, and start with the member's name. Members write their log files
    directly, and quaestor checks the files every second. So a line gets the time of the last write in the same second.

    Example: quaestor logs Worker/2 --since 03:15
    """
    if is_all:
        count = None
    elif count is None:
        count = usual_count(selectors, period)
    directory = log_directory_of(name)
    if name is None and (choice := choice_among(directory)):
        remark(choice)
    try:
        output = OutputOfHosts(directory, records_of(directory.name), selectors, count=count, period=period)
    except NotRunningError as error:
        remark(f"this is the output of this host alone ({error})")
        output = OutputOfHosts(directory, HostRecords(), selectors, count=count, period=period)
    writer = Writer(output.members, is_json=form == "json", has_times=has_times)
    writer.write(output.newest(has_times=writer.needs_times, is_followed=is_followed))
    while is_followed:
        if not output.behind:
            time.sleep(output.poll_s)
        for lines in output.added():
            writer.write([lines])


class Writer:
    """Writes lines of members to standard output, with the members' names if there are several."""

    def __init__(self, members: Iterable[str], *, is_json: bool = False, has_times: bool | None = None) -> None:
        """Take the names of all members, and the form of the lines; `has_times` None: as standard output needs it."""
        names = list(members)
        self._width = max(map(len, names)) if len(names) > 1 else 0
        self._is_for_terminal = screen_of(sys.stdout, ColourChoice.AUTO, os.environ).is_terminal
        self._is_json = is_json
        self._has_times = self._is_for_terminal if has_times is None else has_times
        self.needs_times = is_json or self._has_times or self._width > 0
        """Whether the lines need their times, or their order."""

    def write(self, found: Iterable[Lines]) -> None:
        """Write lines; a terminal gets them without control characters."""
        ready: list[bytes] = []
        length = 0
        for lines in found:
            if lines.texts:
                ready.append(self._drawn(lines))
                length += len(ready[-1])
            if length > _AT_ONCE:
                self._echo(ready)
                ready, length = [], 0
        if ready:
            self._echo(ready)

    def _echo(self, ready: list[bytes]) -> None:
        data = b"".join(ready)
        click.echo(data.decode() if self._is_for_terminal else data, nl=False, color=True)

    def _drawn(self, lines: Lines) -> bytes:
        if self._is_json:
            return documents(lines).encode()
        prefix = f"{lines.member:{self._width}} | " if self._width else ""
        start = (f"{self._time(lines.at)} {prefix}" if self._has_times else prefix).encode()
        texts = lines.texts
        if self._is_for_terminal:
            texts = [shown_in_terminal(text.decode(errors="replace")).encode() for text in texts]
        return start + (b"\n" + start).join(texts) + b"\n"

    def _time(self, at: float | None) -> str:
        if at is None:
            return f"{NOTHING:8}" if self._is_for_terminal else NOTHING
        return clock_time(at) if self._is_for_terminal else moment(at)
