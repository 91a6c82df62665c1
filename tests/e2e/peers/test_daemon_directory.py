"""The folder of the peers daemon: one daemon runs there, and it ends when no member needs it."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import psutil
import pytest
from support.small_disks import small_disk, why_not
from testbed.groups import Groups, processes_in, run_groups
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.cluster import control_socket

STARTS = 10


def test__many_start_the_daemon_at_once__one_runs_and_all_can_reach_it(groups: Groups) -> None:
    with ThreadPoolExecutor(STARTS) as threads:
        starts = [threads.submit(groups.start_daemon) for _ in range(STARTS)]
    assert [(start.result().returncode, start.result().stderr) for start in starts] == [(0, "")] * STARTS
    daemon = groups.daemon()
    assert sorted(processes_in(groups.folder)) == sorted([daemon, psutil.Process(daemon).ppid()])


def test__a_member_of_a_cluster_starts_the_daemon__the_daemon_does_not_count_as_a_part_of_it(
    groups: Groups, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("QUAESTOR_MEMBER", "/run/quaestor/shop/agents/Worker Worker/1 1 5161")
    assert groups.start_daemon("--idle", "60").returncode == 0
    for process in processes_in(groups.folder):
        assert b"QUAESTOR_MEMBER" not in Path(f"/proc/{process}/environ").read_bytes()


def test__without_members__the_daemon_ends_and_the_next_member_starts_another(groups: Groups) -> None:
    groups.start_daemon("--idle", "0.5")
    daemon = groups.daemon()
    wait_until(lambda: read_start_ticks(daemon) is None, what="the end of the daemon")
    groups.start("shop", "a").expect(leads=True)


@pytest.mark.long
@pytest.mark.before_release
def test__the_daemon_ends_while_others_start_it__each_start_leaves_one_that_can_be_reached(groups: Groups) -> None:
    for _ in range(5):
        assert groups.start_daemon("--etcd").returncode == 0
        os.kill(groups.daemon(), signal.SIGTERM)
    assert groups.start_daemon().returncode == 0
    assert groups.show() is not None


@pytest.mark.long
def test__the_folder_is_removed__members_go_on_at_the_next_daemon_and_never_two_of_them_lead(groups: Groups) -> None:
    leader = groups.start("shop", "a")
    other = groups.start("shop", "b")
    leader.expect(leads=True)
    daemon = groups.daemon()
    leader.signal(signal.SIGSTOP)
    shutil.rmtree(groups.folder)
    begun = other.expect(leads=True)
    assert groups.daemon() != daemon
    leader.signal(signal.SIGCONT)
    ended = leader.expect(leads=False)
    assert ended["at"] > begun["at"]
    assert leader.ask("cluster.is_leader()")["answer"] is False
    assert other.ask("cluster.is_leader()")["answer"] is True


def test__the_socket_is_removed__the_leader_goes_on_at_the_next_daemon(groups: Groups) -> None:
    leader = groups.start("shop", "a", lease_s=30)
    token = leader.expect(leads=True)["token"]
    daemon = groups.daemon()
    (groups.folder / "socket").unlink()
    wait_until(lambda: read_start_ticks(daemon) is None, what="the end of the daemon")
    wait_until(lambda: groups.group().get("leader"), what="the next daemon")
    assert groups.group()["leader"]["token"] == token
    assert leader.changes() == []


def test__the_folder_has_a_very_long_path__members_join_there(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path.joinpath(*["a" * 100] * 5)
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(folder))
    with run_groups(folder) as groups:
        groups.start("shop", "a").expect(leads=True)


def test__few_files_may_be_open__the_daemon_refuses_a_member_and_says_why(groups: Groups) -> None:
    start = f"ulimit -n 200; QUAESTOR_PEERS_DIR={groups.folder} {sys.executable} -m quaestor_actors.peers"
    subprocess.run(["sh", "-c", start], check=True)
    with ExitStack() as stack:
        for _ in range(75):
            stack.enter_context(closing(control_socket.connect(str(groups.folder))))
        assert "raise that limit (ulimit -Hn)" in groups.join("shop")["reason"]
    groups.start("shop", "a").expect(leads=True)


@pytest.mark.skipif(bool(why_not()), reason="no disks can be mounted here")
@pytest.mark.parametrize(("options", "reason"), [("ro", "is read-only"), ("nr_inodes=2", "has no inodes left")])
def test__the_daemon_cannot_write_its_files__it_says_why(groups: Groups, options: str, reason: str) -> None:
    groups.folder.mkdir(mode=0o700)
    with small_disk(groups.folder, options) as inside:
        failed = groups.start_daemon(inside=inside)
    assert failed.returncode == 1
    assert f"the disk of {groups.folder} {reason}" in failed.stderr
    assert "QUAESTOR_PEERS_DIR names another directory" in failed.stderr


@pytest.mark.long
@pytest.mark.skipif(bool(why_not()), reason="no disks can be mounted here")
def test__the_disk_is_full__members_that_need_the_daemons_etcd_hear_of_it(groups: Groups) -> None:
    groups.folder.mkdir(mode=0o700)
    with small_disk(groups.folder, "size=10m") as inside:
        assert groups.start_daemon(inside=inside).returncode == 0
        code = """if True:
            from quaestor_actors.cluster import Cluster
            Cluster("shop", timeout_s=5)"""
        command = [*inside, sys.executable, "-c", code]
        failed = subprocess.run(command, capture_output=True, text=True, check=False)
        for process in processes_in(groups.folder):
            os.kill(process, signal.SIGKILL)
    assert "no space left on device" in failed.stderr
