"""The directories of a running cluster, and the lock that lets only one launcher run it.

The runtime directory has the files that must not survive a reboot: the cookie, the address of the actor system, and the
processes of members. The log directory has the files that people read. Only their user can read or write them.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import json
import os
import pwd
import shlex
import stat
import struct
import tempfile
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import IO, Annotated

from quaestor_actors.adapters.machine import proc_stat
from quaestor_actors.adapters.machine.boot_clock import read_boot_id
from quaestor_actors.adapters.records import process_locks
from quaestor_actors.adapters.records.process_locks import ProcessLock, ProcessRole
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util import records
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.records import Key
from quaestor_actors.util.running_code import QuaestorInstallation

LOCK_FILE_NAME = "launcher.lock"
ACTOR_SYSTEM_FILE_NAME = "system.json"
ACTOR_SYSTEM_PID_FILE_NAME = "admin.pid"
_DEFAULT_ADDRESS = "127.0.0.1"
LOG_DIRECTORY_ERROR_FILE_NAME = "logs.error"
"""It says why the launcher cannot write the log directory.

Commands and actors read this file instead of testing the log directory themselves, which could hang for ever.
"""
COOKIE_COPY_FILE_NAME = "groups.cookie"
"""The copy of the cookie that several hosts share, which may exist only in the environment, or on a disk that hangs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ActorSystemRecord:
    """It tells commands how to reach a running cluster, and how that was started."""

    admin_port: int
    root_address: str
    """As `host:port`."""
    configuration: str | None = None
    """The path of the main configuration file, or None if the cluster was started from Python."""
    address: str = _DEFAULT_ADDRESS
    """Where the actor system listens. A process that connects to it must listen on the same address."""
    cookie_file: str | None = None
    """None if the cookie is in the cluster's runtime directory."""
    host: str = ""
    """Empty if there is only one."""
    configured_as: str = ""
    """The name of this host in the configuration, even if that has only one."""
    log_directory: Annotated[str | None, Key("logs")] = None
    """None if an earlier version wrote this record, as for the next two."""
    boot: str | None = field(default_factory=read_boot_id)
    quaestor_installation: Annotated[QuaestorInstallation | None, Key("code")] = None


def find_runtime_base_directory(environ: Mapping[str, str]) -> Path:
    """Return the directory with the runtime directories of all clusters of this user.

    It is QUAESTOR_RUNTIME_DIR if that is set. Otherwise root has /run/quaestor, and other users have `quaestor` below
    XDG_RUNTIME_DIR or a directory of their own below the temporary directory. Root's does not depend on
    XDG_RUNTIME_DIR: a login session has that variable and a service has not, and both must find the same clusters.
    """
    if chosen := environ.get("QUAESTOR_RUNTIME_DIR"):
        return Path(chosen)
    if os.geteuid() == 0:
        return Path("/run/quaestor")
    if xdg := environ.get("XDG_RUNTIME_DIR"):
        return Path(xdg) / "quaestor"
    return _temp_base()


def find_runtime_directory(environment_tag: str) -> Path | None:
    """Return that of a member's cluster, or None if no supervisor has written the tag."""
    path, found, _ = environment_tag.partition("/agents/")
    return Path(path) if found else None


def _temp_base() -> Path:
    return Path(tempfile.gettempdir()) / f"quaestor-{os.geteuid()}"


def list_other_bases(environ: Mapping[str, str]) -> tuple[Path, ...]:
    """Return the other default places in which this user's runtime directories may be.

    A login session has XDG_RUNTIME_DIR; `su`, `sudo` and cron have not. Both must find the same clusters.
    """
    if environ.get("QUAESTOR_RUNTIME_DIR") or os.geteuid() == 0:
        return ()
    places = (Path(f"/run/user/{os.geteuid()}/quaestor"), _temp_base())
    return tuple(place for place in places if place != find_runtime_base_directory(environ))


def find_default_log_directory(environ: Mapping[str, str], cluster: str) -> Path:
    """Return the log directory of a cluster: below QUAESTOR_LOG_DIR, or at the system's usual place."""
    if chosen := environ.get("QUAESTOR_LOG_DIR"):
        return Path(chosen) / cluster
    if os.geteuid() == 0:
        return Path("/var/log/quaestor") / cluster
    if state := environ.get("XDG_STATE_HOME"):
        return Path(state) / "quaestor" / cluster
    if (home := find_home_directory(environ)) is not None:
        return home / ".local" / "state" / "quaestor" / cluster
    return _temp_base().with_name(f"{_temp_base().name}-logs") / cluster


def find_home_directory(environ: Mapping[str, str]) -> Path | None:
    """A uid without a name in a container has none."""
    if (home := environ.get("HOME", "")) not in {"", "/"}:
        return Path(home)
    try:
        home = pwd.getpwuid(os.geteuid()).pw_dir
    except KeyError:
        return None
    return None if home == "/" else Path(home)


def find_log_directory(environ: Mapping[str, str], directory: Path) -> Path:
    """Return the log directory that a running cluster uses, or else the one that the environment names."""
    record = read_system_record(directory)
    if record is None or record.log_directory is None:
        return find_default_log_directory(environ, directory.name)
    return Path(record.log_directory)


def make_private_directory(directory: Path, *, variables: str = "QUAESTOR_RUNTIME_DIR or QUAESTOR_LOG_DIR") -> Path:
    """Create a private directory and its parents. Refuse an existing one that others could have prepared.

    `variables` are those that can name another one, for people.

    Raises:
        OperationError: the directory cannot be created, belongs to another user, or others may write in it.
    """
    try:
        make_directories(directory.parent)
        # An existing one is checked below.
        with contextlib.suppress(FileExistsError):
            directory.mkdir(mode=0o700)
        found = directory.lstat()
    except OSError as error:
        raise OperationError(
            f"cannot create the directory {directory}: {error.strerror}; make it for this user, or name another one in "
            f"{variables}"
        ) from error
    if problem := _explain_flaw(directory, found, variables):
        raise OperationError(f"{directory} is not a directory that only this user can write: {problem}")
    return directory


def _explain_flaw(directory: Path, found: os.stat_result, variables: str) -> str:
    """Return why a directory is not private, with the remedy, or an empty string if it is private."""
    elsewhere = f"name another one in {variables}"
    if stat.S_ISLNK(found.st_mode):
        return f"it is a link; put the directory itself there, or {elsewhere}"
    if not stat.S_ISDIR(found.st_mode):
        return f"it is a file; remove it, or {elsewhere}"
    if found.st_uid != os.geteuid():
        return f"it belongs to uid {found.st_uid}, not to {os.geteuid()}; run this as its owner, or {elsewhere}"
    return f"others can write in it; chmod go-w {directory}, or {elsewhere}" if found.st_mode & 0o022 else ""


def make_directories(directory: Path) -> None:
    """Create a directory and its parents. Whatever the umask is, only this user may write there."""
    for subdirectory in reversed((directory, *directory.parents)):
        if not subdirectory.exists():
            subdirectory.mkdir(mode=0o755, exist_ok=True)


class LauncherLock:
    """The lock of a cluster's launcher. It ends with the process that took it."""

    def __init__(self, directory: Path, cluster: str) -> None:
        """Take the lock.

        Raises:
            ConflictError: another launcher runs the cluster; the message names its pid.
            OperationError: the lock's file cannot be written.
        """
        self._directory = directory
        self._cluster = cluster
        self._file = self._lock_file()
        # If the directory of another launcher was removed, its file lock is lost, but not its process lock. Each
        # launcher takes its process lock before it searches for others, so two that start at once cannot both continue.
        self._process_lock = ProcessLock(ProcessRole.LAUNCHER, directory)
        if (holder := _find_by_process_lock(directory)) is not None:
            self.release()
            raise self._conflict(holder)

    def _lock_file(self) -> IO[str]:
        # A POSIX record lock: the forked actors, which outlive the launcher, do not inherit it.
        path = self._directory / LOCK_FILE_NAME
        try:
            file = os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600), "a")
        except OSError as error:
            raise OperationError(
                f"cannot write {path}: {error.strerror}; fix that, or name another directory in QUAESTOR_RUNTIME_DIR"
            ) from error
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            file.close()
            if error.errno not in {errno.EACCES, errno.EAGAIN}:
                raise OperationError(
                    f"cannot lock {path}: {error.strerror}; name a directory on a local disk in QUAESTOR_RUNTIME_DIR"
                ) from error
            raise self._conflict(find_launcher_pid(self._directory)) from error
        return file

    def _conflict(self, holder: int | None) -> ConflictError:
        end = shlex.join(("quaestor", "down", "--cluster", self._cluster))
        return ConflictError(
            f"the cluster {self._cluster!r} is running already (launcher pid {holder}): `{end}` stops it; or "
            "give this one another clusterConfig.name"
        )

    def is_lock_file_gone(self) -> bool:
        """Return whether the locked file was removed or replaced, so that another launcher would not see the lock."""
        try:
            named = (self._directory / LOCK_FILE_NAME).lstat()
        except OSError:
            return True
        return not os.path.samestat(named, os.fstat(self._file.fileno()))

    def renew(self) -> None:
        """Lock the lock file anew after it was removed or replaced, and then release the old file.

        Raises:
            ConflictError: another launcher has locked it.
            OperationError: the file cannot be written.
        """
        previous, self._file = self._file, self._lock_file()
        previous.close()

    def release(self) -> None:
        self._file.close()
        self._process_lock.release()


def find_launcher_pid(directory: Path) -> int | None:
    """Return the pid of a cluster's launcher, or None if no other process is its launcher."""
    try:
        with (directory / LOCK_FILE_NAME).open("r+", encoding="utf-8") as file:
            # struct flock of fcntl(2); F_GETLK returns the owner of the lock, without taking it.
            question = struct.pack("@hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
            kind, _, _, _, pid = struct.unpack("@hhqqi4x", fcntl.fcntl(file, fcntl.F_GETLK, question))
    except OSError:
        return _find_by_process_lock(directory)
    return _find_by_process_lock(directory) if kind == fcntl.F_UNLCK else int(pid)


def _find_by_process_lock(directory: Path) -> int | None:
    """Return the pid of the other process that launched the cluster, even if its directory was removed, or None."""
    launcher = process_locks.find_lock_holder(ProcessRole.LAUNCHER, directory)
    unmarked = process_locks.find_launchers_without_lock(directory.parent)
    return unmarked.get(directory.absolute()) if launcher is None else launcher.pid


def read_admin(directory: Path) -> ProcessId | None:
    """Return the recorded process of a cluster's actor system, which may have ended."""
    try:
        pid, ticks = (directory / ACTOR_SYSTEM_PID_FILE_NAME).read_text(encoding="ascii").split()
        return ProcessId(pid=int(pid), start_ticks=int(ticks))
    except OSError, ValueError:
        return None


def format_admin(process: ProcessId) -> bytes:
    return f"{process.pid} {process.start_ticks}".encode()


def find_running_actor_system(directory: Path) -> ProcessId | None:
    """Return the recorded process of a cluster's actor system, if it runs.

    A runtime directory on a disk survives a reboot. After that, another program may have the same pid and start time.
    """
    admin = read_admin(directory)
    if admin is None or proc_stat.read_start_ticks(admin.pid) != admin.start_ticks:
        return None
    record = read_system_record(directory)
    if record is not None and record.boot is not None:
        return admin if record.boot == read_boot_id() else None
    # It is starting, or of an earlier version.
    try:
        return admin if proc_stat.read_small_file(f"/proc/{admin.pid}/cmdline").startswith(b"quaestor: ") else None
    except FileNotFoundError, ProcessLookupError:
        return None


def is_cluster_running(directory: Path) -> bool:
    """Return whether a cluster's actor system runs and has published its address."""
    return find_running_actor_system(directory) is not None and read_system_record(directory) is not None


def serialize_system_record(record: ActorSystemRecord) -> bytes:
    return records.dumps(record).encode()


def read_system_record(directory: Path) -> ActorSystemRecord | None:
    """Return the published record of the actor system, or None if there is no usable one."""
    try:
        document = json.loads((directory / ACTOR_SYSTEM_FILE_NAME).read_bytes())
        return records.decode(ActorSystemRecord, {"boot": None, **document})
    except (OSError, *records.DAMAGED):
        return None
