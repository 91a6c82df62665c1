"""Options that several verbs share, and their types."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, time, timedelta
from functools import wraps
from pathlib import Path
from typing import Any

import click

from quaestor_actors.errors import QuaestorError

_UNITS_S = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604_800}
_AMOUNT = r"[0-9]{1,9}(?:\.[0-9]{1,9})?"
_UNIT_IN_WORDS = re.compile(r"(?<=\d) *(?:(s)(?:ec|econd)?|(m)in(?:ute)?|(h)(?:r|our)?|(d)ay|(w)eek)s?\b", re.ASCII)
_DURATION = re.compile(rf"-?({_AMOUNT}|(?:{_AMOUNT}[smhdw] ?)+)(?: *ago)?", re.ASCII)
_DURATION_PART = re.compile(rf"({_AMOUNT})([smhdw]?)", re.ASCII)
_TIME_OF_DAY = re.compile(r"(?:(today|yesterday) *)?(\d{1,2}:\d\d(?::\d\d(?:\.\d{1,6})?)?)", re.ASCII)
_SECONDS = re.compile(r"\d{10}(?:\.\d+)?", re.ASCII)
"""Since the epoch."""
_DAYS = {"today": 0, "yesterday": 1}
_FORMS = "write 10m (ago), 03:15, yesterday, or 2026-12-22 03:15"


class Seconds(click.FloatRange):
    """A number of seconds, with any fraction; `nan` and `inf` are refused."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Return the seconds."""
        seconds = float(super().convert(value, param, ctx))
        if not math.isfinite(seconds):
            self.fail(f"{value!r} is not a number of seconds", param, ctx)
        return seconds


def cluster_names(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Return the names of the clusters that run here, for the completion of a shell, which cannot show errors."""
    # Only a shell that completes needs these modules.
    from quaestor_actors.adapters.records import runtime_directory
    from quaestor_actors.system.network.running_clusters import running_in

    try:
        names = [directory.name for directory in running_in(runtime_directory.base_directory(os.environ))]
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
    shell_complete=cluster_names,
    help="Name of the cluster. Required if several are running.",
)


hosts_option = click.option(
    "--hosts",
    metavar="all|HOST,...",
    help="Act on these hosts, one at a time, until one fails. Default: only this host.",
)

carry_option = click.option(
    "--carry", is_flag=True, help="With --hosts: copy this host's configuration files to those hosts."
)


@dataclass(frozen=True, slots=True)
class Moment:
    """A time that somebody has typed."""

    at: float
    """In seconds since the epoch."""
    today: float | None = None
    """If only a time of day was given that is still to come today: that time. `at` is yesterday's."""


@dataclass(frozen=True, slots=True)
class Period:
    """What to show: nothing earlier, and nothing later. In seconds since the epoch; None: without that limit."""

    since: float | None = None
    until: float | None = None

    def __bool__(self) -> bool:
        """Return whether there is a limit."""
        return self.since is not None or self.until is not None

    def has(self, at: float) -> bool:
        """Return whether a time is in the period."""
        return (self.since is None or at >= self.since) and (self.until is None or at <= self.until)


ALWAYS = Period()


def moment_of(text: str, now: datetime) -> Moment:
    """Return the time that a text names.

    Args:
        text: a duration before now (`10m`, `1h30m`), a time of day (`03:15`), a day (`yesterday`, `2026-12-22`), both
            (`yesterday 03:15`, `2026-12-22 03:15`, `Dec 22 03:15:07`), or seconds since the epoch.
        now: the time on this machine's clock, without a zone.

    Raises:
        ValueError: it names none.
    """
    words = text.strip().lower()
    if parts := _DURATION.fullmatch(_UNIT_IN_WORDS.sub(lambda unit: unit[unit.lastindex or 0], words)):
        seconds = sum(float(amount) * _UNITS_S[unit] for amount, unit in _DURATION_PART.findall(parts[1]))
        return Moment(now.timestamp() - seconds)
    if _SECONDS.fullmatch(words):
        return Moment(float(words))
    if words == "now":
        return Moment(now.timestamp())
    if words in _DAYS:
        return Moment(datetime.combine(now - timedelta(days=_DAYS[words]), time()).timestamp())
    if parts := _TIME_OF_DAY.fullmatch(words):
        clock = time.fromisoformat(parts[2] if parts[2].index(":") > 1 else f"0{parts[2]}")
        named = datetime.combine(now - timedelta(days=_DAYS.get(parts[1], 0)), clock)
        if parts[1] or named <= now:
            return Moment(named.timestamp())
        # At one in the morning, 23:15 means last night.
        return Moment((named - timedelta(days=1)).timestamp(), today=named.timestamp())
    return Moment(_date(text.strip(), now).timestamp())


def _date(text: str, now: datetime) -> datetime:
    for form in ("%Y %b %d %H:%M:%S", "%Y %b %d %H:%M", "%Y %b %d"):
        try:
            # As the command itself shows times of other days.
            named = datetime.strptime(f"{now.year} {text}", form)  # noqa: DTZ007 - a time on this machine's clock
        except ValueError:
            continue
        return named if named <= now else named.replace(year=now.year - 1)
    return datetime.fromisoformat(text)


def typed_moment(value: Any) -> Moment:
    """Return the time that somebody has typed, by this machine's clock.

    Raises:
        ValueError: it is none; the message has the possible forms.
    """
    try:
        return moment_of(str(value), datetime.now())  # noqa: DTZ005 - people mean this machine's clock
    except (ValueError, OverflowError, OSError) as error:
        raise ValueError(f"{value!r} is no time; {_FORMS}") from error


class When(click.ParamType):  # type: ignore[type-arg]  # generic only in newer releases of click
    """A time as `moment_of` reads it."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Moment:
        """Return the time."""
        try:
            return typed_moment(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def period_of(since: Moment | None, until: Moment | None, now: float) -> Period:
    """Return the period between two times that somebody has typed.

    Raises:
        click.UsageError: there is no such period.
    """
    begin = None if since is None else since.at
    end = None if until is None else until.at
    if begin is not None and begin > now:
        raise click.UsageError(f"--since is in the future: {_shown(begin)}")
    if begin is not None and until is not None and until.today is not None and until.at < begin:
        # At half past ten in the evening, the hour from 22:00 to 23:00 is that of today.
        end = until.today
    if begin is not None and end is not None and end < begin:
        raise click.UsageError(f"--since {_shown(begin)} is later than --until {_shown(end)}")
    return Period(since=begin, until=end)


def _shown(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%Y-%m-%d %H:%M:%S}"  # noqa: DTZ006 - by this machine's clock


def period_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a verb the options `--since` and `--until`; it gets them as the argument `period`."""

    @wraps(command)
    def with_period(*arguments: Any, since: Moment | None, until: Moment | None, **others: Any) -> Any:
        period = period_of(since, until, datetime.now().timestamp())  # noqa: DTZ005 - the zone does not matter
        if others.get("is_followed") and period.until is not None:
            raise click.UsageError("--follow shows what comes, and --until ends before: choose one of them")
        return command(*arguments, period=period, **others)

    begin = click.option(
        "--since",
        type=When(),
        metavar="WHEN",
        help="Show nothing before this time: 90s, 10m, 2h, 1d (ago), 03:15, yesterday, '2026-12-22 03:15'.",
    )
    end = click.option(
        "--until", type=When(), metavar="WHEN", help="Show nothing after this time. Same formats as --since."
    )
    return begin(end(with_period))
