"""The directories of a cluster, and the lock that lets only one launcher run it."""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from support.other_user import NOBODY, needs_root

from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.runtime_directory import (
    ACTOR_SYSTEM_FILE_NAME,
    ActorSystemRecord,
    LauncherLock,
    serialize_system_record,
)
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util.atomic_file import write_atomically

HOLDER = """
import sys
import tempfile
from pathlib import Path
from quaestor_actors.adapters.records.runtime_directory import LauncherLock
lock = LauncherLock(Path(sys.argv[1]), "demo")
print("held", flush=True)
sys.stdin.read()
"""


def test__private_directory__is_for_this_user_only(tmp_path: Path) -> None:
    made = runtime_directory.make_private_directory(tmp_path / "a" / "b")
    assert stat.S_IMODE(made.stat().st_mode) == 0o700
    assert runtime_directory.make_private_directory(made) == made


def test__umask_0__others_still_have_no_access(tmp_path: Path) -> None:
    former = os.umask(0)
    try:
        run = runtime_directory.make_private_directory(tmp_path / "a" / "b" / "run")
        LauncherLock(run, "demo").release()
        runtime_directory.make_directories(tmp_path / "c" / "d")
    finally:
        os.umask(former)
    modes = {str(path.relative_to(tmp_path)): stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*")}
    assert modes.pop("a/b/run/launcher.lock") == 0o600
    assert modes == {"a": 0o755, "a/b": 0o755, "a/b/run": 0o700, "c": 0o755, "c/d": 0o755}


def test__file_system_without_locks__is_not_taken_for_a_running_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def has_none(*_: object) -> None:
        raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))

    monkeypatch.setattr(fcntl, "lockf", has_none)
    with pytest.raises(OperationError, match="No locks available; name a directory on a local disk"):
        LauncherLock(tmp_path, "demo")


@pytest.mark.parametrize("mode", [0o777, 0o720, 0o702])
def test__directory_that_others_can_write__is_refused(tmp_path: Path, mode: int) -> None:
    open_to_all = tmp_path / "open"
    open_to_all.mkdir()
    open_to_all.chmod(mode)
    with pytest.raises(OperationError, match="only this user can write"):
        runtime_directory.make_private_directory(open_to_all)


@needs_root
def test__directory_of_another_user__is_refused(tmp_path: Path) -> None:
    foreign = runtime_directory.make_private_directory(tmp_path / "foreign")
    os.chown(foreign, NOBODY, NOBODY)
    with pytest.raises(OperationError, match=f"it belongs to uid {NOBODY}"):
        runtime_directory.make_private_directory(foreign)


def test__link_at_the_temporary_name_of_a_file__is_not_followed(tmp_path: Path) -> None:
    other, path = tmp_path / "other", tmp_path / "file"
    other.write_text("kept")
    (tmp_path / f".file.{os.getpid()}").symlink_to(other)
    write_atomically(path, "new")
    assert (other.read_text(), path.read_text()) == ("kept", "new")
    assert sorted(tmp_path.iterdir()) == [path, other], "the link had the temporary name"


def test__link_in_place_of_the_directory__is_refused(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir(mode=0o700)
    (tmp_path / "link").symlink_to(tmp_path / "real")
    with pytest.raises(OperationError, match="only this user can write: it is a link"):
        runtime_directory.make_private_directory(tmp_path / "link")


def test__base_directory__by_environment() -> None:
    assert runtime_directory.find_runtime_base_directory(
        {"QUAESTOR_RUNTIME_DIR": "/x", "XDG_RUNTIME_DIR": "/y"}
    ) == Path("/x")
    expected = "/run/quaestor" if os.geteuid() == 0 else "/y/quaestor"
    assert runtime_directory.find_runtime_base_directory({"XDG_RUNTIME_DIR": "/y"}) == Path(expected)
    assert runtime_directory.find_default_log_directory({"QUAESTOR_LOG_DIR": "/x"}, "demo") == Path("/x/demo")


@pytest.mark.parametrize("home", [{}, {"HOME": ""}, {"HOME": "/"}])
def test__user_without_name_and_home__has_a_log_directory(
    monkeypatch: pytest.MonkeyPatch, home: dict[str, str]
) -> None:
    nobodys = 2**31 + 7
    monkeypatch.setattr(os, "geteuid", lambda: nobodys)
    assert runtime_directory.find_default_log_directory(home, "demo") == Path(
        tempfile.gettempdir(), f"quaestor-{nobodys}-logs/demo"
    )
    assert runtime_directory.find_default_log_directory({"HOME": "/x"}, "demo") == Path("/x/.local/state/quaestor/demo")


def test__other_base_directories__are_those_with_and_without_a_login(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 7)
    login, none = Path("/run/user/7/quaestor"), runtime_directory.find_runtime_base_directory({})
    assert runtime_directory.list_other_bases({"XDG_RUNTIME_DIR": "/run/user/7"}) == (none,)
    assert runtime_directory.list_other_bases({}) == (login,)
    assert runtime_directory.list_other_bases({"QUAESTOR_RUNTIME_DIR": "/x"}) == ()
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert runtime_directory.list_other_bases({}) == ()


def test__lock__is_held_by_one_launcher_and_freed_by_its_death(tmp_path: Path) -> None:
    command = [sys.executable, "-c", HOLDER, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == "held\n"
        assert runtime_directory.find_launcher_pid(tmp_path) == holder.pid
        with pytest.raises(ConflictError, match=f"launcher pid {holder.pid}"):
            LauncherLock(tmp_path, "demo")
        holder.kill()
        holder.wait()
    assert runtime_directory.find_launcher_pid(tmp_path) is None
    LauncherLock(tmp_path, "demo").release()


def test__folders_in_place_of_files__are_not_taken_for_a_running_cluster(tmp_path: Path) -> None:
    for name in (
        runtime_directory.ACTOR_SYSTEM_FILE_NAME,
        runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME,
        runtime_directory.LOCK_FILE_NAME,
    ):
        (tmp_path / name).mkdir()
    assert runtime_directory.read_system_record(tmp_path) is None
    assert runtime_directory.read_admin(tmp_path) is None
    assert runtime_directory.find_launcher_pid(tmp_path) is None
    with pytest.raises(OperationError, match=r"launcher\.lock: Is a directory"):
        LauncherLock(tmp_path, "demo")


def test__file_in_place_of_the_folder__is_named(tmp_path: Path) -> None:
    (tmp_path / "run").write_text("")
    with pytest.raises(OperationError, match=r"run is not a directory .* a file; remove it"):
        runtime_directory.make_private_directory(tmp_path / "run")


def test__system_record__is_read_back_and_damaged_ones_are_ignored(tmp_path: Path) -> None:
    record = ActorSystemRecord(admin_port=1, root_address="127.0.0.1:2")
    assert runtime_directory.read_system_record(tmp_path) is None
    write_atomically(tmp_path / ACTOR_SYSTEM_FILE_NAME, serialize_system_record(record))
    assert runtime_directory.read_system_record(tmp_path) == record
    for rubbish in ("", "{}", "[1]", '{"admin_port": 1}'):
        (tmp_path / runtime_directory.ACTOR_SYSTEM_FILE_NAME).write_text(rubbish)
        assert runtime_directory.read_system_record(tmp_path) is None


def test__is_running__only_with_a_live_actor_system(tmp_path: Path) -> None:
    record = ActorSystemRecord(admin_port=1, root_address="127.0.0.1:2")
    write_atomically(tmp_path / ACTOR_SYSTEM_FILE_NAME, serialize_system_record(record))
    assert not runtime_directory.is_cluster_running(tmp_path)
    (tmp_path / runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME).write_text(f"{os.getpid()} 1")
    assert not runtime_directory.is_cluster_running(tmp_path)
    ticks = Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19]
    (tmp_path / runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME).write_text(f"{os.getpid()} {ticks}")
    assert runtime_directory.is_cluster_running(tmp_path)
