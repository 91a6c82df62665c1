"""`quaestor backup` and `restore` with real members, daemons and etcds."""

from __future__ import annotations

import os
import shutil
import signal
import stat
import subprocess
import sys
import time
from pathlib import Path

import pytest
from testbed.command_line import quaestor
from testbed.etcd import run_etcd
from testbed.groups import Groups, MemberProcess, run_groups
from testbed.peer_hosts import PeerHosts
from testbed.waiting import wait_until

from quaestor_actors.adapters.etcd import restore
from quaestor_actors.adapters.records.backup_file import read_backup, write_backup
from quaestor_actors.cluster import ChangesLostError, Cluster, NotLeaderError
from quaestor_actors.core.backup.contents import Backup
from quaestor_actors.core.peers.keys import GroupDataKey

QUAESTOR = str(Path(sys.executable).with_name("quaestor"))
STOCK = {"pear": 5, "größe/a%2F": ["x\u2028\n"]}
TERM = "getattr(cluster.term, 'token', 0)"


def succeed(*arguments: object) -> str:
    answer = quaestor(*map(str, arguments))
    assert answer.code == 0, answer.err
    return answer.out


def await_token(member: MemberProcess, above: int = 0) -> int:
    return wait_until(lambda: (found := member.ask(TERM)["answer"]) > above and found, what=f"a token above {above}")


def write_stock(file: Path, count: int) -> None:
    values = {GroupDataKey("shop", "stock", str(number)): "1" for number in range(count)}
    backup = Backup(taken_at=time.time(), is_from_local_etcd=True, groups=frozenset({"shop"}), values=values)
    write_backup(file, backup, is_forced=False)


@pytest.mark.long
def test__backup__total_loss__restore__the_data_are_back_and_no_number_falls(groups: Groups, tmp_path: Path):
    file = tmp_path / "shop.backup"
    first = groups.start("shop", "a")
    await_token(first)
    first.ask(f"(cluster.state('stock').update({STOCK!r}), cluster.term.write('last', 'monday'))")
    assert "1 group, 3 values" in succeed("backup", file)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    first.ask("[cluster.state('stock').write('later', number) for number in range(50)]")
    first.kill()
    second = groups.start("shop", "b")
    token, revision = await_token(second), second.ask("cluster.state('stock').revision")["answer"]

    for _ in range(2):
        # The second loss shows that the same file is also above the numbers that followed its first restore.
        groups.end()
        shutil.rmtree(groups.folder)
        with Cluster("shop", "c") as member:
            stock, early = member.state("stock"), wait_until(lambda: member.term)
            stock["weed"] = 1
            assert early.token < token
            for number in range(30):
                stock["weed"] = number % 2
            assert stock.revision > read_backup(file).highest_revision
            refused = quaestor("backup", str(file))
            assert (refused.code, "overwriting it may lose data" in refused.err) == (5, True)
            unasked = quaestor("restore", str(file))
            assert (unasked.code, stock.read("weed"), early.holds()) == (2, 1, True)
            assert "restore the state stock of shop: add 2 keys, delete 1 key" in unasked.out

            succeed("restore", file, "--yes")

            wait_until(lambda: stock.copy() == STOCK)  # noqa: B023 - called at once
            term = wait_until(lambda: member.term)
            assert (term.token > token, stock.revision > revision, member.read("last")) == (True, True, "monday")
            with pytest.raises(NotLeaderError):
                early.write("last", "never")
            with pytest.raises(ChangesLostError):
                next(stock.changes(since=revision))
            before = stock.revision
            term.write("last", "tuesday")
            assert term.state("stock").change("pear", lambda number: number + 1) == 6
            assert next(stock.changes(since=before)).revision == stock.revision
            token, revision = term.token, stock.revision
            succeed("backup", shutil.copy(file, tmp_path / "next.backup"))


def test__restore__in_place__readers_follow_and_other_groups_keep_their_values(groups: Groups, tmp_path: Path):
    file = tmp_path / "shop.backup"
    with Cluster("shop", "a") as member, Cluster("other") as other, Cluster("shop", "b") as successor:
        stock = member.state("stock")
        stock.update({"pear": 5, "plum": 7})
        succeed("backup", file, "--group", "shop")
        stock["pear"] = other.state("stock")["fig"] = 6
        changes = stock.changes()
        stock["weed"] = 1
        last = next(changes)

        succeed("restore", file, "--yes")

        followed = [next(changes), next(changes)]
        assert [(each.key, each.value) for each in followed] == [("weed", None), ("pear", 5)]
        assert followed[0].revision > last.revision
        assert other.state("stock").change("fig", lambda number: number + 1) == 7
        token = wait_until(lambda: successor.term).token
        assert groups.group()["leader"]["token"] == token
        assert groups.group()["why"] == "quaestor restore: the backup is restored"
        successor.hand_over()
        assert wait_until(lambda: member.term).token > token


@pytest.mark.long
@pytest.mark.before_release
def test__restore__killed__nobody_leads_or_writes_meanwhile_and_it_can_be_repeated(groups: Groups, tmp_path: Path):
    file = tmp_path / "shop.backup"
    write_stock(file, 10_000)
    with Cluster("shop", "a") as member:
        stock = member.state("stock")
        with subprocess.Popen([QUAESTOR, "restore", file, "--yes"], stdout=subprocess.DEVNULL) as command:
            while not stock and command.poll() is None:
                time.sleep(0.001)
            command.kill()
        assert 0 < len(stock) < 10_000
        assert member.get_leader_info() is None
        writer = groups.start("shop", "b").ask("cluster.state('stock').write('0', 2)")
        assert "a backup is being restored; nothing was written" in writer["text"]

        succeed("restore", file, "--yes")

        wait_until(lambda: stock.copy() == dict.fromkeys(map(str, range(10_000)), 1))


def test__restore__the_leaders_work_does_not_end__changes_nothing(groups: Groups, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(restore, "TAKEOVER_TIMEOUT_S", 0.3)
    write_stock(tmp_path / "shop.backup", 1)
    answers = []
    with Cluster("shop", "a") as member:

        def work(_term):
            answers.append(quaestor("restore", str(tmp_path / "shop.backup"), "--yes"))
            answers.append(member.state("stock").read("0"))
            raise InterruptedError

        with pytest.raises(InterruptedError):
            member.run_while_leading(work)
        assert groups.show()["stores"][0]["offset"] == 0
    assert (answers[0].code, answers[1]) == (1, None)
    assert "a still leads shop after 0.3 s; nothing was restored" in answers[0].err


@pytest.mark.long
@pytest.mark.before_release
def test__backup__moves_from_an_external_etcd_to_three_machines_and_to_one(hosts: PeerHosts, tmp_path, monkeypatch):
    file = tmp_path / "shop.backup"
    with run_etcd(tmp_path) as etcd, run_groups(tmp_path / "first") as first:
        monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(first.folder))
        first.start("shop", "a", etcd=etcd.nodes[0].address).ask(
            f"cluster.state('stock', unsafe=True).update({STOCK!r})"
        )
        succeed("backup", file)
    monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(hosts[1].folder))
    assert quaestor("restore", str(file), "--yes").code == 4
    members = hosts.start()
    for member in members:
        member.ask("cluster.state('stock').revision")

    succeed("restore", file, "--yes")

    for member in members:
        wait_until(lambda: member.ask("cluster.state('stock').copy()")["answer"] == STOCK)  # noqa: B023 - called at once
    token = wait_until(lambda: max(member.ask(TERM)["answer"] for member in members))
    assert token > read_backup(file).highest_revision
    succeed("backup", file)
    with run_groups(tmp_path / "last") as last:
        monkeypatch.setenv("QUAESTOR_PEERS_DIR", str(last.folder))
        alone = last.start("shop", "a")
        succeed("restore", file, "--yes")
        await_token(alone, token)
        wait_until(lambda: alone.ask("cluster.state('stock').copy()")["answer"] == STOCK)


def test__restore__before_any_member_runs__the_first_term_has_a_high_token(groups: Groups, tmp_path: Path):
    del groups
    write_stock(tmp_path / "shop.backup", 300)
    before = time.time()

    succeed("restore", tmp_path / "shop.backup", "--yes")

    with Cluster("shop") as member:
        assert wait_until(lambda: member.term).token > before * 1_000_000
        assert len(member.state("stock")) == 300


@pytest.mark.parametrize("is_daemon_killed", [False, pytest.param(True, marks=pytest.mark.long)])
def test__restore__the_first_term_begins_with_a_copy_that_has_all_of_it(groups: Groups, tmp_path, is_daemon_killed):
    values = {GroupDataKey("shop", "stock", str(number)): f'"{"x" * 20_000}"' for number in range(100)}
    write_backup(tmp_path / "file", Backup(taken_at=0, groups=frozenset({"shop"}), values=values), is_forced=False)
    with Cluster("shop", "a", lease_s=60), Cluster("shop", "b", lease_s=60) as member:
        stock, counts = member.state("stock"), []
        with member._membership.waking(lambda: member.term and counts.append(len(stock))):
            # The member reads nothing meanwhile, so the daemon cannot send it all values.
            with member._membership.lock:
                succeed("restore", tmp_path / "file", "--yes")
                if is_daemon_killed:
                    os.kill(groups.daemon(), signal.SIGKILL)
            wait_until(lambda: counts)
        assert counts[0] == len(values)


@pytest.mark.long
def test__restore__more_than_the_quota__changes_nothing(groups: Groups, tmp_path: Path, monkeypatch):
    del groups
    values = {GroupDataKey("shop", "stock", str(number)): "1" * 100_000 for number in range(20)}
    write_backup(tmp_path / "file", Backup(taken_at=0, groups=frozenset({"shop"}), values=values), is_forced=False)
    with run_etcd(tmp_path, "--quota-backend-bytes=2000000") as etcd:
        monkeypatch.setenv("QUAESTOR_ETCD", etcd.nodes[0].address)
        answer = quaestor("restore", str(tmp_path / "file"), "--yes")
        assert (answer.code, "with a quota of 2,000,000" in answer.err) == (5, True)
        assert "stock" not in etcd.ctl("get", "--prefix", "--keys-only", "quaestor/")


@pytest.mark.long
def test__restore__sigterm__says_so_and_lets_the_group_go_on(groups: Groups, tmp_path: Path):
    del groups
    write_stock(tmp_path / "file", 10_000)
    with Cluster("shop", "a") as member:
        stock = member.state("stock")
        arguments = [QUAESTOR, "restore", tmp_path / "file", "--yes"]
        with subprocess.Popen(arguments, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as command:
            while not stock and command.poll() is None:
                time.sleep(0.001)
            command.send_signal(signal.SIGTERM)
            assert "the restore is incomplete" in command.communicate()[1]
        assert command.returncode == 130
        stock["pear"] = 1
