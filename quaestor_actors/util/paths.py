"""Path operations that raise `UnresponsiveError`, unlike pathlib's, if a file system hangs."""

from __future__ import annotations

import errno
import os
from stat import S_ISDIR, S_ISREG
from typing import BinaryIO

from quaestor_actors.util import bounded


def make_absolute(path: os.PathLike[str] | str) -> str:
    """Drop `..`, but keep the symlinks, because they may be pointed at other targets later."""
    return os.path.abspath(path)  # noqa: PTH100 - resolve() follows links


def is_file(path: os.PathLike[str] | str) -> bool:
    """The result is False if a directory above it may not be entered, as for `is_directory`."""
    return bounded.read_with_timeout(path, os.path.isfile, path)


def is_directory(path: os.PathLike[str] | str) -> bool:
    return bounded.read_with_timeout(path, os.path.isdir, path)


def exists(path: os.PathLike[str] | str) -> bool:
    """A dangling symlink exists, too."""
    return bounded.read_with_timeout(path, os.path.lexists, path)


def exists_or_is_unresponsive(path: os.PathLike[str] | str) -> bool:
    """Return True also if its file system does not answer. The code that later uses the file reports that."""
    try:
        return exists(path)
    except bounded.UnresponsiveError:
        return True


def resolve_symlinks(path: os.PathLike[str] | str) -> str:
    return str(bounded.read_with_timeout(path, os.path.realpath, path))


def open_regular_file(path: os.PathLike[str] | str) -> BinaryIO:
    """A pipe or a device at the path counts as missing, because reading it might block. This has no timeout."""
    mode = os.stat(path).st_mode  # noqa: PTH116 - a text
    if not S_ISREG(mode) and not S_ISDIR(mode):
        raise FileNotFoundError(errno.ENOENT, "not a regular file", os.fspath(path))
    # `logs` keeps a thousand files open, and Python's own buffer has 128 kB.
    return open(path, "rb", buffering=8192)  # noqa: PTH123 - likewise


def require_answer(path: os.PathLike[str] | str) -> None:
    """Check that the file system of a path answers now, whether the path exists or not."""
    bounded.read_with_timeout(path, bounded.await_answer, os.fspath(path))


def build_timeout_label_for_glob(pattern: str) -> str:
    """Return the label under which `util.bounded` tracks the search for a glob pattern's matches.

    The label also appears in the timeout error. It is the pattern itself if that is a plain path. With wildcards it is
    a description instead, because the matches may be on any file system.
    """
    return f"the pattern {pattern}" if any(each in pattern for each in "*?[") else pattern


def read_regular_file(path: os.PathLike[str] | str) -> bytes:
    with open_regular_file(path) as file:
        return file.read()


def stat(path: os.PathLike[str] | str) -> os.stat_result:
    return bounded.read_with_timeout(path, os.stat, path)
