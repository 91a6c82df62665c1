"""The launcher's files in the runtime folder of its cluster: its lock, and the files by which others find the cluster.

All of them may vanish while the cluster runs: with the last login of its user, by a cleaner of old files, by hand. So
the launcher checks them every second, and restores each one that has changed. The disks of this folder and of the logs
may also be full. Then only the launcher can report it.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.machine import disk_faults
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.runtime_directory import (
    ADMIN_PID_NAME,
    LOCK_NAME,
    LOGS_ERROR_NAME,
    SYSTEM_NAME,
    LauncherLock,
    SystemRecord,
    system_text,
)
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.mounts import is_on_root_disk

LOOK_S = 1.0
RETRY_S = 1.0
DISKS_S = 3.0


class RuntimeFiles:
    """The folders and files of one cluster. If they cannot be written, the launcher still keeps its working tree."""

    def __init__(
        self,
        directory: Path,
        say: Callable[[str], None],
        *,
        folders: Iterable[Path] = (),
        logs: Path | None = None,
        lock: LauncherLock,
    ) -> None:
        """Write nothing yet.

        Args:
            directory: the cluster's runtime directory.
            say: gets a line for the user about each file that was missing, that cannot be written, or can be again.
            folders: all folders that must exist, each after its parent.
            logs: the folder of the cluster's logs. The cluster also runs without it.
            lock: the launcher's lock.
        """
        self._directory = directory
        self._say = say
        self._folders = tuple(folders)
        self._logs = logs
        self._has_logs = True
        self._lock = lock
        self._files: dict[str, bytes] = {}
        self._is_damaged: dict[str, Callable[[bytes], bool]] = {}
        self._seen: dict[str, tuple[int, int, int]] = {}
        """How each file looked from outside when its content was right."""
        self._look_at = time.monotonic() + LOOK_S
        self._disks_at = 0.0
        self._disk_faults: list[str] = []
        self.retry_at: float | None = None
        """When the launcher tries again to write the files, in monotonic seconds; None: all are written."""

    @property
    def wake_at(self) -> float:
        """When `keep` is due, in monotonic seconds."""
        return self._look_at if self.retry_at is None else self.retry_at

    def publish(self, record: SystemRecord) -> None:
        """Write how commands reach the tree, or arrange to try again."""
        self.add(SYSTEM_NAME, system_text(record))

    def add(self, name: str, content: bytes, *, is_damaged: Callable[[bytes], bool] = lambda _: True) -> None:
        """Write a file, and restore it when it changes; or arrange to try again.

        Args:
            name: of the file.
            content: all of it.
            is_damaged: returns whether to replace other content; a user may have put it there on purpose.
        """
        self._files[name] = content
        self._is_damaged[name] = is_damaged
        self._seen.pop(name, None)
        self._write()

    def remove(self, name: str) -> None:
        """Remove a file, unless another launcher has written it."""
        path, content = self._directory / name, self._files.pop(name, None)
        if content is None or _content(path) != content:
            return
        try:
            path.unlink()
        except OSError as error:
            self._say(f"cannot remove {path}: {error.strerror}")

    def keep(self) -> None:
        """Restore missing files, if it is time to check them.

        Raises:
            ConflictError: the folder belongs to another launcher, which runs the cluster.
        """
        now = time.monotonic()
        if now < self.wake_at:
            return
        self._look_at = now + LOOK_S
        missing, was_written = self._missing(), self.retry_at is None
        if missing or not was_written:
            self._write()
        if missing and was_written and self.retry_at is None:
            self._say(f"restored after it was removed or changed: {', '.join(map(str, missing))}")
        # `_look_at_disks` reports a directory that does not answer.
        with suppress(UnresponsiveError):
            # The history may have created it again first.
            if self._logs is not None and not (self._has_logs and paths.is_folder(self._logs)):
                self._make_logs(self._logs)
        if now >= self._disks_at:
            self._disks_at = now + DISKS_S
            self._look_at_disks()

    def _make_logs(self, logs: Path) -> None:
        try:
            bounded.write(logs, runtime_directory.make_private, logs)
        except OperationError as error:
            if self._has_logs:
                self._say(f"{error}; members are kept, and their output waits in memory")
            self._has_logs = False
        else:
            self._has_logs = True
            self._say(f"restored after it was missing: {logs}")

    def _look_at_disks(self) -> None:
        folders = (*self._folders, *([self._logs] if self._logs else []))
        before, self._disk_faults = self._disk_faults, disk_faults.faults_of(folders)
        for fault in self._disk_faults:
            if fault not in before:
                self._say(f"{fault}; members are kept, but their output and events may be lost or come later")
        of_logs = next((each for each in self._disk_faults if str(self._logs) in each), "")
        if of_logs and not is_on_root_disk(str(self._logs)):
            self.add(LOGS_ERROR_NAME, os.fsencode(of_logs))
        else:
            self.remove(LOGS_ERROR_NAME)
        if before and not self._disk_faults:
            self._say("the cluster's files can be written again")

    def _missing(self) -> list[Path]:
        folders = [folder for folder in self._folders if not folder.is_dir()]
        if folders or self._lock.is_lost():
            return folders[:1] or [self._directory / LOCK_NAME]
        return [self._directory / name for name in self._files if not self._is_there(name)]

    def _is_there(self, name: str) -> bool:
        path = self._directory / name
        status = _status(path)
        if status is not None and status == self._seen.get(name):
            return True
        found = _content(path)
        is_well = found == self._files[name] or (found is not None and not self._is_damaged[name](found))
        if is_well and status is not None:
            self._seen[name] = status
        return is_well

    def _write(self) -> None:
        try:
            self._write_missing()
        except (OSError, OperationError, ConflictError) as error:
            self._check_owner()
            if self.retry_at is None:
                reason = f"cannot write {self._directory}: {error.strerror}" if isinstance(error, OSError) else error
                self._say(f"{reason}; members are kept, but commands do not find this cluster until this is corrected")
            self.retry_at = time.monotonic() + RETRY_S
            return
        if self.retry_at is not None:
            self._say("commands find this cluster again")
        self.retry_at = None

    def _write_missing(self) -> None:
        for folder in self._folders:
            runtime_directory.make_private(folder)
        if self._lock.is_lost():
            self._lock.renew()
        # The pid comes last: a command that finds it finds the other files, too.
        for name in sorted(self._files, key=ADMIN_PID_NAME.__eq__):
            if not self._is_there(name):
                runtime_directory.write_atomically(self._directory / name, self._files[name])

    def _check_owner(self) -> None:
        """Raise a ConflictError if another launcher has taken the folder, and runs the cluster."""
        if not self._lock.is_lost():
            return
        is_alive = runtime_directory.running_admin(self._directory) is not None
        if is_alive and _content(self._directory / ADMIN_PID_NAME) != self._files.get(ADMIN_PID_NAME):
            raise ConflictError(
                f"another launcher (pid {runtime_directory.launcher_of(self._directory)}) runs this cluster since "
                f"{self._directory} was removed: this launcher ends, and leaves all members to the other one"
            )


def _status(path: Path) -> tuple[int, int, int] | None:
    """Return what differs after any change of a file. Reading all files every second would cost more than the rest."""
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns


def _content(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except OSError:
        return None
