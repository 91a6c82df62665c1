"""The times that people type at --since and --until."""

from __future__ import annotations

from datetime import UTC, datetime

import click
import pytest

from quaestor_actors.cli.options import parse_with
from quaestor_actors.operations.periods import Period, build_period, parse_time, parse_time_argument

NOW = datetime(2026, 12, 22, 10, 30)  # noqa: DTZ001 - by the clock of the machine that runs the test


def at(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("90", "2026-12-22 10:28:30"),
        ("90s", "2026-12-22 10:28:30"),
        ("1.5m", "2026-12-22 10:28:30"),
        ("2h", "2026-12-22 08:30"),
        ("1d", "2026-12-21 10:30"),
        ("1h30m", "2026-12-22 09:00"),
        ("10m ago", "2026-12-22 10:20"),
        ("-10m", "2026-12-22 10:20"),
        ("10 min ago", "2026-12-22 10:20"),
        ("10 Minutes", "2026-12-22 10:20"),
        ("1 hour 30 minutes ago", "2026-12-22 09:00"),
        ("2 days ago", "2026-12-20 10:30"),
        ("now", "2026-12-22 10:30"),
        ("today", "2026-12-22"),
        ("yesterday", "2026-12-21"),
        ("yesterday 3:15", "2026-12-21 03:15"),
        ("3:15", "2026-12-22 03:15"),
        ("03:15:07", "2026-12-22 03:15:07"),
        # Last night.
        ("23:15", "2026-12-21 23:15"),
        ("2026-12-20", "2026-12-20"),
        (" 2026-12-20 03:15 ", "2026-12-20 03:15"),
        ("2026-12-20T03:15:07.5", "2026-12-20 03:15:07.5"),
        ("2026-12-20T03:15:07Z", "2026-12-20 03:15:07+00:00"),
        ("2026-12-20T03:15:07+02:00", "2026-12-20 03:15:07+02:00"),
        ("Dec 20 03:15:07", "2026-12-20 03:15:07"),
        ("Dec 31", "2025-12-31"),
    ],
)
def test__time__is_understood(text: str, meant: str) -> None:
    assert parse_time(text, NOW).epoch_s == at(meant)


def test__seconds_since_the_epoch__are_understood() -> None:
    assert parse_time("1766373300", NOW).epoch_s == datetime(2025, 12, 22, 3, 15, tzinfo=UTC).timestamp()


@pytest.mark.parametrize(
    "text", ["", "m", "nan", "1h30", "25:00", "tomorrow", "2026-13-01", "0001-01-01", "1y", "٣m", "1 month ago", "ago"]
)
def test__no_time__is_refused_with_the_forms(text: str) -> None:
    with pytest.raises(
        click.BadParameter, match=r"is not a time; write 10m \(ago\), 03:15, yesterday, or 2026-12-22 03:15"
    ):
        parse_with(parse_time_argument)(None, None, text)


@pytest.mark.parametrize(
    ("since", "until", "meant"),
    [
        ("02:00", "03:00", ("2026-12-22 02:00", "2026-12-22 03:00")),
        ("23:00", "01:00", ("2026-12-21 23:00", "2026-12-22 01:00")),
        ("23:00", "23:30", ("2026-12-21 23:00", "2026-12-21 23:30")),
        # It is half past ten.
        ("10:00", "11:00", ("2026-12-22 10:00", "2026-12-22 11:00")),
        ("yesterday", "03:15", ("2026-12-21", "2026-12-22 03:15")),
    ],
)
def test__period__of_times_of_day(since: str, until: str, meant: tuple[str, str]) -> None:
    found = build_period(parse_time(since, NOW), parse_time(until, NOW), NOW.timestamp())
    assert found == Period(since=at(meant[0]), until=at(meant[1]))


@pytest.mark.parametrize(
    ("since", "until", "message"),
    [
        ("03:00", "02:00", "--since 2026-12-22 03:00:00 is later than --until 2026-12-22 02:00:00"),
        ("2026-12-23", "now", "--since is in the future: 2026-12-23 00:00:00"),
    ],
)
def test__impossible_period__is_refused(since: str, until: str, message: str) -> None:
    with pytest.raises(ValueError, match="--since") as caught:
        build_period(parse_time(since, NOW), parse_time(until, NOW), NOW.timestamp())
    assert str(caught.value) == message
