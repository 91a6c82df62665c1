"""Groups in an etcd of their own: servers that are lost, TLS, passwords, and programs that use etcd's own election."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.certificates import Authority
from testbed.etcd import EtcdCluster, program, run_etcd
from testbed.groups import Groups
from testbed.waiting import PATIENCE_S, wait_until

from quaestor_actors.cluster import control_socket

ROOT = "--user=root:root"
BY_TLS = ("--insecure-transport=false", "--insecure-skip-tls-verify")
PASSWORD = "aWonderfulSecret"  # noqa: S105 - of a throw-away etcd


@pytest.fixture
def etcds(tmp_path: Path) -> Iterator[EtcdCluster]:
    """Yield an etcd of three servers."""
    with run_etcd(tmp_path, size=3) as found:
        yield found


def endpoints(etcd: EtcdCluster) -> list[str]:
    return [node.address for node in etcd.nodes]


@pytest.mark.long
def test__the_leader_of_three_etcds_is_killed__the_groups_leader_goes_on(groups: Groups, etcds: EtcdCluster) -> None:
    leader, other = (groups.start("shop", name, etcd=endpoints(etcds)) for name in "ab")
    leader.expect(leads=True)
    etcds.leader().kill()
    wait_until(lambda: leader.ask("term.write('bills', '1')").get("answer", ...) is None, what="a write")
    assert other.ask("cluster.read('bills')")["answer"] == "1"
    assert other.ask("cluster.stats().leader_changes")["answer"] == 0
    assert leader.changes() == []


def test__etcd_has_ended__a_member_can_leave_all_the_same(groups: Groups, tmp_path: Path) -> None:
    groups.start_daemon()
    with run_etcd(tmp_path) as etcd, closing(control_socket.connect(str(groups.folder))) as member:
        member.send({"join": {"group": "shop", "etcd": {"endpoints": endpoints(etcd)}}})
        while "leads" not in (member.receive(PATIENCE_S) or {}):
            pass
        etcd.kill()
        member.send({"leave": {}})
        while "left" not in (answer := member.receive(PATIENCE_S) or {}):
            assert answer


def test__etcdctl_takes_part_in_the_election_and_names_the_same_leader(groups: Groups, tmp_path: Path) -> None:
    with run_etcd(tmp_path) as etcd:
        member = groups.start("shop", "a", etcd=endpoints(etcd))
        member.expect(leads=True)
        elect = [program("etcdctl"), "--endpoints", etcd.nodes[0].address, "elect", "quaestor/peers/shop/leader"]
        with subprocess.Popen([*elect, "-l"], stdout=subprocess.PIPE, text=True) as watching:
            assert watching.stdout is not None
            assert "a" in (watching.stdout.readline().strip(), watching.stdout.readline().strip())
            watching.kill()
        with subprocess.Popen([*elect, "program"], stdout=subprocess.PIPE, text=True) as candidate:
            wait_until(
                lambda: "program" in etcd.ctl("get", "--prefix", "quaestor/peers/shop/leader"), what="the candidate"
            )
            member.ask("cluster.update(standby=True)")
            member.expect(leads=False)
            wait_until(lambda: member.ask("cluster.get_leader_info().identifier").get("answer") == "program")
            assert groups.group()["leader"]["identifier"] == "program"
            # If it ends before this answer, its key stays for a minute.
            assert candidate.stdout is not None
            assert candidate.stdout.readline().startswith("quaestor/peers/shop/leader/")
            member.ask("cluster.update(standby=False)")
            candidate.terminate()
        member.expect(leads=True)


@pytest.mark.long
def test__etcd_has_tls_and_users__the_member_names_its_files(groups: Groups, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    certificate, key = authority.issue("localhost")
    flags = ("--cert-file", certificate, "--key-file", key, "--bcrypt-cost", "4")
    with run_etcd(tmp_path, *flags, scheme="https") as etcd:
        for command in (
            "user add root:root",
            "user grant-role root root",
            "role add groups",
            "role grant-permission groups --prefix=true readwrite quaestor/",
            f"user add me:{PASSWORD}",
            "user grant-role me groups",
            "auth enable",
        ):
            etcd.ctl(*BY_TLS, *command.split())
        password = tmp_path / "password"
        password.write_text("wrong")
        files = {"ca": authority.root_file, "password_file": str(password)}
        named = {"endpoints": [f"localhost:{etcd.nodes[0].plan.client_port}"], "user": "me", **files}
        groups.start_daemon()
        refused = groups.join("shop", etcd=named)
        assert refused["kind"] == "etcd"
        assert "refuses the user me, or the password" in refused["reason"]
        password.write_text(PASSWORD)
        assert groups.join("shop", identifier="a", etcd=named)["identifier"] == "a"
        refused = groups.join("shop", identifier="b", etcd=named, serves=[{"service": "Greeter", "port": 5161}])
        assert "permission denied" in refused["reason"]
