"""The start of an etcd whose cluster runs already, without keepers, as that of an earlier version does."""

from __future__ import annotations

import json
import mmap
import os
import pwd
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.request import urlopen

import pytest
from testbed.etcd import EtcdCluster, program, run_etcd
from testbed.etcd_programs import install, needs_packaged_etcd
from testbed.waiting import wait_until

from quaestor_actors.adapters.etcd.database import is_database_blank
from quaestor_actors.adapters.etcd.wal import read_data_owner
from quaestor_actors.adapters.joining.etcd_flag import REMOVAL_FLAG_FILE_NAME
from quaestor_actors.adapters.members.etcd_start import EtcdStartOptions, EtcdUserAccount, build_etcd_start_command
from quaestor_actors.core.etcd.damage import DAMAGE_CRASHES
from quaestor_actors.core.etcd.flags import EtcdListener, EtcdMember, build_etcd_arguments

NEW = "127.0.0.2"
HASTE = ("--unsafe-no-fsync", "--heartbeat-interval", "50", "--election-timeout", "500")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[EtcdCluster]:
    # These make it possible to add a member at once, and to have a quorum without it.
    with run_etcd(tmp_path, "--strict-reconfig-check=false", size=2) as running:
        yield running


class Newcomer:
    """A member on another address with the same ports, as on a second host."""

    def __init__(self, cluster: EtcdCluster, folder: Path) -> None:
        plan = cluster.nodes[0].plan
        clients = EtcdListener(advertised_host=NEW, listen_address=NEW, port=plan.client_port)
        peers = EtcdListener(advertised_host=NEW, listen_address=NEW, port=plan.peer_port)
        self.url = peers.advertised_url
        self.data = folder / "new"
        member = EtcdMember(
            client_listener=clients,
            peer_listener=peers,
            all_member_hosts=("127.0.0.1", NEW),
            data_directory=str(self.data),
            token="c",  # noqa: S106 - no secret
        )
        self.command = [str(program("etcd")), *build_etcd_arguments(member), *HASTE]
        self.log = folder / "logs" / "c" / "KeyValueStore-1.log"
        self.log.parent.mkdir(parents=True, exist_ok=True)

    @contextmanager
    def run(self) -> Iterator[subprocess.Popen[bytes]]:
        with self.log.open("ab") as log:
            variables = {**os.environ, "http_proxy": "x", "QUAESTOR_LOG_DIR": str(self.log.parents[1])}
            options = EtcdStartOptions(directory=str(self.data.with_name("c")))
            command, environment = build_etcd_start_command(self.command, variables, options)
            process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def expect(self, text: str) -> None:
        wait_until(lambda: text in self.log.read_text(), 20, f"{text!r} in {self.log}")


def add(cluster: EtcdCluster, new: Newcomer, command: Sequence[str] = (), *options: str) -> None:
    """Add it as a member, with several tries: for a moment after another change there may be no leader."""

    def is_added() -> bool:
        with suppress(subprocess.CalledProcessError):
            if new.url not in cluster.ctl(*options, "member", "list"):
                cluster.ctl(*options, *(command or ("member", "add", "new", f"--peer-urls={new.url}")))
            return True
        return False

    wait_until(is_added, 20, "etcd to add the member")


def has_joined(cluster: EtcdCluster, size: int = 3) -> bool:
    """Return whether all members have names, by the URL for peers, which answers without a quorum."""
    try:
        with urlopen(f"http://127.0.0.1:{cluster.nodes[0].plan.peer_port}/members", timeout=5) as answer:
            members = json.load(answer)
    except OSError:
        return False
    return len(members) == size and all(one.get("clientURLs") for one in members)


@pytest.mark.long
def test__added_member__joins_and_later_starts_with_its_data(cluster: EtcdCluster, tmp_path: Path) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    identity = read_data_owner(new.data / "member" / "wal")
    assert identity is not None
    assert f"{identity.member_id}, started, {NEW}" in cluster.ctl("member", "list")
    # A member that hangs does not delay the start for long.
    cluster.nodes[0].pause()
    with new.run():
        new.expect("became follower")
    cluster.nodes[0].resume()
    assert read_data_owner(new.data / "member" / "wal") == identity


@needs_packaged_etcd
def test__host_whose_etcd_is_too_new__waits_and_leaves_the_members_as_they_are(
    cluster: EtcdCluster, tmp_path: Path
) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    before = cluster.ctl("member", "list")
    new.command[0] = install(tmp_path / "bin", "3.7.0")
    with new.run():
        new.expect("the data of the other hosts is of etcd 3.5")
    assert cluster.ctl("member", "list") == before


def test__host_that_is_removed_while_it_joins__starts_no_etcd(cluster: EtcdCluster, tmp_path: Path) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    # The join asks the program for its version, just before it adds the member.
    etcd = tmp_path / "removing-etcd"
    etcd.write_text(f'#!/bin/sh\ntouch {new.data / REMOVAL_FLAG_FILE_NAME}\nexec {new.command[0]} "$@"\n')
    etcd.chmod(0o755)
    new.command[0] = str(etcd)
    with new.run():
        new.expect("has taken this host out of etcd")
    assert "takes the place of the member" in new.log.read_text()
    assert not (new.data / "member" / "wal").exists()


def test__host_that_the_others_do_not_name__waits_and_says_so(cluster: EtcdCluster, tmp_path: Path) -> None:
    new = Newcomer(cluster, tmp_path)
    with new.run():
        new.expect("names other hosts")
    assert new.url not in cluster.ctl("member", "list")
    assert not (new.data / "member" / "wal").exists()


@pytest.mark.long
def test__member_that_has_lost_its_data__waits_for_the_others_and_joins_as_a_new_one(
    cluster: EtcdCluster, tmp_path: Path
) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
        # etcd commits only every 100 ms, and a blank database would be removed.
        wait_until(lambda: not is_database_blank(new.data / "member" / "snap" / "db"), 20, "the first commit")
    before = read_data_owner(new.data / "member" / "wal")
    # The database alone is no data.
    shutil.rmtree(new.data / "member" / "wal")
    cluster.kill()
    with new.run():
        new.expect("the first start needs all hosts at once")
        for node in cluster.nodes:
            node.start()
        wait_until(lambda: read_data_owner(new.data / "member" / "wal") not in {None, before}, 20, "another member")
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    assert (new.data / "member.unused-1" / "snap" / "db").exists()


def _read_start(log: Path) -> bytes:
    with log.open("rb") as stream:
        return stream.read(100_000)


def damage_log(new: Newcomer, _cluster: EtcdCluster) -> None:
    with next(new.data.glob("member/wal/*.wal")).open("r+b") as stream:
        stream.seek(300)
        stream.write(b"damage")


def cut_database(new: Newcomer, _cluster: EtcdCluster) -> None:
    # Its first two pages only point to others. With a part of the third, etcd may start, and rebuild the rest.
    os.truncate(new.data / "member" / "snap" / "db", 2 * mmap.PAGESIZE)


def copy_other_disk(new: Newcomer, cluster: EtcdCluster) -> None:
    shutil.rmtree(new.data)
    shutil.copytree(cluster.nodes[0].plan.folder / "data", new.data, ignore=shutil.ignore_patterns("*.tmp"))


@pytest.mark.long
def test__member_with_damaged_or_copied_data__joins_as_a_new_one(cluster: EtcdCluster, tmp_path: Path) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
        # etcd drops a damaged end of its log, and starts. So the damage needs records behind it.
        cluster.ctl("put", "key", "v" * 2000)
        log = next(new.data.glob("member/wal/*.wal"))
        wait_until(lambda: b"v" * 2000 in _read_start(log), 20, "the put in its log")
    for harm, crashes in ((damage_log, 1), (cut_database, DAMAGE_CRASHES), (copy_other_disk, 0)):
        before = read_data_owner(new.data / "member" / "wal")
        harm(new, cluster)
        void = {None, before, read_data_owner(new.data / "member" / "wal")}
        for _ in range(crashes):
            with new.run() as process:
                assert process.wait(20)
        with new.run():
            wait_until(lambda void=void: read_data_owner(new.data / "member" / "wal") not in void, 20, harm.__name__)
            wait_until(lambda: has_joined(cluster), 20, "the new member")


@pytest.mark.parametrize("keeps_directory", [False, True])
def test__only_member_without_its_log__does_not_start_and_names_the_remedy(
    tmp_path: Path, *, keeps_directory: bool
) -> None:
    with run_etcd(tmp_path, "--backend-batch-limit=1") as cluster:
        cluster.ctl("put", "key", "value")
    (node,) = cluster.nodes
    log = node.plan.folder / "data" / "member" / "wal"
    for file in log.glob("*.wal"):
        file.unlink()
    if not keeps_directory:
        shutil.rmtree(log)
    command, environment = build_etcd_start_command(node.plan.command, os.environ, EtcdStartOptions())
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=20, check=False)
    assert done.returncode == 1
    assert "its log is gone" in done.stderr


@pytest.mark.long
def test__second_member_that_was_added_by_hand__joins_without_a_majority(tmp_path: Path) -> None:
    with run_etcd(tmp_path) as cluster:
        new = Newcomer(cluster, tmp_path)
        cluster.ctl("member", "add", "new", f"--peer-urls={new.url}")
        with new.run():
            wait_until(lambda: has_joined(cluster, 2), 20, "the new member")


@pytest.mark.long
def test__etcd_with_users__names_the_commands_and_takes_the_place_that_they_make(
    cluster: EtcdCluster, tmp_path: Path
) -> None:
    new = Newcomer(cluster, tmp_path)
    add(cluster, new)
    with new.run():
        wait_until(lambda: has_joined(cluster), 20, "the new member")
    shutil.rmtree(new.data)
    cluster.ctl("user", "add", "root:secret")
    cluster.ctl("auth", "enable")
    with new.run():
        new.expect("as etcd's user root, run: ")
        removal, addition = (each.split()[1:] for each in new.log.read_text().rpartition("run: ")[2].split(", then "))
        cluster.ctl("--user=root:secret", *removal)
        add(cluster, new, addition, "--user=root:secret")
        wait_until(lambda: has_joined(cluster), 20, "the new member")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can name another user")
def test__etcd_of_another_user__is_prepared_by_root_and_runs_as_that_user() -> None:
    user = pwd.getpwnam("nobody")
    with TemporaryDirectory() as name:
        directory = Path(name)
        os.chown(directory, user.pw_uid, user.pw_gid)
        (etcd := directory / "etcd").write_text('#!/bin/sh\necho "$(id -u) $(id -G) $HOME"\n')
        etcd.chmod(0o755)
        listener = EtcdListener(advertised_host=NEW, listen_address=NEW, port=1)
        member = EtcdMember(
            client_listener=listener,
            peer_listener=listener,
            all_member_hosts=(NEW,),
            data_directory=f"{name}/data",
            token="c",  # noqa: S106 - no secret
        )
        options = EtcdStartOptions(account=EtcdUserAccount(user.pw_uid, user.pw_gid, [user.pw_gid]))
        command, environment = build_etcd_start_command(
            [str(etcd), *build_etcd_arguments(member)], {**os.environ, "HOME": name}, options
        )
        assert "HOME" not in environment
        done = subprocess.run(command, env=environment, cwd=name, stdout=subprocess.PIPE, text=True, check=True)
        assert done.stdout == f"{user.pw_uid} {user.pw_gid} {name}\n"
        assert {each.stat().st_uid for each in directory.glob("data/**/*")} == {user.pw_uid}


@pytest.mark.parametrize("content", [b"", b"no log", b"\xff" * 5000, bytes(64)])
def test__damaged_log__has_no_owner(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "0-0.wal").write_bytes(content)
    assert read_data_owner(tmp_path) is None
