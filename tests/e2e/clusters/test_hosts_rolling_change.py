"""Hosts of different versions, as during an upgrade that goes from host to host."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.project_files import build_release_prefix, unpack_release
from testbed.host_cluster import HostCluster, make_hosts, start_hosts

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


@pytest.fixture
def two(tmp_path: Path) -> Iterator[list[HostCluster]]:
    """Yield two hosts that have not started."""
    hosts = make_hosts(tmp_path, addresses=("127.0.0.1", "127.0.0.2"))
    try:
        yield hosts
    finally:
        for host in hosts:
            host.clean_up()


def test__host_of_the_previous_release__works_with_the_others(tmp_path, two):
    first, second = two
    second.prefix = build_release_prefix(unpack_release("0.5.0", tmp_path / "released"))
    start_hosts(two)
    for host, member in ((first, "Sleeper/1@a2"), (second, "Sleeper/1@a1")):
        answer = host.run("restart", member)
        assert (answer.returncode, answer.stdout) == (0, f"restart {member}: serving\n"), answer.stderr
        assert host.run("events", member).stdout.count("Sleeper/1") >= 2
        assert "here is pid" in host.run("logs", member).stdout
        assert host.run("scale", f"Sleeper@{member[-2:]}", "2").returncode == 0
    answer = first.run("calls")
    assert (answer.returncode, "left out: a2, whose version" in answer.stderr) == (0, True), answer.stderr
    log = second.directory / "log" / second.name / "Sleeper-1.log"
    log.write_text("hit 0\n" + "other\n" * 50_000 + "hit 1\nother\n")
    answer = first.run("logs", "Sleeper/1@a2", "--grep", "hit")
    assert (answer.stdout, "lines of Sleeper/1@a2 are missing" in answer.stderr) == ("hit 0\nhit 1\n", False), (
        answer.stderr
    )
