"""A new configuration goes from host to host."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.host_cluster import PATIENCE_S, HostCluster, make_hosts, start_hosts
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

FILE = "quaestor.cluster.config.yml"


def agent(version: str, condition: str = "true") -> str:
    """Return an agent whose process ends at once where a condition of the shell does not hold."""
    return f"""
- agentType: Service
  executablePath: {shutil.which("sh")}
  commandLineArguments: "-c '{condition} && exec sleep 1000{version}'"
  processCount: 2
  probe: none
  settleSeconds: 1
  clusterShutdownAction: Kill
"""


@pytest.fixture
def three(tmp_path: Path) -> Iterator[list[HostCluster]]:
    """Yield three hosts that run the first version, and change only when an operator asks for it."""
    hosts = make_hosts(tmp_path, agents=agent("1"), cluster_extra="applyChanges: manual")
    for host in hosts:
        host.environment_extra["PLACE"] = host.host
    try:
        start_hosts(hosts)
        yield hosts
    finally:
        for host in hosts:
            host.clean_up()


def versions(host: HostCluster) -> list[str]:
    """Return the versions that the members of a host run."""
    lines = (" ".join(process.cmdline()) for process in host.relatives())
    return sorted(line.removeprefix("sleep 1000") for line in lines if line.startswith("sleep 1000"))


def change(host: HostCluster, new: str) -> None:
    """Change the file of one host."""
    file = host.directory / FILE
    text = file.read_text()
    file.write_text(text[: text.index("\n- agentType")] + new)


def test__configuration_goes_from_host_to_host__until_one_fails(three: list[HostCluster]) -> None:
    first, second, third = three
    change(second, agent("2"))
    answer = second.run("apply", "--hosts", "all", "--carry", "--yes")
    assert answer.returncode == 0, answer.stderr
    told = [line for line in answer.stdout.splitlines() if "in force" in line]
    assert told == [f"{host}: configuration 2 is in force" for host in ("a2", "a1", "a3")]
    assert [versions(host) for host in three] == [["2", "2"]] * 3
    assert len({(host.directory / FILE).read_bytes() for host in three}) == 1

    change(first, agent("3", "test $PLACE != a2"))
    answer = first.run("apply", "--hosts", "all", "--carry", "--yes")
    assert answer.returncode == 1
    assert "a2 has failed: configuration 3 failed, and 2 is in force again" in answer.stderr
    assert "a1: back on release" in answer.stderr
    wait_until(lambda: versions(second) == ["2", "2"], PATIENCE_S, "the second host to be as before")
    assert [versions(host) for host in (first, third)] == [["2", "2"]] * 2
    answer = third.run("rollback", "1", "--hosts", "all", "--yes")
    assert (answer.returncode, [versions(host) for host in three]) == (0, [["1", "1"]] * 3), answer.stderr
