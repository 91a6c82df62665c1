"""Path operations that raise `UnresponsiveError`, unlike pathlib's, if a file system hangs."""

from __future__ import annotations

import errno
import os
from stat import S_ISDIR, S_ISREG
from typing import BinaryIO

from quaestor_actors.util import bounded


def make_absolute(path: os.PathLike[str] | str) -> str:
    """Return an absolute path without `..`, leaving its symlinks unresolved.

    The symlinks are kept because they may be pointed at other targets later.
    """
    return os.path.abspath(path)  # noqa: PTH100 - resolve() follows links


def is_file(path: os.PathLike[str] | str) -> bool:
    """Return whether a path is a regular file.

    The result is False if a directory above it may not be entered.
    """
    return bounded.read_with_timeout(path, os.path.isfile, path)


def is_directory(path: os.PathLike[str] | str) -> bool:
    """Return whether a path is a directory.

    The result is False if a directory above it may not be entered.
    """
    return bounded.read_with_timeout(path, os.path.isdir, path)


def exists(path: os.PathLike[str] | str) -> bool:
    """Return whether a path exists, even as a dangling symlink."""
    return bounded.read_with_timeout(path, os.path.lexists, path)


def exists_or_is_unresponsive(path: os.PathLike[str] | str) -> bool:
    """Return whether a path exists, assuming that it does if its file system does not answer.

    The hanging file system is then reported by the code that later uses the file.
    """
    try:
        return exists(path)
    except bounded.UnresponsiveError:
        return True


def resolve_symlinks(path: os.PathLike[str] | str) -> str:
    """Return an absolute path without links."""
    return str(bounded.read_with_timeout(path, os.path.realpath, path))


def open_regular_file(path: os.PathLike[str] | str) -> BinaryIO:
    """Open a regular file for reading.

    A pipe or a device at the path counts as missing, because reading it might block. Unlike most functions of this
    module, this one has no timeout.
    """
    mode = os.stat(path).st_mode  # noqa: PTH116 - a text
    if not S_ISREG(mode) and not S_ISDIR(mode):
        raise FileNotFoundError(errno.ENOENT, "not a regular file", os.fspath(path))
    return open(path, "rb")  # noqa: PTH123 - likewise


def require_responsive_file_system(path: os.PathLike[str] | str) -> None:
    """Check that the file system of a path answers now, whether the path exists or not."""
    bounded.read_with_timeout(path, bounded.wait_for_file_system_response, os.fspath(path))


def build_timeout_label_for_glob(pattern: str) -> str:
    """Return the label under which `util.bounded` tracks the search for a glob pattern's matches.

    The label also appears in the timeout error. It is the pattern itself if that is a plain path. With wildcards it is
    a description instead, because the matches may be on any file system.
    """
    return f"the pattern {pattern}" if any(each in pattern for each in "*?[") else pattern


def read_regular_file(path: os.PathLike[str] | str) -> bytes:
    """Return the content of a regular file, which is opened as by `open_regular_file`."""
    with open_regular_file(path) as file:
        return file.read()


def stat(path: os.PathLike[str] | str) -> os.stat_result:
    """Return the result of `os.stat` for a path, with a timeout, or raise an OSError."""
    return bounded.read_with_timeout(path, os.stat, path)
