"""One machine grows to three with `hosts admit` and `join`, and shrinks with `hosts remove`."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest
from e2e.clusters.etcd_hosts import PATIENCE_S, EtcdHosts, address_of
from testbed.cluster import Cluster
from testbed.etcd import run_etcd
from testbed.host_cluster import make_hosts
from testbed.ports import free_port
from testbed.waiting import wait_until

from quaestor_actors.adapters.records.runtime_directory import find_launcher_pid
from quaestor_actors.transport.routing import open_routed_connection

pytestmark = pytest.mark.long


class GrowingCluster(EtcdHosts):
    """Hosts that start by `quaestor join`."""

    def run(self, host: str, *arguments: str, code: int = 0, stdin: str = "") -> subprocess.CompletedProcess[str]:
        cluster = self.running.setdefault(
            host, Cluster(directory=self._directory / host, worker_ports=(), balancer_port=0)
        )
        self._is_secured[host] = True
        cluster.directory.mkdir(exist_ok=True)
        done = subprocess.run(
            [cluster.program, *arguments, "--timeout", "150"],
            env=cluster.environment,
            cwd=cluster.directory,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done

    def admit(self, host: str, *, on: str = "a1") -> str:
        options = "--own-name", on, "--admin-port", str(self._admin_port)
        return self.run(on, "hosts", "admit", host, address_of(host), *options).stdout.split()[2]

    def connect_silently(self):
        return open_routed_connection((address_of("a1"), self._admin_port), "join", timeout_s=PATIENCE_S)

    def find_launcher(self, host: str) -> int | None:
        return find_launcher_pid(self._directory / host / "run" / "test")

    def cut_power(self, *hosts: str) -> None:
        for host in hosts:
            if pid := self.find_launcher(host):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            wait_until(lambda host=host: not self._kill_relatives(host), PATIENCE_S, f"the end of {host}")
        super().cut_power(*hosts)

    def _kill_relatives(self, host: str) -> bool:
        for process in (left := self.running[host].relatives()):
            with suppress(ProcessLookupError):
                os.kill(process.pid, signal.SIGKILL)
        return bool(left)

    def expect_value(self, host: str) -> None:
        assert wait_until(lambda: self.ctl(host, "get", "key", "--print-value-only"), PATIENCE_S, "a read") == "value\n"


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[GrowingCluster]:
    with closing(GrowingCluster(tmp_path)) as made:
        yield made


@pytest.mark.timeout(900)
@pytest.mark.before_release
def test__one_machine__grows_to_three_with_its_data_and_shrinks(hosts: GrowingCluster, tmp_path: Path) -> None:
    hosts.settings = {"applyChanges": "manual"}
    hosts.launch("a1", ())
    (tmp_path / "a1" / "cookie").unlink()
    wait_until(lambda: hosts.ctl("a1", "put", "key", "value"), PATIENCE_S, "a write")
    hosts.run("a1", "wait")

    token = hosts.admit("a2")
    os.kill(root := hosts.running["a1"].actor_pid("root"), signal.SIGKILL)
    wait_until(lambda: hosts.running["a1"].actor_is_replaced("root", root), PATIENCE_S, "a new tree")
    with hosts.connect_silently():
        hosts.run("a2", "join", "-", stdin=f"quaestor join {token}\n")
    assert hosts.run("a2", "join", token).stdout == "a2 has joined test\n"
    assert "used already" in hosts.run("a2", "join", token, "-c", "other", code=5).stderr

    revoked = hosts.admit("a3")
    hosts.run("a2", "hosts", "remove", "a3")
    token = hosts.admit("a3", on="a2")
    assert "does not know this token" in hosts.run("a3", "join", revoked, code=5).stderr
    hosts.run("a3", "join", token)
    hosts.expect_members("a1", ["a1", "a2", "a3"])
    hosts.expect_value("a3")

    hosts.run("a1", "hosts", "drain", "a3")
    assert "a3 is drained" in hosts.run("a1", "hosts", "remove", "a2", code=5).stderr
    hosts.cut_power("a3")
    wait_until(lambda: "lost" in hosts.running["a1"].run("hosts").stdout, PATIENCE_S, "the loss of a3")
    assert "is this host" in hosts.run("a1", "hosts", "remove", "a1", code=5).stderr
    assert "majority" in hosts.run("a1", "hosts", "remove", "a2", code=5).stderr
    hosts.run("a1", "hosts", "remove", "a3")
    assert "rotate-cookie" in hosts.run("a2", "hosts", "remove", "a1").stdout
    assert "nothing to remove" in hosts.run("a2", "hosts", "remove", "a1").stdout
    wait_until(lambda: not hosts.running["a1"].relatives(), PATIENCE_S, "the stop of a1")
    hosts.expect_members("a2", ["a2"])
    hosts.expect_value("a2")

    (keyring := tmp_path / "a1" / "cookie.test.a1.keyring").touch(mode=0o600)
    assert "the previous one is" in hosts.run("a1", "join", hosts.admit("a1", on="a2")).stdout
    hosts.expect_value("a1")
    assert not keyring.exists()
    assert "drained" not in hosts.running["a1"].run("hosts").stdout


@pytest.mark.timeout(400)
def test__external_etcd__must_be_the_same_on_the_new_host(tmp_path: Path) -> None:
    agents = '- {agentType: KeyValueStore, processCount: 0, endpoints: ["{env:STORE}"]}\n'
    (first,) = make_hosts(tmp_path, addresses=["127.0.0.1"], agents=agents)
    new = Cluster(directory=tmp_path / "new", worker_ports=(), balancer_port=0)
    for name in ("new", "shared", "other"):
        (tmp_path / name).mkdir()

    def run(host: Cluster, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [host.program, *arguments], env=host.environment, capture_output=True, text=True, check=False
        )

    with run_etcd(tmp_path / "shared") as shared, run_etcd(tmp_path / "other") as other:
        for host, etcd in ((first, shared), (new, other)):
            host.environment_extra["STORE"] = "{}:{}".format(*etcd.nodes[0].endpoint)
        try:
            first.launch()
            wait_until(lambda: shared.ctl("get", "quaestor/clusters/many/agreement"), PATIENCE_S, "its keys")
            admitted = run(first, "hosts", "admit", "a2", "127.0.0.2", "--admin-port", str(free_port()))
            assert admitted.returncode == 0, admitted.stderr
            command = (*admitted.stdout.split()[1:], "--no-start", "-c", new.directory)
            assert "probably another one; nothing was started" in run(new, *command).stderr
            new.environment_extra["STORE"] = first.environment_extra["STORE"]
            assert run(new, *command).returncode == 0
        finally:
            first.clean_up()
