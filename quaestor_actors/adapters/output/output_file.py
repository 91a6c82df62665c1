"""Keeps a live member's output in its log file, even after a user has removed or renamed the file.

Its output relay keeps writing to the file that it has open, so a new file at the old path would stay empty. So a file
that was renamed, for instance by logrotate, is renamed back.

A removed file cannot get its name back. Instead, each check moves its new content to a new file at the log's path. The
same is done for a member that writes to a file in memory because its log could not be opened when it started.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import threading
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.rotation import LogRotationError
from quaestor_actors.adapters.output.write_times import WriteTimeRecorder
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import bounded, mounts, system_calls
from quaestor_actors.util.atomic_file import PRIVATE_MODE
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.util.data_classes import dataclass

_STDOUT_AND_STDERR_FDS = (1, 2)
_QUIET_CHECKS_UNTIL_NO_RECENT_OUTPUT = 10
_QUIET_CHECKS_UNTIL_POLLING_STOPS = 2
_MAX_BYTES_KEPT_OF_REMOVED_LOG = 65536
"""The maximum bytes to recover from the end of a log that was removed while no supervisor ran.

Older output is not recovered, on the assumption that the user wanted to remove it.
"""
_LOG_REMOVED_EXPLANATION = (
    "until the member is restarted, its output is copied to a new file each second; to make room, truncate a log "
    "instead of removing it, and use copytruncate in logrotate"
)

LOG_IN_MEMORY_PROBLEM_LABEL = "log in memory"
"""The problem label of a member that writes to memory, because its log could not be opened."""
_LOG_IN_MEMORY_EXPLANATION = (
    "until the member is restarted, its output waits in memory, and is moved there as soon as possible"
)
_TRANSIENT_LOG_OPEN_ERRNOS = frozenset(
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
"""The error numbers of temporary failures to open a log file.

The causes are a full, broken or unresponsive disk, or a removed directory.
"""
_MAX_BUFFERED_OUTPUT_BYTES = 10_000_000
"""The maximum bytes of output that are buffered while they cannot be moved to the log.

Beyond this limit, the buffered output is discarded.
"""


def open_output(path: Path) -> int:
    """Open the log file for a process's output, or a file in memory if the disk fails for now.

    Raises:
        OSError: the file cannot be written for a lasting reason, for example if it is a named pipe without a reader.
    """
    try:
        return bounded.write_with_timeout(path, _open_to_append, path, release=os.close)
    except OSError as error:
        if error.errno not in _TRANSIENT_LOG_OPEN_ERRNOS:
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
    """Open a file in memory that buffers the output for a log."""
    held = system_calls.memfd_create(path.name)
    fcntl.fcntl(held, fcntl.F_SETFL, os.O_APPEND)
    return held


@dataclass(frozen=True, slots=True)
class LogFileProblem:
    """A problem with a log file: it was removed or renamed, or could not be opened."""

    label: str
    """A short label for the problem, such as `log removed`, which reads like the name of a state."""
    reason: str
    """A sentence that explains the problem to the user."""


class MemberLogFile:
    """The log file of one process of a member."""

    def __init__(self, path: Path, process: ProcessId, found: os.stat_result | None = None) -> None:
        """Store the file's path, the process that writes to it, and the file's status at the process's start."""
        self._path = path
        self._writing_process = process
        self._device_and_inode: tuple[int, int] | None = None
        self._last_known_size = 0
        """The size of the log at the last check.

        If the log was removed, this is instead the offset in the removed file at which the output that is yet to be
        moved begins.
        """
        self._is_output_at_log_path = False
        self.has_no_recent_output = False
        """Whether the process has written nothing for a while."""
        self._checks_without_new_output = 0
        """The number of checks in a row that have found no new output."""
        self._write_time_recorder = WriteTimeRecorder(path, found)
        self._close_lock = threading.Lock()
        self._is_closed = False
        self._unlinked_fd: int | None = None
        """The descriptor of the removed or in-memory file that the member still writes to, if any."""

    @property
    def path(self) -> Path:
        """The path of the log."""
        return self._path

    def set_writing_process(self, process: ProcessId) -> None:
        """Track the output of another process, which writes to the same file."""
        self._writing_process = process

    def check_file(self) -> LogFileProblem | None:
        """Check that the member's output reaches the log's path, and move it there if it does not.

        A new problem is returned once.

        Raises:
            LogRotationError: the output cannot be moved; the next check tries again.
        """
        try:
            return bounded.write_with_timeout(self._path, self._check_file_blocking)
        except OSError as error:
            self._is_output_at_log_path = False
            self._truncate_oversized_buffer()
            raise LogRotationError(self._path, error.strerror or "") from error

    def _truncate_oversized_buffer(self) -> None:
        link = Path(f"/proc/{self._writing_process.pid}/fd/{_STDOUT_AND_STDERR_FDS[0]}")
        # The process may have ended, or belong to another user.
        with contextlib.suppress(OSError):
            if (
                _is_memory_buffer_of_log(link.readlink(), self._path)
                and link.stat().st_size > _MAX_BUFFERED_OUTPUT_BYTES
            ):
                os.truncate(link, 0)

    def _check_file_blocking(self) -> LogFileProblem | None:
        # A late check outlasts its caller, which may close the file meanwhile.
        with self._close_lock:
            removed = None if self._unlinked_fd is None else os.dup(self._unlinked_fd)
        try:
            if removed is not None:
                move_output_from_deleted_file(removed, self._path, self._last_known_size)
                self._last_known_size = 0
                self._write_time_recorder.record_write(self._path.stat())
                return None
            self._is_output_at_log_path = self._verify_inode_and_update_size()
            return None if self._is_output_at_log_path else self._recover_renamed_or_removed_log()
        except OSError as error:
            if removed is not None and os.fstat(removed).st_size > _MAX_BUFFERED_OUTPUT_BYTES:
                os.ftruncate(removed, 0)
            raise LogRotationError(self._path, error.strerror or str(error)) from error
        finally:
            if removed is not None:
                os.close(removed)
            if self._is_closed:
                self.close()

    @property
    def buffered_output_path(self) -> Path | None:
        """The path of the file with output that could not be moved to the log, or None if there is none."""
        buffered_output_path = None if self._unlinked_fd is None else Path(f"/proc/self/fd/{self._unlinked_fd}")
        return (
            buffered_output_path
            if buffered_output_path is not None and self._has_content(buffered_output_path)
            else None
        )

    def _has_content(self, buffered_output_path: Path) -> bool:
        with contextlib.suppress(OSError):
            is_in_memory = _is_memory_buffer_of_log(buffered_output_path.readlink(), self._path)
            return (
                buffered_output_path.stat()
                if is_in_memory
                else bounded.read_with_timeout(self._path, os.stat, buffered_output_path)
            ).st_size > 0
        return False

    @property
    def inode_and_size_if_idle(self) -> tuple[int, int] | None:
        """The inode and size of a log that needs no polling until it changes, or None if it still does."""
        is_done = (
            self._is_output_at_log_path
            and self._checks_without_new_output >= _QUIET_CHECKS_UNTIL_POLLING_STOPS
            and not self._write_time_recorder.has_failed_index_write
        )
        return (
            (self._device_and_inode[1], self._last_known_size)
            if is_done and self._device_and_inode is not None
            else None
        )

    def rotate(self, *, max_bytes: int, files: int) -> bool:
        """Rotate the file if it was too large at the last check; see `rotation.rotate`.

        Raises:
            LogRotationError: the file cannot be rotated, and is unchanged.
        """
        if self._is_output_at_log_path and self._last_known_size < max_bytes:
            return False
        try:
            return bounded.write_with_timeout(self._path, self._rotate, max_bytes, files)
        except UnresponsiveError as error:
            raise LogRotationError(self._path, error.strerror or "") from error

    def _rotate(self, max_bytes: int, files: int) -> bool:
        if not rotation.rotate(self._path, max_bytes=max_bytes, files=files):
            return False
        self._write_time_recorder.on_log_emptied(is_moved=files > 0)
        self._last_known_size = 0
        return True

    def close(self) -> None:
        """Close the descriptor of the removed or in-memory file, if there is one."""
        self._is_closed = True
        with self._close_lock:
            removed, self._unlinked_fd = self._unlinked_fd, None
        if removed is not None:
            # Closing waits for a file server, too.
            bounded.BackgroundCall(os.close, removed).wait(bounded.get_current_timeout_s())

    def _verify_inode_and_update_size(self) -> bool:
        try:
            named = os.stat(self._path)  # noqa: PTH116 - a third faster, for each member in each second
        except FileNotFoundError:
            named = None
        if named is None or self._device_and_inode != (named.st_dev, named.st_ino):
            self.has_no_recent_output, self._checks_without_new_output = False, 0
            return False
        self._checks_without_new_output = (
            self._checks_without_new_output + 1 if self._last_known_size == named.st_size else 0
        )
        self.has_no_recent_output = self._checks_without_new_output >= _QUIET_CHECKS_UNTIL_NO_RECENT_OUTPUT
        self._last_known_size = named.st_size
        if self._checks_without_new_output == 0 or self._write_time_recorder.has_failed_index_write:
            self._write_time_recorder.record_write(named)
        return True

    def _recover_renamed_or_removed_log(self) -> LogFileProblem | None:
        """Make a member's output reach the log's path again, after the log was renamed or removed.

        A renamed file is renamed back. A removed file is kept open, and each later check moves its new content to the
        log's path.
        """
        found = self._open_process_output()
        if found is None:
            if self._device_and_inode is None and self._path.exists():
                # The process has ended before the first check.
                self._write_time_recorder.record_write(self._path.stat())
            return None
        written, name = found
        status = os.fstat(written)
        # If so, a predecessor has reported the problem, and has moved the output until its own end.
        is_known = self._device_and_inode is None and rotation.read_file_size(self._path) > 0
        if self._device_and_inode is None:
            self._device_and_inode = status.st_dev, status.st_ino
            self._last_known_size = 0 if is_known else max(0, status.st_size - _MAX_BYTES_KEPT_OF_REMOVED_LOG)
        if self._verify_inode_and_update_size():
            os.close(written)
            return None
        if _is_memory_buffer_of_log(name, self._path):
            self._unlinked_fd, self._last_known_size = written, 0
            return LogFileProblem(
                LOG_IN_MEMORY_PROBLEM_LABEL,
                f"{self._path} could not be written when the member started: {_LOG_IN_MEMORY_EXPLANATION}",
            )
        if not _is_same_file(name, status):
            self._unlinked_fd = written
            return (
                None
                if is_known
                else LogFileProblem("log removed", f"{self._path} was removed: {_LOG_REMOVED_EXPLANATION}")
            )
        try:
            self._write_time_recorder.record_write(status)
            _restore_log_name(written, name, self._path)
            self._write_time_recorder.on_log_emptied(is_moved=name == rotation.build_rotated_path(self._path, 1))
        finally:
            os.close(written)
        return LogFileProblem("log renamed", f"{self._path} was renamed: its previous content is in {name}")

    def _open_process_output(self) -> tuple[int, Path] | None:
        """Return a descriptor and the name of the file that the process writes to, if it is the member's log."""
        for number in _STDOUT_AND_STDERR_FDS:
            link = f"/proc/{self._writing_process.pid}/fd/{number}"
            try:
                name = Path(os.readlink(link))  # noqa: PTH115 - the link may lead nowhere
                if not _is_memory_buffer_of_log(name, self._path) and not mounts.is_on_same_mount(
                    self._writing_process.pid, number, self._path
                ):
                    # The program has redirected it, or its file system was unmounted. That may not answer.
                    continue
                status = os.stat(link)  # noqa: PTH116 - likewise
                if not stat.S_ISREG(status.st_mode) or not self._is_member_log(name, status):
                    continue
                written = os.open(link, os.O_RDWR | os.O_CLOEXEC)
            except (FileNotFoundError, ProcessLookupError, PermissionError):
                # The process has ended, or closed its output, or belongs to another user.
                continue
            if read_start_ticks(self._writing_process.pid) == self._writing_process.start_ticks:
                return written, name
            os.close(written)
        return None

    def _is_member_log(self, name: Path, status: os.stat_result) -> bool:
        """Return whether an open file is the member's log. The member's other files must not be truncated."""
        if self._device_and_inode is not None:
            return self._device_and_inode == (status.st_dev, status.st_ino)
        return _matches_log_path(name, self._path)


def writes_to_removed_file(path: Path, process: ProcessId) -> bool:
    """Return whether a process still writes its output to a log that was deleted from this path."""
    if read_start_ticks(process.pid) != process.start_ticks:
        return False
    for number in _STDOUT_AND_STDERR_FDS:
        link = Path(f"/proc/{process.pid}/fd/{number}")
        try:
            if _matches_log_path(link.readlink(), path) and link.stat().st_nlink == 0:
                return True
        except OSError:
            # The process has ended, or belongs to another user.
            continue
    return False


def _matches_log_path(name: Path, path: Path) -> bool:
    """Return whether the name of an open file in /proc is, or begins with, a member's log path."""
    return _is_memory_buffer_of_log(name, path) or (
        name.name.startswith(path.name) and name.parent == path.parent.resolve()
    )


def _is_memory_buffer_of_log(name: Path, path: Path) -> bool:
    return name == Path(f"/memfd:{path.name} (deleted)")


def _is_same_file(name: Path, status: os.stat_result) -> bool:
    try:
        return os.path.samestat(name.stat(), status)
    except FileNotFoundError:
        return False


def move_output_from_deleted_file(removed: int, path: Path, start: int = 0) -> None:
    """Move the content of an unlinked file, from `start` on, to the file that is at its path now."""
    if os.fstat(removed).st_size == 0:
        return
    target = os.open(path, rotation.LOG_OPEN_FLAGS | os.O_CREAT, PRIVATE_MODE)
    try:
        end = os.lseek(target, 0, os.SEEK_END)
        try:
            rotation.copy_new_output(removed, target, rotation.copy_content(removed, target, start))
        except OSError:
            # The next attempt begins again.
            os.ftruncate(target, end)
            raise
        os.ftruncate(removed, 0)
    finally:
        os.close(target)


def _restore_log_name(renamed: int, name: Path, path: Path) -> None:
    """Undo the renaming of a log that a member still writes to.

    The file gets its original path back, and is emptied. Its previous content is copied to the name that the user gave
    it.
    """
    kept = name.with_name(f"{name.name}.new")
    flags = rotation.LOG_OPEN_FLAGS | os.O_CREAT | os.O_TRUNC
    target = os.open(kept, flags, PRIVATE_MODE)
    try:
        copied = rotation.copy_content(renamed, target)
        name.rename(path)
        kept.rename(name)
        rotation.copy_new_output(renamed, target, copied)
        os.ftruncate(renamed, 0)
    except OSError:
        kept.unlink(missing_ok=True)
        raise
    finally:
        os.close(target)
