"""Hosts of different versions, as during an upgrade that goes from host to host."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.directories import point_at
from support.project_files import build_release_prefix, unpack_release
from testbed.host_cluster import HostCluster, all_joined, make_hosts, start_hosts
from testbed.waiting import wait_until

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


@pytest.mark.parametrize("version", ["0.3.0", "0.4.0"])
def test__host_of_an_earlier_release__works_with_the_others(tmp_path, two, version):
    first, second = two
    second.prefix = build_release_prefix(unpack_release(version, tmp_path / "released"))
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


@pytest.mark.before_release
def test__host_of_0_3_0__gets_a_release_once_its_link_is_moved(tmp_path, request):
    agents = "- {agentType: Web, executablePath: sleep, commandLineArguments: '1000', workingDirectory: ., probe: none}"
    first, second = hosts = make_hosts(
        tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=agents, cluster_extra="applyChanges: manual"
    )
    second.prefix = build_release_prefix(unpack_release("0.3.0", tmp_path / "released"))
    for host in hosts:
        request.addfinalizer(host.clean_up)
        for name in ("v1", "v2"):
            (host.directory / name).mkdir()
            shutil.copy(host.directory / "quaestor.cluster.config.yml", host.directory / name)
        point_at(host.directory / "current", "v1")
        host.start_launcher("cluster", "-c", host.directory / "current", "--host", host.host)
    wait_until(lambda: all_joined(hosts) and first.run("wait").returncode == 0, what="both hosts")

    def run(command):
        code = first.run(command, "--hosts", "all", "--yes").returncode
        return code, [Path(f"/proc/{each['pid']}/cwd").readlink().name for each in first.members().values()]

    point_at(first.directory / "current", "v2")
    assert run("apply") == (5, ["v1", "v1"])
    point_at(second.directory / "current", "v2")
    assert run("apply") == (0, ["v2", "v2"])
    assert run("rollback") == (0, ["v1", "v1"])
