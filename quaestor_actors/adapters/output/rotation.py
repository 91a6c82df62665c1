"""Rotates a log by renaming it, and keeps its rotated files within their limits."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from functools import lru_cache
from itertools import count
from pathlib import Path

from quaestor_actors.errors import QuaestorError
from quaestor_actors.util import paths
from quaestor_actors.util.atomic_file import PRIVATE_MODE

LOG_OPEN_FLAGS = os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
"""No link is followed, and a pipe of that name does not block."""
_MIN_KEPT_BYTES = 1_000_000
"""Of each rotated file, however small the limit is."""
_BLOCK_BYTES = 1 << 20


class LogRotationError(QuaestorError):
    """A log could not be rotated or replaced. Its writer keeps the same file."""

    def __init__(self, path: Path, cause: str) -> None:
        super().__init__(f"cannot rotate {path}: {cause}")
        self.path = path
        self.cause = cause

    def __reduce__(self) -> tuple[type[LogRotationError], tuple[Path, str]]:
        """Pickle the error by its fields, not by its text."""
        return type(self), (self.path, self.cause)


def read_file_size(path: Path) -> int:
    """Return the size of a file in bytes; 0 if it is missing or inaccessible."""
    try:
        return paths.stat(path).st_size
    except OSError:
        return 0


def rotate(path: Path, *, max_bytes: int, files: int, is_in_use: bool = False) -> bool:
    """Rename a log that has reached `max_bytes` to `NAME.1`, that to `NAME.2`, and so on. Return whether it had.

    This needs no free space. Of a log that a burst has made larger than all rotated files may be, only the end is kept.

    Args:
        path: the file; it need not exist.
        max_bytes: 0 means never.
        files: how many rotated files to keep. With 0 the log is emptied.
        is_in_use: its writer has no output relay, and so cannot change files. The log is then copied and emptied, which
            loses what is written between the two.

    Raises:
        LogRotationError: no permission, a symbolic link, or no space for a copy.
    """
    if not 0 < max_bytes <= read_file_size(path):
        return False
    # One more than there are files, because each is a little larger than the limit.
    max_total_bytes = (files + 1) * max(max_bytes, _MIN_KEPT_BYTES) if files else 0
    try:
        log = os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            if not stat.S_ISREG(os.fstat(log).st_mode):
                return False
            _keep_end(log, max_total_bytes)
            if files:
                _delete_oldest(path, files, room=max_total_bytes - os.fstat(log).st_size)
                if is_in_use:
                    _copy_and_empty(log, path, files)
                else:
                    _shift(path, path, files)
                    # Readers find a member by its log. Without a free inode, the output waits in memory.
                    with suppress(OSError):
                        os.close(os.open(path, LOG_OPEN_FLAGS | os.O_CREAT, PRIVATE_MODE))
        finally:
            os.close(log)
    except OSError as error:
        raise LogRotationError(path, error.strerror or str(error)) from error
    return True


def _keep_end(log: int, size: int) -> None:
    if (start := os.fstat(log).st_size - size) <= 0:
        return
    try:
        for offset in range(0, size, _BLOCK_BYTES):
            os.pwrite(log, os.pread(log, _BLOCK_BYTES, start + offset), offset)
    finally:
        # A full file system that copies on write refuses even that. Its space matters more.
        os.ftruncate(log, size)


def _delete_oldest(path: Path, files: int, *, room: int) -> None:
    """Delete the rotated files that are too many, or that the shift would keep although they do not fit into `room`."""
    for number in count(1):
        room -= read_file_size(old := build_rotated_path(path, number))
        if number > files and not old.exists():
            return
        if number > files or (room < 0 and files > 1):
            old.unlink(missing_ok=True)


def _shift(newest: Path, path: Path, files: int) -> None:
    for number in range(files - 1, 0, -1):
        with suppress(FileNotFoundError):
            build_rotated_path(path, number).replace(build_rotated_path(path, number + 1))
    newest.replace(build_rotated_path(path, 1))


def _copy_and_empty(log: int, path: Path, files: int) -> None:
    unfinished = path.with_name(f"{path.name}.new")
    copy = os.open(unfinished, LOG_OPEN_FLAGS | os.O_CREAT | os.O_TRUNC, PRIVATE_MODE)
    try:
        copied = copy_content(log, copy)
        _shift(unfinished, path, files)
        copy_content(log, copy, copied)
        os.ftruncate(log, 0)
    finally:
        unfinished.unlink(missing_ok=True)
        os.close(copy)


def copy_content(source: int, target: int, offset: int = 0) -> int:
    """Append a file's content, from an offset on, to another file; return the source's end offset."""
    end = os.fstat(source).st_size
    while offset < end and (sent := os.sendfile(target, source, offset, end - offset)):
        offset += sent
    return offset


@lru_cache(maxsize=8)
def build_rotated_path(path: Path, number: int) -> Path:
    """Return the path of a rotated file; 1 is the newest."""
    return path.with_name(f"{path.name}.{number}")
