"""Rotates members' log files. The writer does not notice: it keeps its file open and keeps appending.

That is the member's output relay, which needs no supervisor. The file contains nothing but the member's output.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path

from quaestor_actors.errors import QuaestorError
from quaestor_actors.util import paths
from quaestor_actors.util.atomic_file import PRIVATE_MODE
from quaestor_actors.util.bounded import NO_ANSWER_MESSAGE

LOG_OPEN_FLAGS = os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC
"""The `os.open` flags for writing a file in the log directory.

With them no link is followed, and a pipe of that name does not block.
"""
_MIN_ROTATED_FILE_BYTES = 1_000_000
"""The minimum bytes of each rotated file that are kept, however small the limit is."""
_MAX_NEW_OUTPUT_COPY_PASSES = 16
_MAX_NEW_OUTPUT_COPY_BYTES = 16 << 20
"""The maximum bytes that `copy_new_output` copies of the output that arrives during a rotation.

`_MAX_NEW_OUTPUT_COPY_PASSES` limits its passes. Otherwise it would never end for a process that writes as fast as the
copy.
"""


class LogRotationError(QuaestorError):
    """A member's log could not be rotated. The member keeps writing to the same file, and no output is lost."""

    def __init__(self, path: Path, cause: str) -> None:
        """Store the file and the system's error message."""
        remedy = "; free some space and let this user write to its directory, or lower maxBytes or files"
        super().__init__(f"cannot rotate {path}: {cause}{'' if cause == NO_ANSWER_MESSAGE else remedy}")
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


def rotate(path: Path, *, max_bytes: int, files: int) -> bool:
    """Rotate a log that has reached `max_bytes`, by copying it to `NAME.1` and truncating it.

    The previous `NAME.1` becomes `NAME.2`, and so on.

    The log is not renamed, because a live process has it open for appending. Output that comes during the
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
    if not 0 < max_bytes <= read_file_size(path):
        return False
    try:
        source = os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            if not stat.S_ISREG(os.fstat(source).st_mode):
                return False
            if files > 0:
                # One more than there are files, because each is a little larger than the limit.
                max_total_bytes = (files + 1) * max(max_bytes, _MIN_ROTATED_FILE_BYTES)
                _copy_to_rotated_file(path, source, files, max_total_bytes=max_total_bytes)
                _delete_oldest_files(path, files, max_total_bytes=max_total_bytes)
            os.ftruncate(source, 0)
        finally:
            os.close(source)
    except OSError as error:
        raise LogRotationError(path, error.strerror or str(error)) from error
    return True


def _copy_to_rotated_file(path: Path, source: int, files: int, *, max_total_bytes: int) -> None:
    """Copy the last `max_total_bytes` bytes of a log to `NAME.1`, after renaming the older files.

    All output that arrives until this returns is copied, too.
    """
    unfinished = path.with_name(f"{path.name}.new")
    _truncate_oldest_rotated_file(path, files)
    copy = os.open(unfinished, LOG_OPEN_FLAGS | os.O_CREAT | os.O_TRUNC, PRIVATE_MODE)
    try:
        try:
            copied = copy_content(source, copy, max(0, os.fstat(source).st_size - max_total_bytes))
        except OSError:
            unfinished.unlink()
            raise
        for number in range(files - 1, 0, -1):
            _call_ignoring_missing_file(build_rotated_path(path, number).replace, build_rotated_path(path, number + 1))
        unfinished.replace(build_rotated_path(path, 1))
        # This comes last, so that the caller truncates the file right after the read that finds its end.
        copy_new_output(source, copy, copied)
    finally:
        os.close(copy)


def copy_content(source: int, target: int, offset: int = 0) -> int:
    """Append a file's content, from an offset on, to another file; return the source's end offset.

    It uses sendfile(2), so the data does not pass through this process.
    """
    end = os.fstat(source).st_size
    while offset < end and (count := os.sendfile(target, source, offset, end - offset)):
        offset += count
    return offset


def copy_new_output(source: int, target: int, offset: int) -> None:
    """Append to a copy the output that was written to the source file after an offset.

    Each pass copies up to the source's current end.
    """
    end = offset + _MAX_NEW_OUTPUT_COPY_BYTES
    for _ in range(_MAX_NEW_OUTPUT_COPY_PASSES):
        count = os.sendfile(target, source, offset, end - offset)
        if count == 0:
            return
        offset += count


def _delete_oldest_files(path: Path, files: int, *, max_total_bytes: int) -> None:
    """Delete the oldest rotated files until all together have at most `max_total_bytes` bytes; the newest stays."""
    kept = sum(read_file_size(build_rotated_path(path, number)) for number in range(1, files + 1))
    for number in range(files, 1, -1):
        if kept <= max_total_bytes:
            return
        kept -= read_file_size(build_rotated_path(path, number))
        _call_ignoring_missing_file(build_rotated_path(path, number).unlink)


def _truncate_oldest_rotated_file(path: Path, oldest: int) -> None:
    """Truncate the oldest rotated file, and delete the rotated files beyond the limit.

    This comes before the copy, which may need the space.
    """
    # It is replaced later. If it were deleted now, the new file would get its inode, and readers could not tell the two
    # apart.
    _call_ignoring_missing_file(os.truncate, build_rotated_path(path, oldest), 0)
    number = oldest + 1
    while _call_ignoring_missing_file(build_rotated_path(path, number).unlink):
        number += 1


@lru_cache(maxsize=8)
def build_rotated_path(path: Path, number: int) -> Path:
    """Return the path of a rotated file; 1 is the newest."""
    return path.with_name(f"{path.name}.{number}")


def _call_ignoring_missing_file(action: Callable[..., object], *arguments: object) -> bool:
    try:
        action(*arguments)
    except FileNotFoundError:
        return False
    return True
