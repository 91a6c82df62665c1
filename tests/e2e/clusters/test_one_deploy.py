"""Two commands that change several hosts, with a real etcd."""

import subprocess
from contextlib import ExitStack

import pytest
from support.directories import point_at
from testbed.etcd import run_etcd
from testbed.host_cluster import all_joined, make_hosts
from testbed.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]

MIGRATE = "basename $(pwd -P) >> {0}/journal; while test -e {0}/hold; do sleep 0.1; done"


@pytest.fixture
def hosts(tmp_path):
    """Yield two hosts that run v1, and have v2."""
    (tmp_path / "migrate.sh").write_text(MIGRATE.format(tmp_path))
    (tmp_path / "etcd").mkdir()
    with run_etcd(tmp_path / "etcd") as etcd, ExitStack() as stack:
        address, port = etcd.nodes[0].endpoint
        agents = f"""
            - {{agentType: KeyValueStore, hostName: {address}, ports: [{port}], processCount: 0}}
            - {{agentType: Migrate, executablePath: sh, commandLineArguments: {tmp_path}/migrate.sh, probe: none,
                workingDirectory: ., restart: temporary, floating: {{}}}}
            - {{agentType: Web, executablePath: sleep, commandLineArguments: '1000', probe: none, workingDirectory: .,
                settleSeconds: 0.2, dependsOn: {{Migrate: completed}}}}
        """
        addresses = ("127.0.0.1", "127.0.0.2")
        made = make_hosts(tmp_path, addresses=addresses, agents=agents, cluster_extra="applyChanges: manual")
        for host in made:
            stack.callback(host.clean_up)
            file = host.directory / "quaestor.cluster.config.yml"
            for name in ("v1", "v2"):
                (host.directory / name).mkdir()
                (host.directory / name / file.name).write_text(file.read_text())
            point_at(host.directory / "current", "v1")
            host.start_launcher("cluster", "-c", host.directory / "current", "--host", host.host)
        wait_until(lambda: all_joined(made) and made[0].run("wait").returncode == 0, what="both hosts")
        yield made


def test__deploy__keeps_a_second_one_out__until_its_command_is_killed(hosts, tmp_path):
    first, second = hosts
    (tmp_path / "hold").touch()
    point_at(first.directory / "current", "v2")
    command = [first.program, "apply", "--hosts", "all", "--yes"]
    with subprocess.Popen(command, env=first.environment) as deploy:
        wait_until(lambda: deploy.poll() is not None or "v2" in (tmp_path / "journal").read_text(), what="the step")
        refusals = [host.run("rollback", "--hosts", "all", "--yes") for host in hosts]
        deploy.kill()
    assert [(each.returncode, "is under way" in each.stderr) for each in refusals] == [(5, True)] * 2
    (tmp_path / "hold").unlink()
    wait_until(lambda: "--carry` on a1 to give its release to all" in second.run("hosts").stdout, what="the remedy")
    backwards = second.run("apply", "--hosts", "all", "--yes")
    assert (backwards.returncode, "a1 has moved on" in backwards.stderr) == (5, True)
    assert first.run("apply", "--hosts", "all", "--yes").returncode == 0
    assert (tmp_path / "journal").read_text().split() == ["v1", "v2"]


def test__canary__is_promoted_from_another_host(hosts):
    first, second = hosts
    point_at(first.directory / "current", "v2")
    assert first.run("apply", "--canary", "1", "--yes").returncode == 0
    promoted = second.run("promote", "--hosts", "all", "--yes")
    assert (promoted.returncode, (second.directory / "current").readlink().name) == (0, "v2"), promoted.stderr
