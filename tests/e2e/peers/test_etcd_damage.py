"""The data of a host are damaged, or etcd finds that its servers differ and refuses all changes."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import grpc
import pytest
from testbed.etcd import program
from testbed.peer_hosts import PeerHosts
from testbed.waiting import wait_until

from quaestor_actors.adapters.etcd.stubs import etcdrpc

DAMAGED = 2
"""The number of the alarm, which the stubs do not have."""
URL = "unix://localhost:1"

pytestmark = pytest.mark.long


def damage(data: Path, scratch: Path) -> None:
    """Replace the database of an etcd by one with a change that no other server has."""
    shutil.copytree(data, scratch / "data")
    urls = (f"--listen-client-urls={URL}", f"--advertise-client-urls={URL}", "--listen-peer-urls=unix://localhost:2")
    command = [str(program("etcd")), "--data-dir=data", "--force-new-cluster", "--log-level=error", *urls]
    with subprocess.Popen(command, cwd=scratch) as etcd:
        put = [str(program("etcdctl")), f"--endpoints={URL}", "put", "quaestor/values/shop/damaged", "yes"]
        wait_until(
            lambda: subprocess.run(put, cwd=scratch, capture_output=True, check=False).returncode == 0, what="a change"
        )
        etcd.terminate()
    shutil.copy(scratch / "data" / "member" / "snap" / "db", data / "member" / "snap" / "db")


@pytest.mark.before_release
def test__data_of_a_host_are_damaged__it_begins_anew_with_those_of_the_others(hosts: PeerHosts, tmp_path: Path) -> None:
    first, _, _ = hosts.start()
    first.ask("cluster.state('stock').write('apple', 5)")
    third = hosts[2]
    third.kill()
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    (data,) = (each.parent for each in third.folder.glob("etcd-*/**/member"))
    damage(data, scratch)
    for number in range(9):
        assert "answer" in first.ask(f"cluster.state('stock').write('apple', {number})")
    third.boot()
    member = third.begin(hosts=hosts.addresses)
    member.expect(joined=...)
    log = third.folder / "etcd-7170.log"
    wait_until(lambda: "starts again as a new member" in log.read_text(), what="a new begin")
    wait_until(lambda: member.ask("cluster.read('damaged')").get("answer", ...) is None, what="the right data")
    assert member.ask("cluster.state('stock')['apple']")["answer"] == 8


def test__etcd_refuses_all_changes__it_takes_them_again_when_all_hosts_have_the_same_data(
    hosts: PeerHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    member, *_ = hosts.start()
    # A path may be too long for a socket.
    monkeypatch.chdir(hosts[0].folder)
    with grpc.insecure_channel("unix:localhost:7170") as channel:
        alarm = etcdrpc.AlarmRequest(action=etcdrpc.AlarmRequest.ACTIVATE, alarm=DAMAGED)
        assert etcdrpc.MaintenanceStub(channel).Alarm(alarm).alarms
        with pytest.raises(grpc.RpcError, match="corrupt cluster"):
            etcdrpc.KVStub(channel).Put(etcdrpc.PutRequest(key=b"key"))
    wait_until(lambda: "answer" in member.ask("cluster.state('stock').write('apple', 5)"), what="a write")
    assert any("the same data again" in (host.folder / "daemon.log").read_text() for host in hosts)
