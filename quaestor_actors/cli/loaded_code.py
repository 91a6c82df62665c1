"""Detects whether the installed code has changed since this process loaded it.

A launcher runs for months, and packages are upgraded.
"""

from __future__ import annotations

import os
import sys


class LoadedCodeSnapshot:
    def __init__(self) -> None:
        """Record the files of all loaded packages, except for those that came with Python."""
        stdlib_prefix = f"{os.path.dirname(os.__file__)}{os.sep}"  # noqa: PTH120 - compared as text
        files = {getattr(module, "__file__", None) or "" for module in tuple(sys.modules.values())}
        self._files = tuple(file for file in files if file and _is_package_file(file, stdlib_prefix))
        self._hash = self._hash_times()

    def is_current(self) -> bool:
        """Return whether all loaded source files are unchanged on disk.

        For code in an archive this cannot be known, and the result is False.
        """
        return self._hash is not None and self._hash_times() == self._hash

    def _hash_times(self) -> int | None:
        try:
            # No program can set the time of a file's last change.
            return hash(tuple(os.stat(file).st_ctime_ns for file in self._files))  # noqa: PTH116 - there are hundreds
        except OSError:
            return None


def _is_package_file(file: str, stdlib_prefix: str) -> bool:
    return not file.startswith(stdlib_prefix) or f"{os.sep}site-packages{os.sep}" in file
