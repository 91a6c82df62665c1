"""Options that several commands share, and their types."""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from datetime import datetime
from functools import wraps
from pathlib import Path
from typing import Any

import click

from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.periods import (
    ParsedTime,
    build_period,
    parse_time_argument,
)


class SecondsParamType(click.FloatRange):
    """The click type for a finite number of seconds, which may be fractional."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Parse an option's value as a finite number of seconds."""
        seconds = float(super().convert(value, param, ctx))
        if not math.isfinite(seconds):
            self.fail(f"{value!r} is not a number of seconds", param, ctx)
        return seconds


def complete_cluster_names(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of the running clusters for shell completion, or none if there is an error.

    A shell cannot show errors while it completes.
    """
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


config_option = click.option(
    "-c",
    "--configDir",
    "--config-dir",
    "config_directory",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory of the configuration files. Default: the current directory if it has them, otherwise the sample.",
)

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


hosts_option = click.option(
    "--hosts",
    metavar="all|HOST,...",
    help="Act on these hosts, one at a time, until one fails. Default: only this host.",
)

copy_config_to_hosts_option = click.option(
    "--carry", is_flag=True, help="With --hosts: copy this host's configuration files to those hosts."
)


class TimeParamType(click.ParamType):  # type: ignore[type-arg]  # generic only in newer releases of click
    """The click type of a time, in the formats that `parse_time` parses."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> ParsedTime:
        """Parse an option's value as a time, such as `10m` or `03:15`."""
        try:
            return parse_time_argument(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def add_period_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options `--since` and `--until` to a command, which gets them as the argument `period`."""

    @wraps(command)
    def call_with_parsed_period(
        *arguments: Any, since: ParsedTime | None, until: ParsedTime | None, **others: Any
    ) -> Any:
        try:
            period = build_period(since, until, datetime.now().timestamp())  # noqa: DTZ005 - the zone does not matter
        except ValueError as error:
            raise click.UsageError(str(error)) from error
        if others.get("is_followed") and period.until is not None:
            raise click.UsageError("--follow shows what comes, and --until ends before: choose one of them")
        return command(*arguments, period=period, **others)

    begin = click.option(
        "--since",
        type=TimeParamType(),
        metavar="WHEN",
        help="Show nothing before this time: 90s, 10m, 2h, 1d (ago), 03:15, yesterday, '2026-12-22 03:15'.",
    )
    end = click.option(
        "--until", type=TimeParamType(), metavar="WHEN", help="Show nothing after this time. Same formats as --since."
    )
    return begin(end(call_with_parsed_period))
