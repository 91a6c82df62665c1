"""The rotation of members' log files. The member does not notice: it keeps its file open, and goes on appending to it.

A member writes its file itself, so that its output survives the supervisor. The file contains nothing but its output.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from pathlib import Path

from quaestor_actors.errors import QuaestorError
from quaestor_actors.util import paths
from quaestor_actors.util.bounded import NO_ANSWER

PRIVATE = 0o600
WRITE = os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
"""The flags to open a file in the log directory. It follows no link, and a pipe of that name does not block it."""
_LEAST_KEPT = 1_000_000
"""At least so many bytes of each rotated file are kept, however small the limit is."""
_PASSES = 16
_MOST_CAUGHT_UP = 16 << 20
"""Two limits of `catch_up`: it would never end for a process that writes as fast as the copy."""


class LogRotationError(QuaestorError):
    """A member's log could not be rotated. The member goes on writing to the same file, and no output is lost."""

    def __init__(self, path: Path, cause: str) -> None:
        """Take the file and the system's error message."""
        remedy = "; free some space and let this user write to its directory, or lower maxBytes or files"
        super().__init__(f"cannot rotate {path}: {cause}{'' if cause == NO_ANSWER else remedy}")
        self.path = path
        self.cause = cause

    def __reduce__(self) -> tuple[type[LogRotationError], tuple[Path, str]]:
        """Cross process borders with the fields, not with the text."""
        return type(self), (self.path, self.cause)


def size(path: Path) -> int:
    """Return the size of a file in bytes; 0 if it is missing or inaccessible."""
    try:
        return paths.stat(path).st_size
    except OSError:
        return 0


def rotate(path: Path, *, max_bytes: int, files: int) -> bool:
    """Move the content of a file of at least `max_bytes` into `NAME.1`, the former `NAME.1` to `NAME.2`, and so on.

    A live process has the file open for appending, so the file itself is only truncated. Output that comes during the
    copy is copied, too. Output is lost only between the read that finds the end of the file and the truncation, which
    follows at once. These microseconds matter only for a process that writes without pause: it may lose some tens of
    lines.
    If a file has grown far beyond its limit, only as much of it is kept as all rotated files may have together, and the
    oldest rotated files are deleted to make room.
    If this process is killed half-way, the content may be in both files, but never in neither. The caller waits for the
    copy, some milliseconds for 10 MB.

    Args:
        path: the file; it need not exist.
        max_bytes: the size from which it is rotated; 0: never.
        files: how many rotated files to keep; older ones are deleted. With 0 the file is only truncated.

    Returns:
        Whether it was rotated.

    Raises:
        LogRotationError: no space, no permission, or a symbolic link. The file is unchanged, but the oldest rotated
            file may already be deleted, to make room.
    """
    if not 0 < max_bytes <= size(path):
        return False
    try:
        source = os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            if not stat.S_ISREG(os.fstat(source).st_mode):
                return False
            if files > 0:
                # One more than there are files, because each is a little larger than the limit.
                most = (files + 1) * max(max_bytes, _LEAST_KEPT)
                _move_content(path, source, files, most=most)
                _forget_oldest(path, files, most=most)
            os.ftruncate(source, 0)
        finally:
            os.close(source)
    except OSError as error:
        raise LogRotationError(path, error.strerror or str(error)) from error
    return True


def _move_content(path: Path, source: int, files: int, *, most: int) -> None:
    """Copy the last `most` bytes of the file to `NAME.1`, with all output that comes until this returns."""
    unfinished = path.with_name(f"{path.name}.new")
    _make_room(path, files)
    copy = os.open(unfinished, WRITE | os.O_CREAT | os.O_TRUNC, PRIVATE)
    try:
        try:
            copied = copy_content(source, copy, max(0, os.fstat(source).st_size - most))
        except OSError:
            unfinished.unlink()
            raise
        for number in range(files - 1, 0, -1):
            _if_there(numbered(path, number).replace, numbered(path, number + 1))
        unfinished.replace(numbered(path, 1))
        # This comes last, so that the caller truncates the file right after the read that finds its end.
        catch_up(source, copy, copied)
    finally:
        os.close(copy)


def copy_content(source: int, target: int, offset: int = 0) -> int:
    """Append the present content of a file, from an offset on, to another file; return the offset of its end.

    The kernel copies.
    """
    end = os.fstat(source).st_size
    while offset < end and (count := os.sendfile(target, source, offset, end - offset)):
        offset += count
    return offset


def catch_up(source: int, target: int, offset: int) -> None:
    """Append the output that came since. Each pass copies up to the end that the file has by then."""
    end = offset + _MOST_CAUGHT_UP
    for _ in range(_PASSES):
        count = os.sendfile(target, source, offset, end - offset)
        if count == 0:
            return
        offset += count


def _forget_oldest(path: Path, files: int, *, most: int) -> None:
    """Delete the oldest rotated files until all together have at most `most` bytes; the newest stays."""
    kept = sum(size(numbered(path, number)) for number in range(1, files + 1))
    for number in range(files, 1, -1):
        if kept <= most:
            return
        kept -= size(numbered(path, number))
        _if_there(numbered(path, number).unlink)


def _make_room(path: Path, oldest: int) -> None:
    """Empty the oldest rotated file before the copy, which may need its space, and delete those beyond the limit."""
    # It is replaced later. If it were deleted now, the new file would get its inode, and readers could not tell the two
    # apart.
    _if_there(os.truncate, numbered(path, oldest), 0)
    number = oldest + 1
    while _if_there(numbered(path, number).unlink):
        number += 1


def numbered(path: Path, number: int) -> Path:
    """Return the path of a rotated file; 1 is the newest."""
    return path.with_name(f"{path.name}.{number}")


def _if_there(action: Callable[..., object], *arguments: object) -> bool:
    try:
        action(*arguments)
    except FileNotFoundError:
        return False
    return True
