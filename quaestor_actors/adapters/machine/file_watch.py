"""Notices changes of files once their content is at rest: editors write in several steps."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

Signature = tuple[str, int, int, int, int, int] | None
"""Of a file: its real folder, because a link may lead to the same file in another one; its inode, size and time; and
its mode and owner, which decide whether a secret file is used.
"""


class FileWatch:
    """Compares files with their former state. The caller asks again and again, at its own pace."""

    def __init__(self, paths: Iterable[Path]) -> None:
        """Take the files as they are now; missing ones may be created later."""
        self._paths = tuple(paths)
        self._patterns: frozenset[str] = frozenset()
        self._known = self._last = self._signature()

    def follow(self, patterns: Iterable[str], *, read_at_ns: int) -> None:
        """Watch the files of these patterns, too, and no longer those of earlier patterns.

        Args:
            patterns: absolute, as for glob(7).
            read_at_ns: when the caller began to read these files, since the epoch. A later change counts.
        """
        if (patterns := frozenset(patterns)) != self._patterns:
            self._patterns = patterns
            own, found = self._known[0], self._signature()[1]
            self._known = own, frozenset(each for each in found if each[-1] < read_at_ns)

    def forget_changes(self) -> None:
        """Report only changes from now on. Call this before you read the files."""
        self._known = self._last = self._signature()

    def has_changed(self) -> bool:
        """Return True once after a change, as soon as two calls in a row find the same state."""
        before, self._last = self._last, self._signature()
        if self._last != before or self._last == self._known:
            return False
        self._known = self._last
        return True

    def _signature(self) -> tuple[tuple[Signature, ...], frozenset[tuple[str, int, int]]]:
        return tuple(signature_of(path) for path in self._paths), frozenset(_matches(self._patterns))


def _matches(patterns: Iterable[str]) -> Iterator[tuple[str, int, int]]:
    """Yield the name, the inode and the time of the last change of each file. That time also follows `chmod`."""
    for pattern in patterns:
        for name in glob.iglob(pattern):  # noqa: PTH207 - absolute patterns
            # Reading it will report the reason.
            with suppress(OSError):
                found = os.stat(name)  # noqa: PTH116 - a text
                yield name, found.st_ino, found.st_ctime_ns


def signature_of(path: Path) -> Signature:
    """Return the signature of a file, which differs after each change; None: it is missing, or inaccessible."""
    try:
        found = path.stat()
    except OSError:
        # Reading it will report the reason.
        return None
    return os.path.realpath(path.parent), found.st_ino, found.st_size, found.st_mtime_ns, found.st_mode, found.st_uid
