"""The documented permissions for etcd are sufficient for all features."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest
from support.discovery import discovery
from testbed.cluster import ROOT, WORKER
from testbed.etcd import EtcdCluster, run_etcd
from testbed.floating_hosts import Hosts, run_hosts
from testbed.waiting import wait_until

PASSWORD = "notMuchOfASecret"  # noqa: S105 - of a throw-away etcd
STARTED = f"executablePath: {WORKER}, commandLineArguments: 'Worker {{Port}}', hostName: localhost"
AGENTS = (
    f"- {{agentType: Worker, {STARTED}, serviceNames: [Worker], floating: {{}}}}",
    "- {agentType: LoadBalancer, hostName: 127.0.0.1, ports: [BALANCER_PORT]}",
)


@pytest.fixture
def etcd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[EtcdCluster]:
    """Yield an etcd with the documented user, which all processes of the test use to log in."""
    folder = tmp_path / "etcd"
    folder.mkdir()
    commands = re.findall(
        r"^etcdctl ((?:role|user) .*)$", (ROOT / "docs" / "reference" / "etcd.md").read_text(), re.MULTILINE
    )
    assert len(commands) == 5
    with run_etcd(folder, "--bcrypt-cost", "4") as running:
        for command in ("user add root:root", "user grant-role root root", *commands, "auth enable"):
            running.ctl(*command.replace("user add quaestor", f"user add quaestor:{PASSWORD}").split())
        monkeypatch.setenv("ETCDCTL_USER", "root:root")
        monkeypatch.setenv("QUAESTOR_ETCD_USER", "quaestor")
        monkeypatch.setenv("QUAESTOR_ETCD_PASSWORD", PASSWORD)
        yield running


@pytest.mark.long
@pytest.mark.before_release
def test__floating_members_and_every_command(tmp_path: Path, etcd: EtcdCluster) -> None:
    with run_hosts(tmp_path, etcd, names=("a1", "a2"), ttl_s=4, more_agents=AGENTS) as hosts, ExitStack() as stack:
        clients = [stack.enter_context(discovery(host.balancer_port)) for host in hosts.by_name.values()]
        for client in clients:
            wait_until(client.all_or_nothing, 60, "the worker")
        expect_commands(hosts)
        for host in hosts.by_name.values():
            assert "denied" not in host.output
            assert host.stop() == 0
        assert not etcd.ctl("get", "--prefix", "services/")


def expect_commands(hosts: Hosts) -> None:
    host = hosts["a1"]
    # All hosts run on this machine, so `registry` would need `--host`. It needs none without hosts.
    asking = replace(host, directory=host.directory / "asking")
    asking.directory.mkdir()
    (_, port) = hosts.etcd.nodes[0].endpoint
    asking.write(f"- {{agentType: KeyValueStore, processCount: 0, hostName: 127.0.0.1, ports: [{port}]}}")
    folder = str(asking.directory)
    listed = asking.run("registry", "list", "-c", folder, "-o", "json")
    assert listed.returncode == 0, listed.stderr
    assert "test on " in listed.stdout
    hosts.etcd.ctl("put", "services//Worker/127.0.0.1/1/http", "Worker")
    removed = asking.run("registry", "remove", "Worker", "127.0.0.1:1", "-c", folder)
    assert removed.returncode == 0, removed.stderr
    found = host.run("doctor", "-c", str(host.directory), "--host", "a1").stdout
    assert "denied" not in found
    assert "refuses" not in found
    for name in hosts.by_name:
        assert hosts[name].status()["coordination"]["trouble"] == ""
