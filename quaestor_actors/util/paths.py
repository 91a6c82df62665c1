"""Checks of a user's paths. Unlike pathlib's, they raise `UnresponsiveError` if a path hangs."""

from __future__ import annotations

import errno
import os
from stat import S_ISDIR, S_ISREG
from typing import BinaryIO

from quaestor_actors.util import bounded


def make_absolute(path: os.PathLike[str] | str) -> str:
    """Return an absolute path without `..`, and with its links, whose targets may change later."""
    return os.path.abspath(path)  # noqa: PTH100 - resolve() follows links


def is_file(path: os.PathLike[str] | str) -> bool:
    """Tell whether there is a file. If a directory may not be entered, there is none."""
    return bounded.read_with_timeout(path, os.path.isfile, path)


def is_directory(path: os.PathLike[str] | str) -> bool:
    """Tell whether there is a directory. If one above it may not be entered, there is none."""
    return bounded.read_with_timeout(path, os.path.isdir, path)


def exists(path: os.PathLike[str] | str) -> bool:
    """Return whether a name exists, even as a link that leads nowhere."""
    return bounded.read_with_timeout(path, os.path.lexists, path)


def seems_to_exist(path: os.PathLike[str] | str) -> bool:
    """Return whether a name `exists`; True if it does not answer, which whoever uses the file then reports."""
    try:
        return exists(path)
    except bounded.UnresponsiveError:
        return True


def resolve_symlinks(path: os.PathLike[str] | str) -> str:
    """Return an absolute path without links."""
    return str(bounded.read_with_timeout(path, os.path.realpath, path))


def open_regular(path: os.PathLike[str] | str) -> BinaryIO:
    """Open a file to read it. A pipe or a device of that name counts as missing: reading it might block.

    It waits for the file system without a limit.
    """
    mode = os.stat(path).st_mode  # noqa: PTH116 - a text
    if not S_ISREG(mode) and not S_ISDIR(mode):
        raise FileNotFoundError(errno.ENOENT, "not a regular file", os.fspath(path))
    return open(path, "rb")  # noqa: PTH123 - likewise


def require_responsive(path: os.PathLike[str] | str) -> None:
    """Check that the file system of a path answers now, whether the path exists or not."""
    bounded.read_with_timeout(path, bounded.probe_file_system, os.fspath(path))


def describe_glob_subject(pattern: str) -> str:
    """Return the subject of a call that expands a pattern of glob(7), whose matches may be on any file system."""
    return f"the pattern {pattern}" if any(each in pattern for each in "*?[") else pattern


def read_regular(path: os.PathLike[str] | str) -> bytes:
    """Return the content of a regular file, which is opened as by `open_regular`."""
    with open_regular(path) as file:
        return file.read()


def stat(path: os.PathLike[str] | str) -> os.stat_result:
    """Return the status of a file, or raise an OSError."""
    return bounded.read_with_timeout(path, os.stat, path)
