"""`quaestor logs`: show the output of members, even if the cluster is not running."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from quaestor_actors.cli.options import RenamedOption, add_period_options, cluster_option, declare_lines_option
from quaestor_actors.cli.shell_completion import complete_selectors
from quaestor_actors.cli.terminal.screen import ColourChoice, inspect_screen
from quaestor_actors.core.member.newest_lines import OutputLines
from quaestor_actors.operations.exit_codes import ExitCode
from quaestor_actors.operations.periods import Period
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.output_of_hosts import (
    DEFAULT_LINE_COUNT,
    LINE_COUNT_WITHOUT_SELECTOR,
    AllHostsOutputReader,
    OutputFilter,
    choose_line_count,
    encode_json_lines,
    select_matching,
)
from quaestor_actors.operations.queries.records import explain_choice, find_log_directory, read_on_all_hosts
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.views.text import MISSING, format_clock_time, format_timestamp, sanitize_for_terminal

if TYPE_CHECKING:
    from quaestor_actors.adapters.output.search_process import SearchProcess

_WRITE_BUFFER_BYTES = 65536
"""A write for each line would take most of the time."""


@click.command()
@click.argument("selectors", nargs=-1, metavar="[SELECTOR]...", shell_complete=complete_selectors)
@click.option("-f", "--follow", "is_followed", is_flag=True, help="Keep showing new lines until Ctrl+C.")
@declare_lines_option(
    help=f"Show only the last N lines of each member. Default: {DEFAULT_LINE_COUNT}, "
    f"or {LINE_COUNT_WITHOUT_SELECTOR} without SELECTOR and --grep, or all with --since or --until.",
)
@click.option("--all", "is_all", is_flag=True, help="Show all stored lines.")
@click.option(
    "-g",
    "--grep",
    "patterns",
    multiple=True,
    metavar="PATTERN",
    help="Show only the lines that match this regular expression. -n then counts matching lines. "
    "Without a match, the exit code is 1.",
)
@click.option("-i", "--ignore-case", "ignores_case", is_flag=True, help="With --grep: ignore the case of letters.")
@click.option(
    "-F", "--fixed-strings", "is_fixed_string", is_flag=True, help="With --grep: search for PATTERN as it stands."
)
@add_period_options
@click.option(
    "-t",
    "--times/--no-times",
    "has_times",
    cls=RenamedOption,
    old_spellings=["--timestamps"],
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
def logs(  # noqa: PLR0913 - one for each option
    selectors: tuple[str, ...],
    name: str | None,
    *,
    period: Period,
    is_followed: bool,
    count: int | None,
    is_all: bool,
    patterns: tuple[str, ...],
    ignores_case: bool,
    is_fixed_string: bool,
    has_times: bool | None,
    form: str,
) -> None:
    """Show the standard output and standard error of members, including rotated files.

    SELECTOR is a member (Worker/2) or an agent (Worker, Worker/*). It covers all hosts unless you name one
    (Worker/2@a3). Without SELECTOR, the command shows the last lines of all members.

    Lines of several members are sorted by time, and start with the member's name. The log files have no times,
    so quaestor checks the files every second. A line gets the time of the last write in the same second.

    Example: quaestor logs Worker --since 03:15 --grep 'timeout|refused'
    """
    if len(patterns) > 1:
        raise click.UsageError("--grep takes one pattern; 'A|B' finds the lines with either, without --fixed-strings")
    pattern = patterns[0] if patterns else None
    if pattern is None and (ignores_case or is_fixed_string):
        raise click.UsageError(f"{'--ignore-case' if ignores_case else '--fixed-strings'} needs --grep PATTERN")
    process, line_filter = None, None
    if pattern is not None:
        process = _start_search(pattern, ignores_case=ignores_case, is_fixed_string=is_fixed_string)
        line_filter = OutputFilter(process=process, is_count_implicit=count is None, is_following=is_followed)
    if is_all:
        count = None
    elif count is None:
        count = choose_line_count(selectors, period, is_search=pattern is not None)
    output = _open_output(name, selectors, count, period, line_filter)
    writer = LogLineWriter(output.members, is_json=form == "json", has_times=has_times)
    found = output.read_newest(has_times=writer.needs_times, is_following=is_followed)
    writer.write(found)
    while is_followed:
        if not (output.members_behind or output.is_behind_hosts):
            time.sleep(output.poll_interval_s)
        for lines in output.read_new_lines():
            writer.write(select_matching(process, [lines]))
    if pattern is not None and not found:
        raise click.exceptions.Exit(ExitCode.FAILED)


def _start_search(text: str, *, ignores_case: bool, is_fixed_string: bool) -> SearchProcess:
    """Start a search process that ends with the command."""
    from quaestor_actors.adapters.output.search_process import SearchProcess
    from quaestor_actors.core.member.log_search import InvalidPatternError, LogPattern

    pattern = LogPattern(text=text, ignores_case=ignores_case, is_fixed_string=is_fixed_string)
    process = click.get_current_context().with_resource(SearchProcess(pattern))
    try:
        process.check_pattern()
    except InvalidPatternError as error:
        raise click.BadParameter(str(error), param_hint="'--grep'") from error
    return process


def _open_output(
    name: str | None, selectors: tuple[str, ...], count: int | None, period: Period, line_filter: OutputFilter | None
) -> AllHostsOutputReader:
    directory = find_log_directory(name)
    if name is None and (choice := explain_choice(directory)):
        emit_remark(choice)

    def open_with(records: RemoteLogFetcher) -> AllHostsOutputReader:
        return AllHostsOutputReader(directory, records, selectors, count=count, period=period, line_filter=line_filter)

    return read_on_all_hosts(directory.name, open_with, fallback="this is the output of this host alone")


class LogLineWriter:
    """Writes members' log lines to standard output, prefixed with the member's name if there are several."""

    def __init__(self, members: Iterable[str], *, is_json: bool = False, has_times: bool | None = None) -> None:
        """If `has_times` is None, lines have timestamps only in a terminal."""
        names = list(members)
        self._name_width = max(map(len, names)) if len(names) > 1 else 0
        self._is_for_terminal = inspect_screen(sys.stdout, ColourChoice.AUTO, os.environ).is_terminal
        self._is_json = is_json
        self._has_times = self._is_for_terminal if has_times is None else has_times
        self.needs_times = is_json or self._has_times or self._name_width > 0
        """For display, or for sorting."""

    def write(self, found: Iterable[OutputLines]) -> None:
        ready: list[bytes] = []
        length = 0
        for lines in found:
            if lines.texts:
                ready.append(self._format_lines(lines))
                length += len(ready[-1])
            if length > _WRITE_BUFFER_BYTES:
                self._flush(ready)
                ready, length = [], 0
        if ready:
            self._flush(ready)

    def _flush(self, ready: list[bytes]) -> None:
        data = b"".join(ready)
        click.echo(data.decode() if self._is_for_terminal else data, nl=False, color=True)

    def _format_lines(self, lines: OutputLines) -> bytes:
        if self._is_json:
            return encode_json_lines(lines).encode()
        prefix = f"{lines.member:{self._name_width}} | " if self._name_width else ""
        start = (f"{self._format_time(lines.written_at)} {prefix}" if self._has_times else prefix).encode()
        texts = lines.texts
        if self._is_for_terminal:
            texts = [sanitize_for_terminal(text.decode(errors="replace")).encode() for text in texts]
        return start + (b"\n" + start).join(texts) + b"\n"

    def _format_time(self, at: float | None) -> str:
        if at is None:
            return f"{MISSING:8}" if self._is_for_terminal else MISSING
        return format_clock_time(at) if self._is_for_terminal else format_timestamp(at)
