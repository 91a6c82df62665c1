"""How a member that finds no peers daemon starts it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

import pytest
from support.programs import running
from testbed.groups import Groups
from testbed.waiting import wait_until

from quaestor_actors.cluster import Cluster, JoinError, control_socket
from quaestor_actors.cluster.daemon_starter import PeersDaemonStarter


def children() -> str:
    pid = os.getpid()
    return Path(f"/proc/{pid}/task/{pid}/children").read_text()


def test__only_one_of_many_members_starts_the_daemon(groups: Groups) -> None:
    starts = """
        import sys
        from quaestor_actors.cluster.daemon_starter import PeersDaemonStarter
        starter = PeersDaemonStarter(sys.argv[1], needs_etcd=False)
        starter.poll()
        print("starts it")
        input()
        starter.close()
    """
    with running(starts, str(groups.folder)) as other:
        assert other.line() == "starts it"
        before = children()
        waiting = PeersDaemonStarter(str(groups.folder), needs_etcd=False)
        waiting.poll()
        assert children() == before
        waiting.close()
        other.say()
        assert other.end() == (0, "")
        wait_until(groups.show)


def test__a_service_has_no_child_of_ours_and_the_daemon_none_of_its_marks(
    groups: Groups, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", "/nowhere")
    before = children()
    with Cluster("shop"):
        wait_until(lambda: children() == before)
        environment = Path(f"/proc/{groups.daemon()}/environ").read_bytes()
        assert b"NOTIFY_SOCKET" not in environment


@pytest.mark.usefixtures("groups")
def test__a_server_that_embeds_python_starts_the_interpreter_and_not_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/usr/sbin/uwsgi")
    with Cluster("shop") as cluster:
        assert cluster.is_leader()


def test__the_reason_for_a_failed_start_is_said(groups: Groups) -> None:
    groups.folder.mkdir()
    groups.folder.chmod(0o777)
    with pytest.raises(JoinError, match=r"^the peers daemon cannot start: .*is not a directory that only this user"):
        Cluster("shop")
    assert control_socket.ask_daemon(str(groups.folder), {"show": {}}) is None


@pytest.mark.usefixtures("groups")
@pytest.mark.parametrize(
    "program",
    [
        """
        from quaestor_actors.cluster import Cluster
        with Cluster("shop") as cluster:
            cluster.run_while_leading(lambda term: cluster.leave())
        """,
        """
        import asyncio
        from quaestor_actors.cluster.aio import Cluster
        async def main():
            async with Cluster("shop") as cluster, cluster.leading() as term:
                await term.write("key", "value")
        asyncio.run(main())
        """,
    ],
)
def test__a_member_without_messages_and_states__none_of_their_code_is_loaded(program: str) -> None:
    told = """
        import sys
        names = {"inbox", "letters", "replies", "state", "state_copy"}
        print(*(each for each in sys.modules if each.startswith("quaestor") and each.rpartition(".")[2] in names))
    """
    with running(dedent(program) + dedent(told)) as process:
        assert process.rest() == [""]
        assert process.end() == (0, "")


def test__the_sdk_needs_the_standard_library_alone() -> None:
    program = """
import sys
before = set(sys.modules)
from quaestor_actors.cluster import Cluster, LeaderOnly, QCluster
import quaestor_actors.cluster.aio
found = {name.partition(".")[0] for name in set(sys.modules) - before}
print(*found - {*sys.stdlib_module_names, "_missing_stdlib_info"})
"""
    command = [sys.executable, "-S", "-c", program]
    found = subprocess.run(command, capture_output=True, text=True, check=True, cwd=Path(__file__).parents[3])
    assert found.stdout.split() == ["quaestor_actors"]
