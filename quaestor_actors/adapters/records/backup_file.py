"""Writes and reads the backup files of `quaestor backup` and `quaestor restore`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from quaestor_actors.adapters.machine import remote_disks
from quaestor_actors.core.backup.contents import Backup, describe_overwrite
from quaestor_actors.core.backup.file_format import (
    FILE_PREFIX,
    UnusableBackupError,
    format_backup,
    parse_backup,
    parse_header,
)
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util.atomic_file import sync_directory, write_atomically

_COMPRESSORS = {"gzip": b"\x1f\x8b", "zstd": b"\x28\xb5\x2f\xfd", "xz": b"\xfd7zXZ", "bzip2": b"BZh"}
"""The first bytes of the files of each compression program."""


def read_backup(path: Path) -> Backup:
    """Raise an UnusableBackupError for a file that is unreadable or no whole backup. Its text continues a sentence."""
    with _open_backup(path) as file:
        return parse_backup(file)


def write_backup(path: Path, backup: Backup, *, is_forced: bool) -> None:
    """Write a backup to a private file, which gets its name only after it was synced and read back.

    A link stays, and its target is replaced. `is_forced` also replaces a file that is no backup, or a backup that may
    have data which this one does not have.

    Raises:
        ConflictError: the file must not be replaced.
        OperationError: it cannot be written, and is as before.
    """
    remote_disks.require_responsive_disk(path)
    target = Path(os.path.realpath(path))
    unchecked = target.parent / f".quaestor-backup.{os.getpid()}"
    try:
        if path.exists():
            _check_old_file(path, backup, is_forced=is_forced)
        try:
            write_atomically(unchecked, b"".join(format_backup(backup)), is_synced=True)
            if read_backup(unchecked) != backup:
                raise UnusableBackupError("has other contents")
            unchecked.replace(target)
        finally:
            unchecked.unlink(missing_ok=True)
        sync_directory(target.parent)
    except OSError as error:
        raise OperationError(f"cannot write {path}: {error.strerror}") from error
    except UnusableBackupError as error:
        raise OperationError(f"{path} was not written: when read back, the new file {error}") from error


def _check_old_file(path: Path, backup: Backup, *, is_forced: bool) -> None:
    if not path.is_file():
        raise ConflictError(f"{path} is no regular file: name one")
    if is_forced or not path.stat().st_size:
        return
    remedy = "name another file, or replace it with --force"
    try:
        with _open_backup(path) as file:
            previous = parse_header(file.readline())
    except UnusableBackupError as error:
        raise ConflictError(f"{path} {error}: {remedy}") from error
    if loss := describe_overwrite(previous, backup):
        raise ConflictError(f"{path} {loss}: {remedy}")


@contextmanager
def _open_backup(path: Path) -> Iterator[BinaryIO]:
    """Open a backup file for reading, after checking that it begins like a backup.

    The check keeps the caller from reading some other file, which might be endless or one huge line.
    """
    remote_disks.require_responsive_disk(path)
    try:
        if path.exists() and not path.is_file():
            raise UnusableBackupError("is no regular file")
        with path.open("rb") as file:
            beginning = file.read(len(FILE_PREFIX))
            if program := next((name for name, magic in _COMPRESSORS.items() if beginning.startswith(magic)), None):
                raise UnusableBackupError(f"is compressed, and `{program} -d` unpacks it")
            if beginning != FILE_PREFIX:
                raise UnusableBackupError("is no backup of quaestor")
            file.seek(0)
            yield file
    except OSError as error:
        raise UnusableBackupError(f"cannot be read ({error.strerror})") from error
