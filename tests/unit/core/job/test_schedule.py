"""The times of cron expressions, above all at the two ends of daylight saving."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from quaestor_actors.core.job.record import find_handled, mark_handled
from quaestor_actors.core.job.schedule import find_next_scheduled_time

BERLIN = ZoneInfo("Europe/Berlin")
AUTUMN, SPRING = "2026-10-25", "2027-03-28"


def times(schedule, day, zone=BERLIN, *, hours=6):
    """Return the times of a schedule from the midnight of a day on."""
    at = datetime.fromisoformat(day).replace(tzinfo=zone).timestamp() - 1
    end, found = at + hours * 3600, []
    while (at := find_next_scheduled_time(schedule, at, zone)) < end:
        found.append(datetime.fromtimestamp(at, zone).strftime("%H:%M%z")[:-2])
    return found


@pytest.mark.parametrize(
    ("schedule", "day", "expected"),
    [
        ("30 2 * * *", AUTUMN, ["02:30+02"]),
        ("0 30 2 * * *", AUTUMN, ["02:30+02"]),
        ("*/30 2 * * *", AUTUMN, ["02:00+02", "02:30+02"]),
        ("0 */2 * * *", AUTUMN, ["00:00+02", "02:00+02", "04:00+01"]),
        ("30 * * * *", AUTUMN, ["00:30+02", "01:30+02", "02:30+02", "02:30+01", "03:30+01", "04:30+01"]),
        ("30 2 * * *", SPRING, ["03:00+02"]),
        ("*/30 2-3 * * *", SPRING, ["03:00+02", "03:30+02"]),
        ("30 0-23 * * *", SPRING, ["00:30+01", "01:30+01", "03:30+02", "04:30+02", "05:30+02", "06:30+02"]),
    ],
)
def test__ends_of_daylight_saving__run_no_time_of_day_twice_and_leave_none_out(schedule, day, expected):
    assert times(schedule, day) == expected


def test__start_within_the_repeated_hour__does_not_run_the_time_that_has_passed_once():
    second_pass = datetime(2026, 10, 25, 2, 10, tzinfo=BERLIN, fold=1).timestamp()
    found = datetime.fromtimestamp(find_next_scheduled_time("30 2 * * *", second_pass, BERLIN), BERLIN)
    assert found.isoformat() == "2026-10-26T02:30:00+01:00"


@pytest.mark.parametrize("zone", ["Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "America/Havana"])
@pytest.mark.parametrize(("hour", "minute"), [(23, 30), (0, 0), (1, 45), (2, 15)])
def test__daily_job__runs_once_for_each_day_of_a_year(zone, hour, minute):
    zone = ZoneInfo(zone)
    at, found = datetime(2026, 1, 1, tzinfo=zone).timestamp() - 1, []
    for _ in range(365):
        at = find_next_scheduled_time(f"{minute} {hour} * * *", at, zone)
        found.append(at)
    for day, at in enumerate(found):
        wanted = datetime(2026, 1, 1, hour, minute, tzinfo=UTC) + timedelta(days=day)
        late = datetime.fromtimestamp(at, zone).replace(tzinfo=UTC) - wanted
        assert timedelta(0) <= late <= timedelta(hours=1)


def test__leaps_of_the_clock__keep_a_few_periods():
    periods = ()
    for year in range(20):
        periods = mark_handled(periods, year * 3e7, first_open=(year - 1) * 3e7)
    assert len(periods) == 8
    assert find_handled(periods, 19 * 3e7 - 3600) == 19 * 3e7


@pytest.mark.parametrize(
    ("written", "days"),
    [("sat-sun", "6,0"), ("Mon-SUN", "*"), ("1,5-0", "1,5,6,0"), ("fri-sun/2", "5,0"), ("sun-sun", "0"), ("0-0", "0")],
)
def test__range_of_weekdays__may_end_on_sunday(written, days):
    for after in range(1_800_000_000, 1_800_700_000, 86_400):
        found = find_next_scheduled_time(f"0 6 * * {written}", after, BERLIN)
        assert found == find_next_scheduled_time(f"0 6 * * {days}", after, BERLIN)
