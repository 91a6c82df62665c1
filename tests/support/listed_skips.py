"""In CI a skipped test fails, unless its reason stands here. So a program that is missing cannot leave CI green."""

from __future__ import annotations

import os
from collections.abc import Generator

import pytest

VARIABLE = "QUAESTOR_ONLY_LISTED_SKIPS"

LISTED = {
    # Another stage of CI runs these.
    "it needs etcd 3.4: make test-debian-etcd",
    "it is about the bugs of etcd 3.5.1",
    # CI runs as root.
    "root reads everything",
    # A part of a contract that only other classes have.
    "this is not a KeyedRanking",
    # What the kernel or the network of a machine lacks cannot be installed.
    "no IPv6 here",
    "this machine has only loopback addresses",
    "this machine has no address outside",
    "this machine allows no core dumps",
    "this machine has cgroup v2 with the memory controller: see tests/e2e/limits",
    "the temporary directory is not on a disk",
}


def _fail_unless_listed(report: pytest.TestReport | pytest.CollectReport) -> None:
    if os.environ.get(VARIABLE) and report.skipped:
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if reason not in LISTED:
            report.outcome, report.longrepr = "failed", f"skipped, and {__file__} does not list the reason: {reason}"


@pytest.hookimpl(wrapper=True, tryfirst=True, specname="pytest_runtest_makereport")
def pytest_check_test() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    _fail_unless_listed(report := (yield))
    return report


@pytest.hookimpl(wrapper=True, specname="pytest_make_collect_report")
def pytest_check_file() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    _fail_unless_listed(report := (yield))
    return report
