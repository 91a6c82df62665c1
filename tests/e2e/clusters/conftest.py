"""Real clusters, which end after their test or file, also after a failure."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.cluster import Cluster, make_cluster
from testbed.waiting import wait_until


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Yield a configured cluster of two workers and a balancer, not started."""
    made = make_cluster(tmp_path)
    yield made
    made.clean_up()


@pytest.fixture
def running(cluster: Cluster) -> Cluster:
    """Return a running cluster; all members serve."""
    cluster.launch()
    return cluster


@pytest.fixture(scope="module")
def _cluster_of_file(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    made = make_cluster(tmp_path_factory.mktemp("shared"))
    try:
        made.launch()
        yield made
    finally:
        made.clean_up()


@pytest.fixture
def shared(_cluster_of_file: Cluster) -> Cluster:
    """Return the running cluster that the tests of a file share, once it has recovered from the previous one."""

    def is_whole() -> bool:
        status = _cluster_of_file.status_or_none() or {"actors": [], "members": []}
        states = [each["state"] for each in (*status["actors"], *status["members"])]
        return states == ["running"] * 6 + ["serving"] * 2

    wait_until(is_whole, what="the cluster to be whole")
    return _cluster_of_file


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the figures that tests have measured."""
    for report in terminalreporter.getreports("passed"):
        for name, value in report.user_properties:
            if name == "figures":
                terminalreporter.write_line(str(value))
