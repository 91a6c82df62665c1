"""Reads the file of a cookie: the secret that the parts of a cluster, or several hosts, share."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.records.runtime_directory import COOKIE_COPY_FILE_NAME
from quaestor_actors.errors import OperationError
from quaestor_actors.util.secret_file import COOKIE_FILE_RULES, RefusedFileError, describe_read_error, load_secret

COOKIE_BYTES = 32
COOKIE_FILE_NAME = "cookie"
ACCEPTED_COOKIES_FILE_NAME = "accepted.cookie"
"""In the runtime directory: all that the host accepts during a change, the one in use first. Otherwise it is empty."""


def is_cookie_incomplete(content: bytes) -> bool:
    """After a power failure the file may have its size, but only zeros."""
    return len(content) < COOKIE_BYTES or not any(content)


def read_cookie(path: Path, *, remedy: str) -> bytes:
    """Raise an OperationError that names the file. `remedy` is the advice for a file that is no cookie."""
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


def read_cookie_in_use(directory: Path) -> bytes:
    """Read it from a cluster's runtime directory. The errors are those of `read_cookie`."""
    copy = directory / COOKIE_COPY_FILE_NAME
    return read_cookie(copy if copy.exists() else directory / COOKIE_FILE_NAME, remedy="restart the cluster")


def read_accepted_cookies(path: Path, *, remedy: str) -> tuple[bytes, ...]:
    """Return the cookie in a file; or, if that is a cluster's runtime copy, all that its host accepts.

    The cookie in use comes first. The arguments and errors are those of `read_cookie`.
    """
    changing = read_changing_cookies(path.parent) if path.name == COOKIE_COPY_FILE_NAME else ()
    return changing or (read_cookie(path, remedy=remedy),)


def read_changing_cookies(directory: Path) -> tuple[bytes, ...]:
    """Return the cookies that a runtime directory's host accepts during a change of the cookie, and otherwise none.

    Raises:
        OperationError: their file cannot be read.
    """
    path = directory / ACCEPTED_COOKIES_FILE_NAME
    try:
        content = load_secret(path, COOKIE_FILE_RULES)
    except FileNotFoundError:
        return ()
    except OSError as error:
        raise OperationError(describe_read_error(path, error)) from error
    return tuple(content[start : start + COOKIE_BYTES] for start in range(0, len(content), COOKIE_BYTES))
