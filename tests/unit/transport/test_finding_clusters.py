"""Which cluster a command means, and how it finds a cluster whose record could not be written at first."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from testbed.waiting import wait_until

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.runtime_directory import ActorSystemRecord, LauncherLock
from quaestor_actors.daemon.launcher.tree.runtime_files import RuntimeFiles
from quaestor_actors.errors import NotRunningError, OperationError
from quaestor_actors.transport.running_clusters import find_cluster

RECORD = ActorSystemRecord(admin_port=1, root_address="127.0.0.1:1")


def run_cluster(base: Path, name: str) -> Path:
    """Write the files of a running cluster; its actor system is this process."""
    directory = base / name
    directory.mkdir()
    (directory / runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME).write_text(
        f"{os.getpid()} {read_start_ticks(os.getpid())}"
    )
    (directory / runtime_directory.ACTOR_SYSTEM_FILE_NAME).write_bytes(
        runtime_directory.serialize_system_record(RECORD)
    )
    return directory


def test__only_one_cluster__needs_no_name(tmp_path: Path) -> None:
    with pytest.raises(NotRunningError, match="no cluster is running"):
        find_cluster(tmp_path, None)
    demo = run_cluster(tmp_path, "demo")
    assert find_cluster(tmp_path, None) == find_cluster(tmp_path, "demo") == demo
    with pytest.raises(NotRunningError, match="no cluster 'other' is running"):
        find_cluster(tmp_path, "other")


def test__several_clusters__one_must_be_named(tmp_path: Path) -> None:
    demo, _ = run_cluster(tmp_path, "demo"), run_cluster(tmp_path, "other")
    assert find_cluster(tmp_path, "demo") == demo
    with pytest.raises(OperationError, match="several clusters run here: demo, other; name one with --cluster"):
        find_cluster(tmp_path, None)


def test__balancer_beside_one_cluster__the_cluster_is_meant(tmp_path: Path) -> None:
    balancer = run_cluster(tmp_path, "loadbalancer-5150")
    assert find_cluster(tmp_path, None) == balancer
    demo = run_cluster(tmp_path, "demo")
    assert (find_cluster(tmp_path, None), find_cluster(tmp_path, balancer.name)) == (demo, balancer)
    run_cluster(tmp_path, "other")
    with pytest.raises(OperationError, match="demo, loadbalancer-5150, other"):
        find_cluster(tmp_path, None)


def test__record_that_cannot_be_written__is_written_as_soon_as_it_can(tmp_path: Path) -> None:
    messages: list[str] = []
    directory = tmp_path / "demo"
    lock = LauncherLock(runtime_directory.make_private_directory(directory), "demo")
    files = RuntimeFiles(directory, messages.append, directories=(directory,), lock=lock)
    shutil.rmtree(directory)
    directory.write_text("in the way")
    files.publish(RECORD)
    files.publish(RECORD)
    assert len(messages) == 1
    assert "members are kept, but commands do not find this cluster" in messages[0]
    assert files.needs_polling
    directory.unlink()

    def is_there() -> bool:
        files.poll_files()
        return runtime_directory.read_system_record(directory) == RECORD

    wait_until(is_there, what="the record")
    assert messages[1:] == ["commands find this cluster again"]
    assert not files.needs_polling
    lock.release()
