"""The limits from which on measured values are problems."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from quaestor_actors.core.diagnosis.problems import (
    MAX_CLOCK_SKEW_S,
    Severity,
    check_certificate_expiry,
    check_clock_skew,
    check_descriptor_limit,
)
from quaestor_actors.core.diagnosis.versions import check_etcd_version, check_package_version


@pytest.mark.parametrize(
    ("offset_s", "uncertainty_s", "expected"),
    [
        (MAX_CLOCK_SKEW_S, 0.0, None),
        (-MAX_CLOCK_SKEW_S, 0.0, None),
        (MAX_CLOCK_SKEW_S + 0.1, 0.0, "2 s ahead of"),
        (-90.0, 1.0, "90 s behind"),
        (3.0, 1.5, None),
    ],
)
def test__clock__is_a_problem_beyond_the_measurement_error(
    offset_s: float, uncertainty_s: float, expected: str | None
) -> None:
    found = check_clock_skew(offset_s, uncertainty_s=uncertainty_s, where="a:1")
    assert (found is None) if expected is None else (found is not None and expected in found.what)


def test__descriptors__as_many_as_members_may_need() -> None:
    assert check_descriptor_limit(306, members=10, where="x") is None
    found = check_descriptor_limit(305, members=10, where="x")
    assert found is not None
    assert (found.severity, found.what) == (
        Severity.ERROR,
        "at most 305 open files are allowed, and 10 members may need 306",
    )


@pytest.mark.parametrize(
    ("installed", "fits"),
    [("1.76.0", True), ("1.77.0rc1", True), ("2.0", True), ("1.75.9", False), ("1.8.0", False), (None, False)],
)
def test__package__must_be_new_enough(installed: str | None, *, fits: bool) -> None:
    found = check_package_version("grpcio", installed=installed, needed=(1, 76, 0), where="x", format_command=str)
    assert (found is None) == fits


@pytest.mark.parametrize(
    ("version", "faults", "remedy"),
    [
        ("3.3.27", 2, "3.4.31"),
        ("3.4.20", 2, "3.4.31"),
        ("3.4.30", 1, "3.4.31"),
        ("3.5.0-rc.1", 3, "3.5.13"),
        ("3.5.1", 3, "3.5.13"),
        ("3.5.4", 2, "3.5.13"),
        ("3.5.12", 1, "3.5.13"),
    ],
)
def test__etcd__with_known_bugs__is_a_problem_with_the_fixed_version(version: str, faults: int, remedy: str) -> None:
    found = check_etcd_version(version, where="a:1")
    assert found is not None
    assert (found.severity, found.what.count(";") + 1) == (Severity.WARNING, faults)
    assert found.what.startswith(f"etcd {version} has known bugs: ")
    assert f"etcd {remedy} or later" in found.remedy


@pytest.mark.parametrize("version", ["3.4.31", "3.5.13", "3.6.0-alpha.0", "4.0.0", "", "unknown"])
def test__etcd__without_known_bugs__is_no_problem(version: str) -> None:
    assert check_etcd_version(version, where="a:1") is None


@pytest.mark.parametrize(
    ("valid_days", "left_days", "severity"),
    [
        (1, 0.11, None),
        (1, 0.09, Severity.WARNING),
        (90, 9.1, None),
        (90, 8.9, Severity.WARNING),
        (3650, 31, None),
        (3650, 29, Severity.WARNING),
        (90, 0, Severity.ERROR),
        (90, -400, Severity.ERROR),
    ],
)
def test__certificate__is_a_problem_when_it_should_be_renewed(
    valid_days: float, left_days: float, severity: Severity | None
) -> None:
    ends = datetime(2030, 1, 31, 12, 5, tzinfo=UTC)
    begins, now = ends - timedelta(days=valid_days), ends - timedelta(days=left_days)
    found = check_certificate_expiry(begins, ends, now=now, file="/a.pem")
    assert (found and found.severity) == severity
    assert found is None or found.what.endswith("on 2030-01-31 at 12:05 UTC")
