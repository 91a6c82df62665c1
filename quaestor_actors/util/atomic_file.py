"""Replaces files atomically: readers see the old content or the new, never a part."""

from __future__ import annotations

import os
from pathlib import Path

PRIVATE_MODE = 0o600
_DEFAULT_MODE = 0o666


def write_atomically(
    path: Path, content: str | bytes, *, mode: int | None = PRIVATE_MODE, is_synced: bool = False
) -> None:
    """After an OSError, the file still has its old content, and no temporary file is left.

    The arguments are those of `write_temporary_replacement`.
    """
    temporary = write_temporary_replacement(path, content, mode=mode, is_synced=is_synced)
    try:
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise


def write_temporary_replacement(
    path: Path,
    content: str | bytes,
    *,
    mode: int | None = PRIVATE_MODE,
    owner: tuple[int, int] | None = None,
    is_synced: bool = False,
) -> Path:
    """Write new content to a hidden temporary file next to a path, and return that file.

    The caller renames it to the path, or removes it.

    Args:
        mode: the permissions of the new file; None: as the umask allows.
        owner: the user and group ids of the new file; None: those of this process.
        is_synced: whether to wait for the disk, so that the file is whole after a loss of power. Files that mean
            nothing after a reboot need not wait.

    Raises:
        OSError: nothing was written.
    """
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    first_mode = _DEFAULT_MODE if mode is None else PRIVATE_MODE
    try:
        descriptor = os.open(temporary, flags, first_mode)
    except FileExistsError:
        # It is from a killed process with the same pid, or it is a link, which must not be followed.
        temporary.unlink()
        descriptor = os.open(temporary, flags, first_mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content.encode() if isinstance(content, str) else content)
            file.flush()
            if owner is not None:
                os.fchown(descriptor, *owner)
            if mode is not None and mode != first_mode:
                os.fchmod(descriptor, mode)
            if is_synced:
                os.fsync(descriptor)
    except BaseException:
        # The next process uses a name with another pid, so this file would stay for ever.
        temporary.unlink(missing_ok=True)
        raise
    return temporary


def sync_directory(directory: Path) -> None:
    """Wait until the disk has the names in a directory."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
