"""Keeps a live process's output at the path of its log, across rotations, and after a user has moved the file.

A member's output relay is replaced by one that writes to a new file. A process without a relay cannot change files:
quaestor's own, and a member of 0.3.0. If its file is no longer at the path, each check moves its new output there.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.rotation import LogRotationError
from quaestor_actors.adapters.output.write_times import WriteTimeRecorder
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import bounded, mounts, system_calls
from quaestor_actors.util.atomic_file import PRIVATE_MODE
from quaestor_actors.util.data_classes import dataclass

_OUTPUT_FDS = (1, 2)
_CHECKS_UNTIL_QUIET = 10
_CHECKS_UNTIL_IDLE = 2
_MAX_RECOVERED_BYTES = 65536
"""Of a log that was removed while no supervisor ran. The user has probably wanted to remove the older output."""
LOG_IN_MEMORY = "log in memory"
_PASSING_ERRORS = frozenset(
    {
        errno.ENOSPC,
        errno.EDQUOT,
        errno.EROFS,
        errno.EIO,
        errno.ESTALE,
        errno.ENOENT,
        errno.ETIMEDOUT,
        errno.ENOTCONN,
        errno.EAGAIN,
    }
)
"""A full, broken or unresponsive disk, or a removed directory."""
_MAX_BUFFERED_BYTES = 10_000_000
"""Beyond this, output that cannot be moved to the log is discarded."""


def open_output(path: Path) -> int:
    """Open the log file for a process's output, or a file in memory if the disk fails for now.

    Raises:
        OSError: the file cannot be written for a lasting reason, for example if it is a named pipe without a reader.
    """
    try:
        return bounded.write_with_timeout(path, _open_to_append, path, release=os.close)
    except OSError as error:
        if error.errno not in _PASSING_ERRORS:
            raise
    return open_memory_log_buffer(path)


def _open_to_append(path: Path) -> int:
    descriptor = os.open(path, rotation.LOG_OPEN_FLAGS | os.O_APPEND | os.O_CREAT, PRIVATE_MODE)
    os.set_blocking(descriptor, True)
    return descriptor


def open_quaestor_process_log(path: Path) -> int:
    """Open the log of one of quaestor's own processes, or a file in memory if the log is on a remote disk.

    Closing a remote file waits for the file server. So a process with a remote log open could neither start nor exit
    while that server is down. For a local log, this is the same as `open_output`.
    """
    return open_memory_log_buffer(path) if mounts.is_remote(path.parent) else open_output(path)


def open_memory_log_buffer(path: Path) -> int:
    held = system_calls.memfd_create(path.name)
    fcntl.fcntl(held, fcntl.F_SETFL, os.O_APPEND)
    return held


@dataclass(frozen=True, slots=True)
class LogFileProblem:
    """A problem with a log file: it was removed or renamed, or could not be opened."""

    label: str
    """Reads like the name of a state, such as `log removed`."""
    reason: str


@dataclass(frozen=True, slots=True)
class LogRelay:
    """The process that writes a member's log for it."""

    reader: ProcessId
    reopening: Callable[[], AbstractContextManager[None]]
    """Nothing is written within its block. Afterwards, the output goes to the file at the log's path."""


class MemberLogFile:
    """The log file of one process of a member."""

    def __init__(
        self,
        path: Path,
        process: ProcessId,
        found: os.stat_result | None = None,
        find_relay: Callable[[], LogRelay | None] = lambda: None,
    ) -> None:
        """`found` is the file's status at the start of the process."""
        self.path, self.process = path, process
        self.descriptors: tuple[int, ...] = _OUTPUT_FDS
        """Those by which the process may have the file open."""
        self._find_relay = find_relay
        self._identity: tuple[int, int] | None = None
        """The device and inode of the file that gets the output."""
        self._size = 0
        """Of that file at the last check. If it has left the path, the output to be moved begins there."""
        self._is_at_path = False
        self._quiet_checks = 0
        self._last_problem: LogFileProblem | None = None
        self._times = WriteTimeRecorder(path, found)

    @property
    def is_quiet(self) -> bool:
        return self._quiet_checks >= _CHECKS_UNTIL_QUIET

    @property
    def idle_mark(self) -> tuple[int, int] | None:
        """The inode and size of a log that needs no polling until it changes, or None if it still does."""
        is_idle = self._quiet_checks >= _CHECKS_UNTIL_IDLE and not self._times.is_failing
        return (self._identity[1], self._size) if is_idle and self._identity else None

    @property
    def buffer_path(self) -> Path | None:
        """The path of the file in memory, if that has output which could not be moved to the log."""
        if not self._is_at_path:
            link = Path(f"/proc/{self._writer.pid}/fd/{self.descriptors[0]}")
            # The process may have ended, or belong to another user.
            with contextlib.suppress(OSError):
                return link if _is_buffer(link.readlink(), self.path) and link.stat().st_size else None
        return None

    def check_file(self) -> LogFileProblem | None:
        """Make sure that the output reaches the log's path. A new problem is returned once.

        Raises:
            LogRotationError: it does not; the next check tries again.
        """
        self._is_at_path = False
        try:
            if (link := bounded.write_with_timeout(self.path, self._look)) is None:
                self._is_at_path, self._last_problem = True, None
                return None
            with self._reopening():
                problem = bounded.write_with_timeout(self.path, self._recover, link)
        except OSError as error:
            self._quiet_checks = 0
            if (buffer := self.buffer_path) and rotation.read_file_size(buffer) > _MAX_BUFFERED_BYTES:
                os.truncate(buffer, 0)
            raise LogRotationError(self.path, error.strerror or str(error)) from error
        before, self._last_problem = self._last_problem, problem
        return None if problem == before else problem

    def rotate(self, *, max_bytes: int, files: int) -> bool:
        """Rotate the file if it was too large at the last check; see `rotation.rotate`."""
        if not 0 < max_bytes <= (self._size if self._is_at_path else rotation.read_file_size(self.path)):
            return False
        try:
            with self._reopening():
                is_rotated = bounded.write_with_timeout(self.path, self._rotate, max_bytes, files)
            bounded.write_with_timeout(self.path, self._look)
        except OSError as error:
            raise LogRotationError(self.path, error.strerror or str(error)) from error
        return is_rotated

    def _rotate(self, max_bytes: int, files: int) -> bool:
        self._times.record_write(self.path.stat())
        return rotation.rotate(self.path, max_bytes=max_bytes, files=files, is_in_use=self._find_relay() is None)

    @property
    def _writer(self) -> ProcessId:
        return relay.reader if (relay := self._find_relay()) else self.process

    def _reopening(self) -> AbstractContextManager[None]:
        return relay.reopening() if (relay := self._find_relay()) else contextlib.nullcontext()

    def _look(self) -> Path | None:
        """Note the log's size. If the output goes to another file, return the link in /proc to that instead."""
        try:
            named = os.stat(self.path)  # noqa: PTH116 - a third faster, for each member in each second
        except FileNotFoundError:
            named = None
        if named is None or self._identity != (named.st_dev, named.st_ino):
            self._quiet_checks = 0
            if (link := self._find_output()) is not None and (
                named is None or not os.path.samestat(named, link.stat())
            ):
                return link
            if named is None:
                return None
            self._identity, self._size = (named.st_dev, named.st_ino), -1
        self._quiet_checks = self._quiet_checks + 1 if self._size == named.st_size else 0
        self._size = named.st_size
        if self._quiet_checks == 0 or self._times.is_failing:
            self._times.record_write(named)
        return None

    def _find_output(self) -> Path | None:
        """Return the link in /proc to the file that gets the output. The member's other files must not be touched."""
        writer = self._writer
        for number in self.descriptors if read_start_ticks(writer.pid) == writer.start_ticks else ():
            link = Path(f"/proc/{writer.pid}/fd/{number}")
            # The process may have ended, or closed its output, or belong to another user.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
                if _is_buffer(name := link.readlink(), self.path):
                    return link
                # A file system that was unmounted may not answer.
                if mounts.is_on_same_mount(writer.pid, number, self.path) and stat.S_ISREG((at := link.stat()).st_mode):
                    is_known = writer != self.process or self._identity == (at.st_dev, at.st_ino)
                    if is_known or _is_log(name, self.path):
                        return link
        return None

    def _recover(self, link: Path) -> LogFileProblem:
        """Move the new output to the log's path. In a renamed file it may stay, if a relay now leaves that."""
        name, written = link.readlink(), os.open(link, os.O_RDWR | os.O_CLOEXEC)
        try:
            status, is_in_memory = os.fstat(written), _is_buffer(name, self.path)
            if self._identity != (status.st_dev, status.st_ino):
                self._identity = status.st_dev, status.st_ino
                new_bytes = 0 if status.st_nlink else _MAX_RECOVERED_BYTES
                self._size = 0 if is_in_memory else max(0, status.st_size - new_bytes)
            if status.st_nlink and self._find_relay():
                self._times.record_write(status)
            else:
                kept_bytes = self._size if status.st_nlink else 0
                move_output(written, self.path, self._size, kept_bytes=kept_bytes)
                self._size = kept_bytes
                self._times.record_write(self.path.stat())
        finally:
            os.close(written)
        if is_in_memory:
            reason = f"{self.path} could not be written, so the output has waited in memory"
            return LogFileProblem(LOG_IN_MEMORY, reason)
        if status.st_nlink:
            return LogFileProblem("log renamed", f"{self.path} was renamed: its previous content is in {name}")
        return LogFileProblem("log removed", f"{self.path} was removed, and is written again")


def writes_to_removed_file(path: Path, process: ProcessId) -> bool:
    """Return whether a process still writes its output to a log that was deleted from this path."""
    if read_start_ticks(process.pid) != process.start_ticks:
        return False
    for number in _OUTPUT_FDS:
        link = Path(f"/proc/{process.pid}/fd/{number}")
        try:
            if _is_log(link.readlink(), path) and link.stat().st_nlink == 0:
                return True
        except OSError:
            # The process has ended, or belongs to another user.
            continue
    return False


def _is_log(name: Path, path: Path) -> bool:
    """Return whether the name of an open file in /proc is, or begins with, a member's log path."""
    return _is_buffer(name, path) or (name.name.startswith(path.name) and name.parent == path.parent.resolve())


def _is_buffer(name: Path, path: Path) -> bool:
    return name == Path(f"/memfd:{path.name} (deleted)")


def move_output(source: int, path: Path, start: int = 0, *, kept_bytes: int = 0) -> None:
    """Append a file's content from `start` on to a log, and cut the file back to `kept_bytes`."""
    target = os.open(path, rotation.LOG_OPEN_FLAGS | os.O_CREAT, PRIVATE_MODE)
    try:
        end = os.lseek(target, 0, os.SEEK_END)
        try:
            rotation.copy_content(source, target, rotation.copy_content(source, target, start))
        except OSError:
            # The next attempt begins again.
            os.ftruncate(target, end)
            raise
        if os.fstat(source).st_size > kept_bytes:
            os.ftruncate(source, kept_bytes)
    finally:
        os.close(target)
