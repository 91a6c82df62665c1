"""Lets root access files with the permissions of another user.

This protects root in that user's directories, where the user could plant symlinks to other files.
"""

from __future__ import annotations

import ctypes
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def access_files_as_user(owner: tuple[int, int] | None) -> Iterator[None]:
    """Access files with this uid and gid inside the `with` block, on this thread only; see setfsuid(2)."""
    if owner is None:
        yield
        return
    library = ctypes.CDLL(None)
    group, user = library.setfsgid(ctypes.c_uint32(owner[1])), library.setfsuid(ctypes.c_uint32(owner[0]))
    try:
        yield
    finally:
        library.setfsuid(user)
        library.setfsgid(group)
