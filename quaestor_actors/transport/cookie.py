"""Loads and creates the cluster's cookie, the secret key to its actors.

The cookie is in a private file or in the environment, never in argv.
"""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path
from typing import IO

from quaestor_actors.adapters.records.cookie_file import COOKIE_BYTES, is_cookie_incomplete, read_cookie
from quaestor_actors.core.environment import COOKIE_VARIABLE
from quaestor_actors.errors import OperationError
from quaestor_actors.util.atomic_file import write_atomically
from quaestor_actors.util.secret_file import ALLOW_ALL_FLAWS_RULES, load_secret

__all__ = ["COOKIE_BYTES", "is_cookie_incomplete", "load_cookie", "load_or_create_cookie"]

_NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})


def load_or_create_cookie(path: Path) -> bytes:
    """Return the cookie, creating a random one if neither its file nor its environment variable exists.

    An incomplete file, as left by a full disk or a power failure, counts as missing. As soon as a process can have read
    a complete cookie, the file does not change any more, however many processes call this function at once. If the
    disk has no space for the file, the new cookie is returned unsaved; the caller saves it when that is possible.

    Raises:
        OperationError: the cookie cannot be used; the message names the file and the remedy.
    """
    if COOKIE_VARIABLE in os.environ:
        return load_cookie(path)
    created = os.urandom(COOKIE_BYTES)
    try:
        while not _must_stay(path):
            _replace(path, created)
    except OSError as error:
        if error.errno in _NO_SPACE:
            return created
        raise OperationError(f"cannot write the cluster's cookie {path}: {error.strerror}") from error
    return load_cookie(path)


def _must_stay(path: Path) -> bool:
    """Return True for a complete file, and for a link or an unreadable file, which only the user may correct."""
    try:
        return not is_cookie_incomplete(load_secret(path, ALLOW_ALL_FLAWS_RULES)) or path.is_symlink()
    except FileNotFoundError:
        return path.is_symlink()
    except OSError:
        return True


def _replace(path: Path, cookie: bytes) -> None:
    """Write the cookie over an incomplete or missing file, unless another process has just done so."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    with os.fdopen(descriptor, "rb") as torn:
        # Another process may have replaced the file while this one waited for the lock.
        fcntl.flock(torn, fcntl.LOCK_EX)
        if is_cookie_incomplete(torn.read()) and _is_at(torn, path):
            try:
                write_atomically(path, cookie, is_synced=True)
            except OSError:
                path.unlink()
                raise


def _is_at(file: IO[bytes], path: Path) -> bool:
    try:
        return os.path.samestat(os.fstat(file.fileno()), path.lstat())
    except FileNotFoundError:
        return False


def load_cookie(path: Path) -> bytes:
    """Return the cookie of an existing cluster, or raise an OperationError that names the file and the remedy."""
    if (digits := os.environ.pop(COOKIE_VARIABLE, None)) is not None:
        return _parse_hex(digits)
    return read_cookie(path, remedy="stop the cluster and delete it")


def _parse_hex(digits: str) -> bytes:
    try:
        cookie = bytes.fromhex(digits)
    except ValueError:
        cookie = b""
    if len(cookie) != COOKIE_BYTES:
        raise OperationError(f"{COOKIE_VARIABLE} must be {2 * COOKIE_BYTES} hexadecimal digits")
    return cookie
