"""A floating one-off step on real hosts with a real etcd: one run for all of them, at the start and in changes."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from testbed.etcd import run_etcd
from testbed.host_cluster import PATIENCE_S, HostCluster, make_hosts, start_hosts
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

MIGRATE = """
echo "migrate $1 $PLACE" >> journal
while test -e "hold-$1"; do sleep 0.1; done
if test -e "fail-$1"; then echo "error: no such column" >&2; exit 3; fi
echo "migrated $1" >> journal
"""
WEB = 'echo "web $1" >> journal; exec sleep 1000'


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[list[HostCluster]]:
    """Yield two hosts that run the first release."""
    (tmp_path / "migrate.sh").write_text(MIGRATE)
    (tmp_path / "web.sh").write_text(WEB)
    (tmp_path / "etcd").mkdir()
    with run_etcd(tmp_path / "etcd") as etcd:
        address, port = etcd.nodes[0].endpoint
        common = f"executablePath: {shutil.which('sh')}, workingDirectory: {tmp_path}, probe: none"
        agents = f"""
            - {{agentType: KeyValueStore, hostName: {address}, ports: [{port}], processCount: 0, leaseTtlSeconds: 5}}
            - {{agentType: Migrate, {common}, commandLineArguments: migrate.sh v1, restart: transient, floating: {{}}}}
            - {{agentType: Web, {common}, commandLineArguments: web.sh v1, settleSeconds: 0.2,
                clusterShutdownAction: Kill, dependsOn: {{Migrate: completed}}}}
        """
        made = make_hosts(
            tmp_path, addresses=("127.0.0.1", "127.0.0.2"), agents=agents, cluster_extra="applyChanges: automatic"
        )
        try:
            for host in made:
                host.environment_extra["PLACE"] = host.host
            start_hosts(made)
            yield made
        finally:
            for host in made:
                host.clean_up()


def save(host: HostCluster, old: str, new: str) -> None:
    file, draft = host.directory / "quaestor.cluster.config.yml", host.directory / "draft"
    draft.write_text(file.read_text().replace(f".sh {old}", f".sh {new}"))
    draft.rename(file)


def test__two_hosts__share_each_run_its_failure_and_the_loss_of_its_host(
    hosts: list[HostCluster], tmp_path: Path
) -> None:
    a1, a2 = hosts

    def read(version: str) -> list[str]:
        lines = (tmp_path / "journal").read_text().splitlines()
        return [line.replace(f" {version}", "") for line in lines if f" {version}" in line]

    def begin_on_both(old: str, new: str) -> None:
        (tmp_path / f"hold-{new}").touch()
        save(a1, old, new)
        wait_until(lambda: read(new), PATIENCE_S, "the run on a1")
        save(a2, old, new)
        wait_until(
            lambda: "waits for the run on a1" in a2.members()["Migrate/1@a2"]["reason"], PATIENCE_S, "a2 to wait"
        )

    wait_until(lambda: read("v1")[1:] == ["migrated", "web", "web"], PATIENCE_S, "the first release")

    (tmp_path / "fail-v2").touch()
    begin_on_both("v1", "v2")
    (tmp_path / "hold-v2").unlink()
    for host in hosts:
        wait_until(lambda host=host: "rolled back" in host.run("history").stdout, PATIENCE_S, "the rollback")
    assert "failed on a1: error: no such column; exited with code 3" in a2.run("history", "2").stdout
    assert read("v2") == ["migrate a1"]

    (tmp_path / "fail-v2").unlink()
    answer = a2.run("apply", "--hosts", "all", "--yes")
    assert answer.returncode == 0, answer.stderr
    assert read("v2") == ["migrate a1", "migrate a2", "migrated", "web", "web"]

    answer = a1.run("rollback", "--yes")
    assert answer.returncode == 0, answer.stderr
    assert read("v1")[1:] == ["migrated", "web", "web", "web"]

    begin_on_both("v2", "v3")
    a1.cut_power()
    (tmp_path / "hold-v3").unlink()
    wait_until(lambda: "web" in read("v3"), PATIENCE_S, "the third release on a2")
    assert read("v3") == ["migrate a1", "migrate a2", "migrated", "web"]
