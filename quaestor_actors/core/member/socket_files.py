"""Decides whether two processes of a member get in each other's way on a Unix socket.

A server binds such a socket by replacing its file, and removes the file at its end, whoever has bound it by then.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Sequence

from quaestor_actors.util.data_classes import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SocketFile:
    """A Unix socket with a path, on which a member listens."""

    path: str
    spellings: tuple[str, ...]
    """How settings may name it: as the program has, or from its working directory."""
    inode: int | None
    """The file that is at the path now, or None if there is none."""
    is_for_control: bool = False
    """Whether only its owner may use it, while the member also listens elsewhere, as with gunicorn's control socket."""

    @property
    def needs_care(self) -> bool:
        """Whether clients may depend on it. Only its file can tell that, so this must be asked while that exists."""
        return self.inode is not None and not self.is_for_control


def find_named_socket(files: Iterable[SocketFile], settings: str) -> str:
    """Return the path of a socket that a new process's settings name, and that it will therefore bind; or ""."""
    for each in files:
        if any(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", settings) for name in each.spellings):
            return each.path
    return ""


def list_spellings(bound_name: str, directory: str) -> tuple[str, ...]:
    return tuple({posixpath.normpath(bound_name), bound_name.removeprefix(f"{directory}/")})


def find_lost_socket(before: Sequence[SocketFile] | None, now: Iterable[SocketFile], *, is_old: bool) -> str:
    """Return the path of a socket that no longer leads to the remaining process of a member, or "".

    `before` are those that needed care when the successor started, if that is known. `is_old` means that the old
    process remains: a successor that has failed may have left its own file.
    """
    inodes = None if before is None else {each.path: each.inode for each in before}
    for each in now:
        if inodes is not None and each.path not in inodes:
            continue
        if each.inode is None or (is_old and inodes is not None and each.inode != inodes[each.path]):
            return each.path
    return ""
