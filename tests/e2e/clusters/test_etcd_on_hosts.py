"""The hosts of a cluster keep their etcd without etcdctl: they found it, grow it, secure it and replace a host."""

from __future__ import annotations

import shutil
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
    """Return the value as soon as etcd answers. It pauses while a second member joins."""
    return wait_until(lambda: hosts.ctl(host, "get", "key", "--print-value-only"), what=f"the value at {host}")


@pytest.mark.timeout(400)
def test__one_machine__grows_to_three_and_a_replaced_host_takes_no_place_back(hosts: EtcdHosts) -> None:
    hosts.launch("a1", ())
    hosts.expect_serving(["a1"])
    assert hosts.ctl("a1", "put", "key", "value")
    authority = f"--cacert={hosts.data('a1')}/cookie-tls/authority.pem"
    for scheme in ("http", "https"):
        without_certificate = [program("etcdctl"), f"--endpoints={scheme}://127.0.0.1:{hosts.port}", authority]
        assert subprocess.run([*without_certificate, "--command-timeout=500ms", "get", "key"], check=False).returncode
    hosts.cut_power("a1")
    hosts.launch_all(THREE)
    assert value_at(hosts, "a3") == "value\n"

    new = ("a1", "a2", "a4")
    hosts.cut_power(*THREE)
    hosts.launch_all(new)
    hosts.expect_members("a1", new)
    assert value_at(hosts, "a4") == "value\n"
    hosts.launch("a3", THREE)
    hosts.expect_reason("a3", "names other hosts")
    hosts.expect_members("a1", new)
    assert (hosts.data("a3") / "member.unused-1" / "wal").exists()


@pytest.mark.timeout(400)
def test__etcd_without_tls__is_secured_with_its_data_and_goes_on_alone_at_an_operator_s_word(hosts: EtcdHosts) -> None:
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

    hosts.cut_power("a2", "a3")
    for host in ("a2", "a3"):
        shutil.rmtree(hosts.data(host))
        hosts.launch(host, THREE)
    hosts.expect_reason("a1", f"touch {hosts.data('a1')}/alone")
    (hosts.data("a1") / "alone").touch()
    hosts.expect_serving(["a1"])
    assert value_at(hosts, "a1") == "value\n"
    wait_until(lambda: not (hosts.data("a1") / "alone").exists(), what="the keeper to remove the file")
