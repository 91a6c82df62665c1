"""Reads the file of a cookie: the secret that the parts of a cluster, or several hosts, share."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.errors import OperationError
from quaestor_actors.util.secret_file import COOKIE_FILE_RULES, RefusedFileError, load_secret

COOKIE_BYTES = 32


def is_cookie_incomplete(content: bytes) -> bool:
    """Return whether the content of a cookie file was not written completely.

    After a power failure the file may have its size, but only zeros.
    """
    return len(content) < COOKIE_BYTES or not any(content)


def read_cookie(path: Path, *, remedy: str) -> bytes:
    """Return the cookie in a file.

    Args:
        path: the file.
        remedy: the advice to give if the file is not a cookie.

    Raises:
        OperationError: the cookie is missing, or cannot be used; the message names the file and the remedy.
    """
    try:
        cookie = load_secret(path, COOKIE_FILE_RULES, max_bytes=COOKIE_BYTES + 1)
    except RefusedFileError as error:
        raise OperationError(f"cannot use the cookie: {error}") from error
    except OSError as error:
        raise OperationError(f"cannot read the cluster's cookie {path}: {error.strerror}") from error
    if len(cookie) != COOKIE_BYTES:
        raise OperationError(f"the cookie {path} is not {COOKIE_BYTES} bytes long: {remedy}")
    if is_cookie_incomplete(cookie):
        raise OperationError(f"the cookie {path} contains only zeros: {remedy}")
    return cookie
