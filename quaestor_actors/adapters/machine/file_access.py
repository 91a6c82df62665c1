"""Lets root use files with the rights of another user, in a directory that this user could fill with links."""

from __future__ import annotations

import ctypes
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def access_as(owner: tuple[int, int] | None) -> Iterator[None]:
    """Open and create files as a user and a group in this block, and on this thread alone; see setfsuid(2).

    Args:
        owner: the uid and the gid; None: nothing changes.
    """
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
