"""The log file of a live member, also after a user has removed or renamed it.

A member has the file open, whatever its name is. A new file of the old name would stay empty. So a renamed file, for
instance by logrotate, gets its name back. A removed file cannot get a name again. Its new content is moved to a new
file again and again. The same happens for a member whose file could not be opened when it started: it writes to a file
in memory.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import threading
from dataclasses import dataclass
from pathlib import Path

from quaestor_actors.adapters.machine.proc_stat import start_ticks
from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.rotation import LogRotationError
from quaestor_actors.adapters.output.write_times import WriteTimes
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import bounded, mounts, system_calls
from quaestor_actors.util.bounded import UnresponsiveError

_OUTPUTS = (1, 2)
_QUIET_CHECKS = 10
_CHECKS_AT_REST = 2
_LATEST_BYTES = 65536
"""If a file was removed while no supervisor ran, only so much is moved: the user removed the rest on purpose."""
_UNTIL_RESTART = (
    "until the member is restarted, its output is copied to a new file each second; to make room, truncate a log "
    "instead of removing it, and use copytruncate in logrotate"
)

IN_MEMORY = "log in memory"
"""The file could not be opened when the member started."""
_UNTIL_WRITABLE = "until the member is restarted, its output waits in memory, and is moved there as soon as possible"
_TEMPORARY = frozenset(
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
"""Errors that may pass: the disk is full, broken or does not answer, or a user has removed the folder."""
_MOST_HELD = 10_000_000
"""Bytes. Output that cannot be moved is discarded when there is more of it."""


def open_output(path: Path) -> int:
    """Open the file for the output of a process; open a file in memory if that is impossible now.

    Raises:
        OSError: the file cannot be written for a lasting reason.
    """
    try:
        return bounded.write(path, _open_to_append, path, release=os.close)
    except OSError as error:
        if error.errno not in _TEMPORARY:
            raise
    return open_in_memory(path)


def _open_to_append(path: Path) -> int:
    descriptor = os.open(path, rotation.WRITE | os.O_APPEND | os.O_CREAT, rotation.PRIVATE)
    os.set_blocking(descriptor, True)
    return descriptor


def open_own_output(path: Path) -> int:
    """Open the file for the output of quaestor's own processes; as `open_output`, but in memory on a remote disk.

    Closing a file waits for its server. So with such a file open, they could not start or end while that is away.
    """
    return open_in_memory(path) if mounts.is_remote(path.parent) else open_output(path)


def open_in_memory(path: Path) -> int:
    """Open a file in memory whose content belongs into a log."""
    held = system_calls.memfd_create(path.name)
    fcntl.fcntl(held, fcntl.F_SETFL, os.O_APPEND)
    return held


@dataclass(frozen=True, slots=True)
class Mishap:
    """What happened to a log file."""

    what: str
    """Two words, like a state."""
    reason: str
    """A sentence for the user."""


class OutputFile:
    """The log file of one process of a member."""

    def __init__(self, path: Path, process: ProcessId, found: os.stat_result | None = None) -> None:
        """Take the file's path, the process that writes to it, and the file's status when the process was started."""
        self._path = path
        self._process = process
        self._inode: tuple[int, int] | None = None
        self._size = 0
        """The size of the file at the last check; for a removed file, how much of its beginning is not moved."""
        self._is_named_now = False
        self.is_quiet = False
        """Whether the process has written nothing for a while."""
        self._same_checks = 0
        """How many checks in a row have found nothing new."""
        self._times = WriteTimes(path, found)
        self._closing = threading.Lock()
        self._is_closed = False
        self._removed: int | None = None
        """The descriptor of the file that has no name."""

    def follow(self, process: ProcessId) -> None:
        """Look after the output of another process, which writes to the same file."""
        self._process = process

    def look(self) -> Mishap | None:
        """Check that the output is in the file of that name, and move it there if not; return a mishap once.

        Raises:
            LogRotationError: the output cannot be moved; the next check tries again.
        """
        try:
            return bounded.write(self._path, self._look)
        except OSError as error:
            self._is_named_now = False
            self._limit_memory()
            raise LogRotationError(self._path, error.strerror or "") from error

    def _limit_memory(self) -> None:
        link = Path(f"/proc/{self._process.pid}/fd/{_OUTPUTS[0]}")
        # The process may have ended, or belong to another user.
        with contextlib.suppress(OSError):
            if _is_in_memory(link.readlink(), self._path) and link.stat().st_size > _MOST_HELD:
                os.truncate(link, 0)

    def _look(self) -> Mishap | None:
        # A late check outlasts its caller, which may close the file meanwhile.
        with self._closing:
            removed = None if self._removed is None else os.dup(self._removed)
        try:
            if removed is not None:
                move_output(removed, self._path, self._size)
                self._size = 0
                self._times.note(self._path.stat())
                return None
            self._is_named_now = self._is_named()
            return None if self._is_named_now else self._restore()
        except OSError as error:
            if removed is not None and os.fstat(removed).st_size > _MOST_HELD:
                os.ftruncate(removed, 0)
            raise LogRotationError(self._path, error.strerror or str(error)) from error
        finally:
            if removed is not None:
                os.close(removed)
            if self._is_closed:
                self.close()

    @property
    def held(self) -> Path | None:
        """The file with the latest output, if that could not be moved to the file of that name."""
        held = None if self._removed is None else Path(f"/proc/self/fd/{self._removed}")
        return held if held is not None and self._has_content(held) else None

    def _has_content(self, held: Path) -> bool:
        with contextlib.suppress(OSError):
            is_in_memory = _is_in_memory(held.readlink(), self._path)
            return (held.stat() if is_in_memory else bounded.read(self._path, os.stat, held)).st_size > 0
        return False

    @property
    def at_rest(self) -> tuple[int, int] | None:
        """The inode and size of the file, if nothing has to be done before it changes; None: look again."""
        is_done = self._is_named_now and self._same_checks >= _CHECKS_AT_REST and not self._times.is_behind
        return (self._inode[1], self._size) if is_done and self._inode is not None else None

    def rotate(self, *, max_bytes: int, files: int) -> bool:
        """Rotate the file if it was too large at the last check; see `rotation.rotate`.

        Raises:
            LogRotationError: the file cannot be rotated, and is unchanged.
        """
        if self._is_named_now and self._size < max_bytes:
            return False
        try:
            return bounded.write(self._path, self._rotate, max_bytes, files)
        except UnresponsiveError as error:
            raise LogRotationError(self._path, error.strerror or "") from error

    def _rotate(self, max_bytes: int, files: int) -> bool:
        if not rotation.rotate(self._path, max_bytes=max_bytes, files=files):
            return False
        self._times.emptied(is_moved=files > 0)
        self._size = 0
        return True

    def close(self) -> None:
        """Close the file."""
        self._is_closed = True
        with self._closing:
            removed, self._removed = self._removed, None
        if removed is not None:
            # Closing waits for a file server, too.
            bounded.Call(os.close, removed).wait(bounded.patience_s())

    def _is_named(self) -> bool:
        try:
            named = os.stat(self._path)  # noqa: PTH116 - a third faster, for each member in each second
        except FileNotFoundError:
            named = None
        if named is None or self._inode != (named.st_dev, named.st_ino):
            self.is_quiet, self._same_checks = False, 0
            return False
        self._same_checks = self._same_checks + 1 if self._size == named.st_size else 0
        self.is_quiet = self._same_checks >= _QUIET_CHECKS
        self._size = named.st_size
        if self._same_checks == 0 or self._times.is_behind:
            self._times.note(named)
        return True

    def _restore(self) -> Mishap | None:
        """Restore the name of a renamed file, or begin to move the output of a removed one."""
        found = self._open()
        if found is None:
            if self._inode is None and self._path.exists():
                # The process has ended before the first look.
                self._times.note(self._path.stat())
            return None
        written, name = found
        status = os.fstat(written)
        # If so, a predecessor has reported the mishap, and has moved the output until its own end.
        is_known = self._inode is None and rotation.size(self._path) > 0
        if self._inode is None:
            self._inode = status.st_dev, status.st_ino
            self._size = 0 if is_known else max(0, status.st_size - _LATEST_BYTES)
        if self._is_named():
            os.close(written)
            return None
        if _is_in_memory(name, self._path):
            self._removed, self._size = written, 0
            return Mishap(IN_MEMORY, f"{self._path} could not be written when the member started: {_UNTIL_WRITABLE}")
        if not _is_at(name, status):
            self._removed = written
            return None if is_known else Mishap("log removed", f"{self._path} was removed: {_UNTIL_RESTART}")
        try:
            self._times.note(status)
            _name_again(written, name, self._path)
            self._times.emptied(is_moved=name == rotation.numbered(self._path, 1))
        finally:
            os.close(written)
        return Mishap("log renamed", f"{self._path} was renamed: its previous content is in {name}")

    def _open(self) -> tuple[int, Path] | None:
        """Return a descriptor and the name of the file that the process writes to, if it is the member's log."""
        for number in _OUTPUTS:
            link = f"/proc/{self._process.pid}/fd/{number}"
            try:
                name = Path(os.readlink(link))  # noqa: PTH115 - the link may lead nowhere
                if not _is_in_memory(name, self._path) and not mounts.is_beside(self._process.pid, number, self._path):
                    # The program has redirected it, or its file system was unmounted. That may not answer.
                    continue
                status = os.stat(link)  # noqa: PTH116 - likewise
                if not stat.S_ISREG(status.st_mode) or not self._is_ours(name, status):
                    continue
                written = os.open(link, os.O_RDWR | os.O_CLOEXEC)
            except (FileNotFoundError, ProcessLookupError, PermissionError):
                # The process has ended, or closed its output, or belongs to another user.
                continue
            if start_ticks(self._process.pid) == self._process.start_ticks:
                return written, name
            os.close(written)
        return None

    def _is_ours(self, name: Path, status: os.stat_result) -> bool:
        """Return whether an open file is the member's log. Its own files must not be truncated."""
        if self._inode is not None:
            return self._inode == (status.st_dev, status.st_ino)
        return _was_named(name, self._path)


def is_removed(path: Path, process: ProcessId) -> bool:
    """Return whether a process still writes to a removed file of this name."""
    if start_ticks(process.pid) != process.start_ticks:
        return False
    for number in _OUTPUTS:
        link = Path(f"/proc/{process.pid}/fd/{number}")
        try:
            if _was_named(link.readlink(), path) and link.stat().st_nlink == 0:
                return True
        except OSError:
            # The process has ended, or belongs to another user.
            continue
    return False


def _was_named(name: Path, path: Path) -> bool:
    """Return whether the system's name of an open file is, or begins with, the path of a member's log."""
    return _is_in_memory(name, path) or (name.name.startswith(path.name) and name.parent == path.parent.resolve())


def _is_in_memory(name: Path, path: Path) -> bool:
    return name == Path(f"/memfd:{path.name} (deleted)")


def _is_at(name: Path, status: os.stat_result) -> bool:
    try:
        return os.path.samestat(name.stat(), status)
    except FileNotFoundError:
        return False


def move_output(removed: int, path: Path, start: int = 0) -> None:
    """Move the content of a file without a name, from `start` on, to the file that has its name now."""
    if os.fstat(removed).st_size == 0:
        return
    target = os.open(path, rotation.WRITE | os.O_CREAT, rotation.PRIVATE)
    try:
        end = os.lseek(target, 0, os.SEEK_END)
        try:
            rotation.catch_up(removed, target, rotation.copy_content(removed, target, start))
        except OSError:
            # The next attempt begins again.
            os.ftruncate(target, end)
            raise
        os.ftruncate(removed, 0)
    finally:
        os.close(target)


def _name_again(renamed: int, name: Path, path: Path) -> None:
    """Give a renamed file its former name back, empty, and leave a copy of its content under the new name."""
    kept = name.with_name(f"{name.name}.new")
    flags = rotation.WRITE | os.O_CREAT | os.O_TRUNC
    target = os.open(kept, flags, rotation.PRIVATE)
    try:
        copied = rotation.copy_content(renamed, target)
        name.rename(path)
        kept.rename(name)
        rotation.catch_up(renamed, target, copied)
        os.ftruncate(renamed, 0)
    except OSError:
        kept.unlink(missing_ok=True)
        raise
    finally:
        os.close(target)
