"""The hosts of a cluster found their etcd and secure it, without etcdctl."""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from e2e.clusters.etcd_hosts import EtcdHosts
from testbed.etcd import program
from testbed.waiting import wait_until

pytestmark = pytest.mark.long

THREE = ("a1", "a2", "a3")


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[EtcdHosts]:
    with closing(EtcdHosts(tmp_path)) as made:
        yield made


def value_at(hosts: EtcdHosts, host: str) -> str:
    """Return the value as soon as etcd answers."""
    return wait_until(lambda: hosts.ctl(host, "get", "key", "--print-value-only"), what=f"the value at {host}")


@pytest.mark.timeout(400)
@pytest.mark.before_release
def test__etcd_without_tls__is_secured_with_its_data(hosts: EtcdHosts) -> None:
    hosts.settings = {"applyChanges": "manual"}
    hosts.launch("a1", THREE, is_secured=False)
    hosts.launch("a2", THREE, is_secured=False)
    hosts.expect_reason("a1", f"the first start needs all hosts at once, and 127.0.0.3:{hosts.port} does not answer")
    hosts.launch("a3", THREE, is_secured=False)
    hosts.expect_serving(THREE)
    assert hosts.ctl("a1", "put", "key", "value")

    hosts.secure(THREE)
    hosts.expect_members("a1", THREE, "https")
    hosts.expect_serving(THREE)
    assert value_at(hosts, "a2") == "value\n"

    authority = f"--cacert={hosts.data('a1')}/cookie-tls/authority.pem"
    for scheme in ("http", "https"):
        without_certificate = [program("etcdctl"), f"--endpoints={scheme}://127.0.0.1:{hosts.port}", authority]
        assert subprocess.run([*without_certificate, "--command-timeout=500ms", "get", "key"], check=False).returncode


@pytest.mark.timeout(400)
@pytest.mark.before_release
def test__host_whose_etcd_cannot_start__costs_no_majority_and_can_be_removed(hosts: EtcdHosts) -> None:
    hosts.launch_all(["a1"])
    hosts.cut_power("a1")
    # a2 joins again and again. This agent stands for a join that ends only while a2 stops.
    join = hosts.build_ctl("a1", "member", "add", "a2", "--learner", f"--peer-urls=https://127.0.0.2:{hosts.peer_port}")
    late = {"agentType": "Late", "executablePath": "sleep", "commandLineArguments": "infinity", "probe": "none"}
    # etcd makes an id of the URL and the current second, and refuses that of a removed member.
    hosts.agents = [late | {"stopCommand": shlex.join(["sh", "-c", f"sleep 1; {shlex.join(join)}; kill {{Pid}}"])}]
    hosts.launch("a1", THREE[:2])
    # etcd needs 64 MB for its log.
    hosts.launch("a2", THREE[:2], prefix=("prlimit", "--fsize=10000000"))
    wait_until(lambda: "127.0.0.2" in (hosts.ctl("a1", "member", "list") or ""), what="the member of a2")
    hosts.expect_serving(["a1"])
    assert hosts.running["a2"].run("wait", "Late").returncode == 0

    done = hosts.running["a1"].run("hosts", "remove", "a2")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "a2: removed its member of etcd" in done.stdout.partition("a2: stopped")[2]
    hosts.expect_members("a1", ["a1"])
