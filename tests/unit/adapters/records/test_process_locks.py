"""Marks that lead to processes after their folder was removed."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from quaestor_actors.adapters.records import process_locks
from quaestor_actors.adapters.records.process_locks import ProcessLock, ProcessRole

MARKED = """
import sys
from pathlib import Path
from quaestor_actors.adapters.records.process_locks import ProcessLock, ProcessRole
mark = ProcessLock(ProcessRole.LAUNCHER, Path(sys.argv[1]))
"""
READER = (
    MARKED
    + """
import os
for file in map(str, Path("/proc/{pid}/fd").iterdir()):
    if "quaestor-launcher" in os.readlink(file):
        reads = open(file, "rb")
"""
)
UNMARKED = """
import fcntl, shutil, sys
from pathlib import Path
Path(sys.argv[1]).mkdir()
lock = (Path(sys.argv[1]) / "launcher.lock").open("a")
fcntl.lockf(lock, fcntl.LOCK_EX)
shutil.rmtree(sys.argv[1])
"""


@contextmanager
def launcher(script: str, directory: Path) -> Iterator[int]:
    """Run a process that has the locks of a launcher."""
    command = [sys.executable, "-c", f"{script}\nprint('ready', flush=True)\nsys.stdin.read()", str(directory)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        yield process.pid
        process.kill()


def test__marked_process__is_found_by_role_and_folder_until_it_ends(tmp_path: Path) -> None:
    with launcher(MARKED, tmp_path / "a b") as pid:
        found = process_locks.find_lock_holder(ProcessRole.LAUNCHER, tmp_path / "a b")
        assert found is not None
        assert found.pid == pid
        assert process_locks.find_lock_holder(ProcessRole.ACTOR_SYSTEM, tmp_path / "a b") is None
        assert process_locks.find_lock_holder(ProcessRole.LAUNCHER, tmp_path) is None
        assert process_locks.find_launchers_without_lock(tmp_path) == {}
    assert process_locks.find_lock_holder(ProcessRole.LAUNCHER, tmp_path / "a b") is None


def test__mark_that_another_launcher_is_reading__still_belongs_to_its_own_process(tmp_path: Path) -> None:
    with launcher(MARKED, tmp_path / "read") as pid, launcher(READER.format(pid=pid), tmp_path / "reader") as reader:
        found = process_locks.find_lock_holders(ProcessRole.LAUNCHER)
        assert found[tmp_path / "read"].pid == pid
        assert found[tmp_path / "reader"].pid == reader
        # The marked process must not mistake the reader for its own mark.
        own = ProcessLock(ProcessRole.LAUNCHER, tmp_path / "own")
        with launcher(READER.format(pid=os.getpid()), tmp_path / "reader2"):
            assert process_locks.find_lock_holder(ProcessRole.LAUNCHER, tmp_path / "own") is None
        own.release()


def test__launcher_of_an_earlier_version__is_found_by_its_lost_lock(tmp_path: Path) -> None:
    with launcher(UNMARKED, tmp_path / "demo") as pid:
        assert process_locks.find_launchers_without_lock(tmp_path) == {tmp_path / "demo": pid}
        assert process_locks.find_launchers_without_lock(tmp_path / "other") == {}
