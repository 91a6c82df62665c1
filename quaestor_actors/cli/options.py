"""Options that several commands share, and their types."""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Sequence
from datetime import datetime
from functools import partial, wraps
from pathlib import Path
from typing import Any

import click

from quaestor_actors.errors import ConflictError, QuaestorError
from quaestor_actors.operations.periods import ParsedTime, build_period, parse_time_argument


class SecondsParamType(click.FloatRange):
    """The click type for a finite number of seconds, which may be fractional."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        seconds = float(super().convert(value, param, ctx))
        if not math.isfinite(seconds):
            self.fail(f"{value!r} is not a number of seconds", param, ctx)
        return seconds


def parse_with(parse: Callable[[str], object]) -> Callable[[click.Context, click.Parameter, str | None], object]:
    """Return the callback of a parameter for a parser that raises `ValueError`.

    As a `type`, the parser would lose its message in click 8.1.
    """

    def callback(_context: click.Context, _parameter: click.Parameter, text: str | None) -> object:
        try:
            return None if text is None else parse(text)
        except ValueError as error:
            raise click.BadParameter(str(error)) from None

    return callback


def complete_cluster_names(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """A shell cannot show errors while it completes, so there are no names after one."""
    # Only a shell that completes needs these modules.
    from quaestor_actors.adapters.records import runtime_directory
    from quaestor_actors.transport.running_clusters import list_running_clusters

    try:
        names = [
            directory.name
            for directory in list_running_clusters(runtime_directory.find_runtime_base_directory(os.environ))
        ]
    except QuaestorError:
        return []
    return [name for name in names if name.startswith(incomplete)]


class RenamedOption(click.Option):
    """An option that also has old spellings. They keep working, and neither the help nor an error shows them."""

    def __init__(self, declarations: Sequence[str], *, old_spellings: Sequence[str], **attributes: Any) -> None:
        super().__init__(declarations, **attributes)
        self.old_spellings = tuple(old_spellings)
        self._shown = click.Option(declarations, **attributes)
        self.opts += old_spellings

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        return self._shown.get_help_record(ctx)

    def get_error_hint(self, ctx: Any) -> str:
        return self._shown.get_error_hint(ctx)


declare_config_directory_option = partial(
    click.option, "-c", "--config-dir", cls=RenamedOption, old_spellings=["--configDir"], metavar="DIR"
)
"""Declares `-c`, given the name of its parameter, its type and its help."""

declare_lines_option = partial(
    click.option,
    "-n",
    "--lines",
    "count",
    cls=RenamedOption,
    old_spellings=["--tail"],
    type=click.IntRange(min=0),
    metavar="N",
)
"""Declares `-n`, given its help."""

declare_timeout_option = partial(
    click.option, "--timeout", "timeout_s", type=SecondsParamType(min=0, max=86400), metavar="S"
)
"""Declares `--timeout`, given its default and its help."""

config_directory_option = declare_config_directory_option(
    "config_directory",
    type=click.Path(path_type=Path),
    help=(
        "Directory of the configuration files. Default: the current directory if it has them, "
        "otherwise the built-in sample."
    ),
)

running_config_directory_option = declare_config_directory_option(
    "config_directory",
    type=click.Path(path_type=Path),
    help="Directory of the configuration files. Default: the current directory if it has them, "
    "otherwise that of the running cluster.",
)


def add_config_and_cluster_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `-c` and `--cluster` to a command that reads a configuration. It gets either as `config_directory`."""

    @wraps(command)
    def call(*, config_directory: Path | None, cluster: str | None, **others: Any) -> Any:
        if cluster is not None:
            if config_directory is not None:
                raise click.UsageError(
                    "-c names a directory, --cluster that of a running cluster: give only one of them"
                )
            config_directory = _find_directory(cluster)
        return command(config_directory=config_directory, **others)

    cluster = click.option(
        "--cluster",
        metavar="NAME",
        shell_complete=complete_cluster_names,
        help="Read the configuration files of this running cluster.",
    )
    return running_config_directory_option(cluster(call))


def _find_directory(name: str) -> Path:
    from quaestor_actors.adapters.records.launchers import find_config_directory
    from quaestor_actors.transport.running_clusters import find_cluster_of_user

    found = find_config_directory(os.environ, find_cluster_of_user(os.environ, name).name)
    if found is None:
        raise ConflictError(f"the cluster {name!r} has recorded no configuration file; name its directory with -c")
    return found


host_option = click.option(
    "--host",
    metavar="NAME",
    help="This machine's name among the configured hosts. Default: the host whose address this machine has.",
)

cluster_option = click.option(
    "--cluster",
    "name",
    metavar="NAME",
    shell_complete=complete_cluster_names,
    help="Name of the cluster. Required if several are running.",
)


def pass_cluster_to_subcommand(name: str | None) -> None:
    """Let a group's subcommand have the `--cluster` that stands before it."""
    context = click.get_current_context()
    if name is not None and context.invoked_subcommand is not None:
        context.default_map = {context.invoked_subcommand: {"name": name}}


hosts_option = click.option(
    "--hosts",
    metavar="all|HOST,...",
    help="Act on these hosts, one at a time, until one fails. Default: only this host.",
)

copy_config_to_hosts_option = click.option(
    "--carry", is_flag=True, help="With --hosts: copy this host's configuration files to those hosts."
)


def add_period_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options `--since` and `--until` to a command, which gets them as the argument `period`."""

    @wraps(command)
    def call(*arguments: Any, since: ParsedTime | None, until: ParsedTime | None, **others: Any) -> Any:
        try:
            period = build_period(since, until, datetime.now().timestamp())  # noqa: DTZ005 - the zone does not matter
        except ValueError as error:
            raise click.UsageError(str(error)) from error
        if others.get("is_followed") and period.until is not None:
            raise click.UsageError("--follow and --until exclude each other: give only one of them")
        return command(*arguments, period=period, **others)

    begin = click.option(
        "--since",
        callback=parse_with(parse_time_argument),
        metavar="WHEN",
        help="Show nothing before this time: 90s, 10m, 2h, 1d (ago), 03:15, yesterday, '2026-12-22 03:15'.",
    )
    end = click.option(
        "--until",
        callback=parse_with(parse_time_argument),
        metavar="WHEN",
        help="Show nothing after this time. Same formats as --since.",
    )
    return begin(end(call))
