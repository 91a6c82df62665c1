"""The local time zone is the one that the C library reads from TZ."""

from __future__ import annotations

import subprocess
from datetime import datetime

import pytest

from quaestor_actors.util.time_zone import load_time_zone, load_zone_of_tz_variable


@pytest.mark.parametrize(
    "value",
    [
        *("Asia/Tokyo", ":Asia/Tokyo", ":/usr/share/zoneinfo/Asia/Tokyo", "/usr/share/zoneinfo/Europe/Berlin"),
        *("JST-9", "UTC+3", "<+0545>-5:45", "CET-1CEST,M3.5.0,M10.5.0/3", "AEST-10AEDT,M10.1.0,M4.1.0/3"),
    ],
)
def test__value_of_tz__gives_the_times_that_date_prints(monkeypatch, value):
    monkeypatch.setenv("TZ", value)
    times, form = range(1_800_000_000, 1_830_000_000, 1_000_000), "%F %T %Z"
    dates = "".join(f"@{at}\n" for at in times)
    expected = subprocess.check_output(["date", "-f", "-", f"+{form}"], input=dates, text=True).splitlines()
    assert [f"{datetime.fromtimestamp(at, load_time_zone(None)):{form}}" for at in times] == expected


@pytest.mark.parametrize(
    "value", ["", "Europe/Berlim", "/etc/passwd", "/dev/zero", "/etc", "JST-99", "CET-1CEST", "ABC1DEF,M13,M1"]
)
def test__value_that_is_no_zone__gives_none(value):
    assert load_zone_of_tz_variable(value) is None
