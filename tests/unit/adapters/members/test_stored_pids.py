"""Each pid in a file is tried against a reboot, a reused pid and a thread's id: none is taken for our process."""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import subprocess
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType

import pytest
from testbed.command_line import quaestor
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.adapters.members import fencing_watchdog, processes
from quaestor_actors.adapters.members.fencing_watchdog import FloatingMemberKiller
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.state_file import AgentStateFile
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.member.state import Member
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.states import MemberState
from quaestor_actors.peers.etcd_process import find_running_etcd
from quaestor_actors.peers.own_etcd import DaemonManagedEtcd
from quaestor_actors.util.process_stat import read_stat

RECORD_OF_0_2_0 = {
    "admin_port": 1,
    "root_address": "127.0.0.1:2",
    "configuration": None,
    "address": "127.0.0.1",
    "cookie_file": None,
    "host": "",
    "configured_as": "",
    "logs": "/var/log/quaestor/shop",
}


def identify(pid: int) -> ProcessId:
    return ProcessId(pid=pid, start_ticks=read_stat(pid).start_ticks)


@pytest.fixture
def thread() -> Iterator[ProcessId]:
    end = threading.Event()
    running = threading.Thread(target=end.wait)
    running.start()
    yield identify(running.native_id)
    end.set()
    running.join()


def run_as(title: str) -> Iterator[ProcessId]:
    with subprocess.Popen([title, "600"], executable="sleep", start_new_session=True) as process:
        wait_until(lambda: proc_stat.read_small_file(f"/proc/{process.pid}/cmdline"), what="its title")
        yield identify(process.pid)
        has_survived = process.poll() is None
        process.kill()
    assert has_survived


@pytest.fixture
def stranger() -> Iterator[ProcessId]:
    yield from run_as("sleep")


@pytest.fixture
def other_cluster() -> Iterator[ProcessId]:
    """Give a process with the title of an actor system."""
    yield from run_as("quaestor: other: actor system")


@pytest.fixture(params=["reboot", "reused pid", "thread"])
def stored(request, other_cluster: ProcessId, thread: ProcessId) -> tuple[ProcessId, str]:
    """Give what a file says of a process that has ended, and of its boot. Only one fact tells it from a live one."""
    return {
        "reboot": (other_cluster, "an earlier boot"),
        "reused pid": (replace(other_cluster, start_ticks=other_cluster.start_ticks - 1), read_boot_id()),
        "thread": (thread, read_boot_id()),
    }[request.param]


def write_admin(directory: Path, admin: ProcessId, **record: str) -> Path:
    directory.mkdir(mode=0o700)
    (directory / "admin.pid").write_text(f"{admin.pid} {admin.start_ticks}")
    (directory / "system.json").write_text(json.dumps(RECORD_OF_0_2_0 | record))
    return directory


def check_no_cluster_runs(directory: Path) -> None:
    assert not runtime_directory.is_cluster_running(directory)
    for command in ("status", "down"):
        answer = quaestor(command, environment={**os.environ, "QUAESTOR_RUNTIME_DIR": str(directory.parent)})
        assert "no cluster is running" in answer.err + answer.out


def test__actor_system__is_not_found_or_ended(tmp_path: Path, stored: tuple[ProcessId, str]) -> None:
    check_no_cluster_runs(write_admin(tmp_path / "shop", stored[0], boot=stored[1]))


def test__actor_system_of_0_2_0__is_known_by_its_title(
    tmp_path: Path, stranger: ProcessId, other_cluster: ProcessId
) -> None:
    check_no_cluster_runs(write_admin(tmp_path / "shop", stranger))
    assert runtime_directory.find_running_actor_system(write_admin(tmp_path / "other", other_cluster)) == other_cluster


def test__member__is_not_adopted_or_killed(tmp_path: Path, stored: tuple[ProcessId, str]) -> None:
    path, member = (
        tmp_path / "Cron.json",
        Member(member_id="Cron/1", state=MemberState.SERVING, process=stored[0]),
    )
    AgentStateFile(path).save(AgentState(members=MappingProxyType({"Cron/1": member})))
    path.write_text(path.read_text().replace(read_boot_id(), stored[1]))
    assert not any(processes.watch(each.process) for each in AgentStateFile(path).load().members.values())
    assert not FloatingMemberKiller(tmp_path).kill_members({"Cron"}, lambda _: True)


def test__warden__another_one_starts(tmp_path: Path, stored: tuple[ProcessId, str]) -> None:
    (tmp_path / fencing_watchdog.LOCK_FILE_NAME).write_text(f"{stored[0].pid} {stored[0].start_ticks}\n")
    started = fencing_watchdog.ensure_watchdog(tmp_path)
    assert started.process.pid != stored[0].pid
    processes.kill(started)
    assert processes.wait(started, timeout_s=30)
    processes.reap(started)


def test__launcher_and_etcd__count_only_while_they_hold_their_locks(
    tmp_path: Path, stored: tuple[ProcessId, str]
) -> None:
    for name in (runtime_directory.LOCK_FILE_NAME, "etcd.lock"):
        (tmp_path / name).write_text(str(stored[0].pid))
    assert runtime_directory.find_launcher_pid(tmp_path) is None
    assert find_running_etcd(str(tmp_path / "etcd")) is None


def test__etcd_that_has_locked_its_file_but_not_written_it__the_daemon_goes_on(
    tmp_path: Path, thread: ProcessId, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)

    async def take_over() -> str:
        etcd = DaemonManagedEtcd(find_running_etcd("etcd"))
        etcd.watch_adopted_process()
        etcd.restart()
        await asyncio.sleep(0)
        await etcd.stop()
        return etcd.recent_exit_reason

    with Path("etcd.lock").open("w") as lock:
        print(thread.pid, file=lock, flush=True)
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "it has ended" in asyncio.run(take_over())


@pytest.mark.parametrize("pid", [0, -1, 2**40, 2**70])
def test__number_that_is_no_pid__is_no_process(pid: int) -> None:
    assert processes.watch(ProcessId(pid=pid, start_ticks=1)) is None
