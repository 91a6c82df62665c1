"""The lock that `quaestor hosts rotate-cookie` holds on its own host. It ends with the command's process."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from quaestor_actors.errors import ConflictError, OperationError

_LOCK_FILE_NAME = "rotation.lock"


@contextmanager
def hold_rotation_lock(directory: Path) -> Iterator[None]:
    """Hold the lock in a cluster's runtime directory.

    Raises:
        ConflictError: another process has it.
        OperationError: its file cannot be written.
    """
    with ExitStack() as stack:
        try:
            os.lockf(stack.enter_context((directory / _LOCK_FILE_NAME).open("ab")).fileno(), os.F_TLOCK, 0)
        except BlockingIOError:
            raise ConflictError("another command is changing the cookie, on this host; wait for its end") from None
        except OSError as error:
            raise OperationError(f"cannot lock {directory / _LOCK_FILE_NAME}: {error.strerror}") from error
        yield


def is_rotation_locked(directory: Path) -> bool:
    """Return whether another process holds the lock."""
    try:
        with (directory / _LOCK_FILE_NAME).open("rb") as file:
            os.lockf(file.fileno(), os.F_TEST, 0)
    except OSError as error:
        return isinstance(error, BlockingIOError | PermissionError)
    return False
