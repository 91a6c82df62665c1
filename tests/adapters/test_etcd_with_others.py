"""The start of an etcd whose cluster partly runs already."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from urllib.request import urlopen

import pytest
from support.etcd import EtcdCluster, program, run_etcd
from support.waiting import wait_until

from quaestor_actors.adapters.etcd.wal import identity_in
from quaestor_actors.adapters.members import etcd_start
from quaestor_actors.core.etcd.flags import EtcdListener, EtcdMember, etcd_arguments

NEW = "127.0.0.2"
HASTE = ("--unsafe-no-fsync", "--heartbeat-interval", "50", "--election-timeout", "500")


def test__start_as_a_user__needs_no_installed_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(etcd_start, "__file__", str(tmp_path / "removed" / "etcd_start.py"))
    assert etcd_start.command(["/bin/true"], user="nobody") == ["/bin/true"]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[EtcdCluster]:
    # These make it possible to add a member at once, and to have a quorum without it.
    with run_etcd(tmp_path, "--strict-reconfig-check=false", size=2) as running:
        yield running


class Newcomer:
    """A member on another address with the same ports, as on a second host."""

    def __init__(self, cluster: EtcdCluster, folder: Path) -> None:
        plan = cluster.nodes[0].plan
        clients = EtcdListener(host=NEW, address=NEW, port=plan.client_port)
        peers = EtcdListener(host=NEW, address=NEW, port=plan.peer_port)
        self.url = peers.advertised_url
        self.data = folder / "new"
        member = EtcdMember(
            clients=clients,
            peers=peers,
            hosts=("127.0.0.1", NEW),
            data_directory=str(self.data),
            token="c",  # noqa: S106 - no secret
        )
        self.command = [str(program("etcd")), *etcd_arguments(member), *HASTE]
        self.log = folder / "new.log"

    @contextmanager
    def run(self) -> Iterator[subprocess.Popen[bytes]]:
        with self.log.open("wb") as log:
            process = subprocess.Popen(
                etcd_start.command(self.command, user=None),
                stdout=log,
                stderr=log,
                env={**os.environ, "http_proxy": "x"},
            )
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def expect(self, text: str) -> None:
        wait_until(lambda: text in self.log.read_text(), 20, f"{text!r} in {self.log}")


def add(cluster: EtcdCluster, new: Newcomer) -> None:
    """Add it as a member, with several tries: for a moment after another change there may be no leader."""

    def is_added() -> bool:
        with suppress(subprocess.CalledProcessError):
            if new.url not in cluster.ctl("member", "list"):
                cluster.ctl("member", "add", "new", f"--peer-urls={new.url}")
            return True
        return False

    wait_until(is_added, 20, "etcd to add the member")


def has_joined(cluster: EtcdCluster) -> bool:
    """Return whether all members have names, by the URL for peers, which answers without a quorum."""
    try:
        with urlopen(f"http://127.0.0.1:{cluster.nodes[0].plan.peer_port}/members", timeout=5) as answer:
            members = json.load(answer)
    except OSError:
        return False
    return len(members) == 3 and all(one.get("clientURLs") for one in members)


@pytest.mark.long
def test__added_member__joins_and_later_starts_with_its_data(cluster: EtcdCluster, tmp_path: Path) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    identity = identity_in(new.data / "member" / "wal")
    assert identity is not None
    assert f"{identity.member_id}, started, {NEW}" in cluster.ctl("member", "list")
    # A member that hangs does not delay the start for long.
    cluster.nodes[0].pause()
    with new.run():
        new.expect("became follower")
    cluster.nodes[0].resume()
    assert identity_in(new.data / "member" / "wal") == identity


def test__member_that_was_not_added__names_the_remedy(cluster: EtcdCluster, tmp_path: Path) -> None:
    new = Newcomer(cluster, tmp_path)
    with new.run() as process:
        assert process.wait(20) == 1
    assert f"etcdctl member add {NEW}" in new.log.read_text()
    assert not new.data.exists()


def test__member_that_has_lost_its_data__names_the_remedy(cluster: EtcdCluster, tmp_path: Path) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    new.data.rename(tmp_path / "lost")
    with new.run() as process:
        assert process.wait(20) == 1
    assert "its data are gone; replace it: etcdctl member remove" in new.log.read_text()


def test__member_that_was_removed_and_added__joins_again_and_keeps_its_old_data_aside(
    cluster: EtcdCluster, tmp_path: Path
) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    (line,) = (line for line in cluster.ctl("member", "list").splitlines() if new.url in line)
    cluster.ctl("member", "remove", line.partition(",")[0])
    with new.run() as process:
        assert process.wait(20) == 1
    assert "add it there: etcdctl member add" in new.log.read_text()
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    assert (new.data / "member.unused-1" / "wal").exists()


def test__member_that_founded_a_cluster_without_answers__joins_at_its_next_start(
    cluster: EtcdCluster, tmp_path: Path
) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    cluster.kill()
    with new.run():
        wait_until((new.data / "member" / "wal").exists, 20, "its data")
    for node in cluster.nodes:
        node.start()
    cluster.expect_ready()
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    assert (new.data / "member.unused-1" / "wal").exists()


@pytest.mark.parametrize("content", [b"", b"no log", b"\xff" * 5000, bytes(64)])
def test__damaged_log__has_no_owner(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "0-0.wal").write_bytes(content)
    assert identity_in(tmp_path) is None
