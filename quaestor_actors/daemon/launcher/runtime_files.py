"""Maintains the launcher's lock file, and the runtime files through which commands find the cluster.

These files may be deleted while the cluster runs: when the user logs out, by a cleaner of old files, or by hand. So the
launcher restores each one within a second after it has changed.

The launcher also reports here when the disk of the runtime directory or of the logs is full, because no other process
could.
"""

from __future__ import annotations

import os
import time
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
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.bounded import UnresponsiveError

DISK_CHECK_INTERVAL_S = 3.0


class RuntimeFiles(EventSource):
    """Writes a cluster's runtime directories and files, and restores them when they vanish or change.

    If they cannot be written, the launcher keeps its tree running.
    """

    def __init__(
        self,
        directory: Path,
        print_line: Callable[[str], None],
        *,
        directories: Iterable[Path] = (),
        logs: Path | None = None,
        lock: LauncherLock | None = None,
    ) -> None:
        """Create the object without writing any file yet.

        Args:
            directory: the cluster's runtime directory.
            print_line: gets a line for the user about each file that was missing, that cannot be written, or can be
                again.
            directories: all directories that must exist, each after its parent.
            logs: the directory of the cluster's logs. The cluster also runs without it.
            lock: the launcher's lock; None: `acquire_lock` takes it later.
        """
        self._runtime_directory = directory
        self._print_line = print_line
        self._directories = tuple(directories)
        self._log_directory = logs
        self._is_log_directory_available = True
        self._lock = lock
        self._contents_by_name: dict[str, bytes] = {}
        self._is_damaged_callbacks_by_file: dict[str, Callable[[bytes], bool]] = {}
        self._stat_at_last_check_by_file: dict[str, tuple[int, int, int]] = {}
        """The inode, size and change time of each file when its content was last verified."""
        self._next_disk_check_at = 0.0
        self._disk_errors: list[str] = []
        self.has_write_failed = False
        """Whether some files are not written, so that the next poll tries again."""

    @property
    def wake_at(self) -> float:
        """The monotonic time at which the disks are next checked. No event tells that one is full."""
        return self._next_disk_check_at

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The directories and files that are restored."""
        files = (self._runtime_directory / name for name in (LOCK_FILE_NAME, *self._contents_by_name))
        return escape_paths((*self._list_directories(), *files))

    @property
    def needs_polling(self) -> bool:
        """Whether something cannot be written, and must be tried again."""
        return self.has_write_failed or not self._is_log_directory_available or bool(self._disk_errors)

    def acquire_lock(self, cluster: str) -> None:
        """Acquire the launcher's lock file, and recreate it from now on whenever it is lost.

        Raises:
            ConflictError: another launcher runs the cluster.
            OperationError: the lock's file cannot be written.
        """
        self._lock = LauncherLock(self._runtime_directory, cluster)

    def tick(self) -> None:
        """Check the disks if that is due."""
        if (now := time.monotonic()) >= self._next_disk_check_at:
            self._next_disk_check_at = now + DISK_CHECK_INTERVAL_S
            self._check_disks()

    def close(self) -> None:
        """Release the lock."""
        if self._lock is not None:
            self._lock.release()

    def publish_system_record(self, record: ActorSystemRecord) -> None:
        """Write the file that tells commands how to reach the actor tree, retrying later if that fails."""
        self.write_and_maintain(ACTOR_SYSTEM_FILE_NAME, serialize_system_record(record))

    def write_and_maintain(
        self, name: str, content: bytes, *, is_damaged: Callable[[bytes], bool] = lambda _: True
    ) -> None:
        """Write a runtime file, and restore it from now on whenever it is removed or changed.

        A failed write is retried later.

        Args:
            name: the name of the file.
            content: its whole content.
            is_damaged: returns whether to replace other content; a user may have put it there on purpose.
        """
        self._contents_by_name[name] = content
        self._is_damaged_callbacks_by_file[name] = is_damaged
        self._stat_at_last_check_by_file.pop(name, None)
        self._try_write_missing_files()

    def remove(self, name: str) -> None:
        """Remove a runtime file, unless another launcher has overwritten it."""
        path, content = self._runtime_directory / name, self._contents_by_name.pop(name, None)
        if content is None or _read_content(path) != content:
            return
        try:
            path.unlink()
        except OSError as error:
            self._print_line(f"cannot remove {path}: {error.strerror}")

    def poll_files(self) -> None:
        """Restore the runtime files that were removed or changed.

        Raises:
            ConflictError: the directory belongs to another launcher, which runs the cluster.
        """
        missing, was_written = self._list_missing_paths(), not self.has_write_failed
        if missing or not was_written:
            self._try_write_missing_files()
        if missing and was_written and not self.has_write_failed:
            self._print_line(f"restored after it was removed or changed: {', '.join(map(str, missing))}")
        # `_check_disks` reports a directory that does not answer.
        with suppress(UnresponsiveError):
            # The history may have created it again first.
            if self._log_directory is not None and not (
                self._is_log_directory_available and paths.is_directory(self._log_directory)
            ):
                self._create_log_directory(self._log_directory)

    def _list_directories(self) -> tuple[Path, ...]:
        return (*self._directories, *([self._log_directory] if self._log_directory else []))

    def _create_log_directory(self, logs: Path) -> None:
        try:
            bounded.write_with_timeout(logs, runtime_directory.make_private_directory, logs)
        except OperationError as error:
            if self._is_log_directory_available:
                self._print_line(f"{error}; members are kept, and their output waits in memory")
            self._is_log_directory_available = False
        else:
            self._is_log_directory_available = True
            self._print_line(f"restored after it was missing: {logs}")

    def _check_disks(self) -> None:
        before, self._disk_errors = self._disk_errors, disk_errors.list_write_errors(self._list_directories())
        for disk_error in self._disk_errors:
            if disk_error not in before:
                self._print_line(
                    f"{disk_error}; members are kept, but their output and events may be lost or come later"
                )
        of_logs = next((each for each in self._disk_errors if str(self._log_directory) in each), "")
        if of_logs:
            self.write_and_maintain(LOG_DIRECTORY_ERROR_FILE_NAME, os.fsencode(of_logs))
        else:
            self.remove(LOG_DIRECTORY_ERROR_FILE_NAME)
        if before and not self._disk_errors:
            self._print_line("the cluster's files can be written again")

    def _list_missing_paths(self) -> list[Path]:
        directories = [directory for directory in self._directories if not directory.is_dir()]
        if directories or self._is_lock_lost():
            return directories[:1] or [self._runtime_directory / LOCK_FILE_NAME]
        return [self._runtime_directory / name for name in self._contents_by_name if not self._is_file_intact(name)]

    def _is_lock_lost(self) -> bool:
        return self._lock is not None and self._lock.is_lock_file_gone()

    def _is_file_intact(self, name: str) -> bool:
        path = self._runtime_directory / name
        status = _read_stat_signature(path)
        if status is not None and status == self._stat_at_last_check_by_file.get(name):
            return True
        found = _read_content(path)
        is_intact = found == self._contents_by_name[name] or (
            found is not None and not self._is_damaged_callbacks_by_file[name](found)
        )
        if is_intact and status is not None:
            self._stat_at_last_check_by_file[name] = status
        return is_intact

    def _try_write_missing_files(self) -> None:
        try:
            self._write_missing_files()
        except (OSError, OperationError, ConflictError) as error:
            self._check_for_other_launcher()
            if not self.has_write_failed:
                reason = (
                    f"cannot write {self._runtime_directory}: {error.strerror}" if isinstance(error, OSError) else error
                )
                self._print_line(
                    f"{reason}; members are kept, but commands do not find this cluster until this is corrected"
                )
            self.has_write_failed = True
            return
        if self.has_write_failed:
            self._print_line("commands find this cluster again")
        self.has_write_failed = False

    def _write_missing_files(self) -> None:
        for directory in self._directories:
            runtime_directory.make_private_directory(directory)
        if self._lock is not None and self._lock.is_lock_file_gone():
            self._lock.renew()
        # The pid comes last: a command that finds it finds the other files, too.
        for name in sorted(self._contents_by_name, key=ACTOR_SYSTEM_PID_FILE_NAME.__eq__):
            if not self._is_file_intact(name):
                write_atomically(self._runtime_directory / name, self._contents_by_name[name])

    def _check_for_other_launcher(self) -> None:
        """Raise a ConflictError if another launcher has taken the runtime directory and runs the cluster."""
        if not self._is_lock_lost():
            return
        is_alive = runtime_directory.find_running_actor_system(self._runtime_directory) is not None
        if is_alive and _read_content(
            self._runtime_directory / ACTOR_SYSTEM_PID_FILE_NAME
        ) != self._contents_by_name.get(ACTOR_SYSTEM_PID_FILE_NAME):
            raise ConflictError(
                f"another launcher (pid {runtime_directory.find_launcher_pid(self._runtime_directory)}) runs this "
                "cluster since "
                f"{self._runtime_directory} was removed: this launcher ends, and leaves all members to the other one"
            )


def _read_stat_signature(path: Path) -> tuple[int, int, int] | None:
    """Return a file's inode, size and change time, as a cheap way to detect changes.

    Reading all files at each poll would cost more than the rest.
    """
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns


def _read_content(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except OSError:
        return None
