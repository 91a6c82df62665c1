"""Maintains the launcher's lock file, and the runtime files through which commands find the cluster.

These files may be deleted while the cluster runs: when the user logs out, by a cleaner of old files, or by hand. So the
launcher restores each one within a second after it has changed.

The launcher also reports here when the disk of the runtime directory or of the logs is full, because no other process
could.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.machine import disk_errors
from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.runtime_directory import (
    ACTOR_SYSTEM_FILE_NAME,
    ACTOR_SYSTEM_PID_FILE_NAME,
    LOCK_FILE_NAME,
    LOG_DIRECTORY_ERROR_FILE_NAME,
    ActorSystemRecord,
    LauncherLock,
    serialize_system_record,
)
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.bounded import UnresponsiveError


class RuntimeFiles:
    """If they cannot be written, the launcher keeps its tree running."""

    def __init__(
        self,
        directory: Path,
        say: Callable[[str], None],
        *,
        directories: Iterable[Path] = (),
        logs: Path | None = None,
        lock: LauncherLock | None = None,
    ) -> None:
        """`directories` must exist, and each comes after its parent. The cluster also runs without `logs`."""
        self._runtime, self._directories, self._logs = directory, tuple(directories), logs
        self._say, self._lock = say, lock
        self._has_logs = True
        self._contents: dict[str, bytes] = {}
        self._is_damaged: dict[str, Callable[[bytes], bool]] = {}
        self._verified: dict[str, tuple[int, int, int]] = {}
        """The `_read_signature` of each file when its content was last compared."""
        self._disk_errors: list[str] = []
        self.has_write_failed = False

    def take_lock(self, cluster: str) -> None:
        """Take the launcher's lock, and renew it from now on whenever its file is lost.

        Raises:
            ConflictError: another launcher runs the cluster.
            OperationError: the lock's file cannot be written.
        """
        self._lock = LauncherLock(self._runtime, cluster)

    def close(self) -> None:
        if self._lock is not None:
            self._lock.release()

    def publish(self, record: ActorSystemRecord) -> None:
        """Tell commands how to reach the tree."""
        self.keep(ACTOR_SYSTEM_FILE_NAME, serialize_system_record(record))

    def keep(self, name: str, content: bytes, *, is_damaged: Callable[[bytes], bool] = lambda _: True) -> None:
        """Write a file, now or as soon as possible, and restore it whenever it is removed or changed.

        `is_damaged` says whether to replace other content, which a user may have put there on purpose.
        """
        self._contents[name], self._is_damaged[name] = content, is_damaged
        self._verified.pop(name, None)
        self._try_to_write()

    def remove(self, name: str) -> None:
        """Remove a file, unless another launcher has overwritten it."""
        path, content = self._runtime / name, self._contents.pop(name, None)
        if content is None or _read(path) != content:
            return
        try:
            path.unlink()
        except OSError as error:
            self._say(f"cannot remove {path}: {error.strerror}")

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        files = (self._runtime / name for name in (LOCK_FILE_NAME, *self._contents))
        return escape_paths((*self._all_directories, *files))

    def poll_files(self) -> bool:
        """Restore what was removed or changed. Raise a ConflictError if another launcher has taken the directory."""
        missing, was_written = self._list_missing(), not self.has_write_failed
        if missing or not was_written:
            self._try_to_write()
        if missing and was_written and not self.has_write_failed:
            self._say(f"restored after it was removed or changed: {', '.join(map(str, missing))}")
        # `check_disks` reports a directory that does not answer.
        with suppress(UnresponsiveError):
            # The history may have created it again first.
            if self._logs is not None and not (self._has_logs and paths.is_directory(self._logs)):
                self._create_logs(self._logs)
        return self.needs_polling

    @property
    def needs_polling(self) -> bool:
        """Whether something cannot be written, and must be tried again."""
        return self.has_write_failed or not self._has_logs or bool(self._disk_errors)

    @property
    def _all_directories(self) -> tuple[Path, ...]:
        return (*self._directories, *([self._logs] if self._logs else []))

    def _create_logs(self, logs: Path) -> None:
        try:
            bounded.write_with_timeout(logs, runtime_directory.make_private_directory, logs)
        except OperationError as error:
            if self._has_logs:
                self._say(f"{error}; members are kept, and their output waits in memory")
            self._has_logs = False
        else:
            self._has_logs = True
            self._say(f"restored after it was missing: {logs}")

    def check_disks(self) -> None:
        before, self._disk_errors = self._disk_errors, disk_errors.list_write_errors(self._all_directories)
        for error in self._disk_errors:
            if error not in before:
                self._say(f"{error}; members are kept, but their output and events may be lost or come later")
        if of_logs := next((each for each in self._disk_errors if str(self._logs) in each), ""):
            self.keep(LOG_DIRECTORY_ERROR_FILE_NAME, os.fsencode(of_logs))
        else:
            self.remove(LOG_DIRECTORY_ERROR_FILE_NAME)
        if before and not self._disk_errors:
            self._say("the cluster's files can be written again")

    def _list_missing(self) -> list[Path]:
        directories = [directory for directory in self._directories if not directory.is_dir()]
        if directories or self._is_lock_lost():
            return directories[:1] or [self._runtime / LOCK_FILE_NAME]
        return [self._runtime / name for name in self._contents if not self._is_intact(name)]

    def _is_lock_lost(self) -> bool:
        return self._lock is not None and self._lock.is_lock_file_gone()

    def _is_intact(self, name: str) -> bool:
        path = self._runtime / name
        signature = _read_signature(path)
        if signature is not None and signature == self._verified.get(name):
            return True
        found = _read(path)
        is_intact = found == self._contents[name] or (found is not None and not self._is_damaged[name](found))
        if is_intact and signature is not None:
            self._verified[name] = signature
        return is_intact

    def _try_to_write(self) -> None:
        try:
            self._write()
        except (OSError, OperationError, ConflictError) as error:
            self._yield_to_other_launcher()
            if not self.has_write_failed:
                reason = f"cannot write {self._runtime}: {error.strerror}" if isinstance(error, OSError) else error
                self._say(f"{reason}; members are kept, but commands do not find this cluster until this is corrected")
            self.has_write_failed = True
            return
        if self.has_write_failed:
            self._say("commands find this cluster again")
        self.has_write_failed = False

    def _write(self) -> None:
        for directory in self._directories:
            runtime_directory.make_private_directory(directory)
        if self._lock is not None and self._lock.is_lock_file_gone():
            self._lock.renew()
        # The pid comes last: a command that finds it finds the other files, too.
        for name in sorted(self._contents, key=ACTOR_SYSTEM_PID_FILE_NAME.__eq__):
            if not self._is_intact(name):
                write_atomically(self._runtime / name, self._contents[name])

    def _yield_to_other_launcher(self) -> None:
        if not self._is_lock_lost() or runtime_directory.find_running_actor_system(self._runtime) is None:
            return
        if _read(self._runtime / ACTOR_SYSTEM_PID_FILE_NAME) != self._contents.get(ACTOR_SYSTEM_PID_FILE_NAME):
            raise ConflictError(
                f"another launcher (pid {runtime_directory.find_launcher_pid(self._runtime)}) runs this cluster since "
                f"{self._runtime} was removed: this launcher ends, and leaves all members to the other one"
            )


def _read_signature(path: Path) -> tuple[int, int, int] | None:
    """Return what changes with a file. To read all files at each poll would cost more than the rest."""
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns


def _read(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except OSError:
        return None
