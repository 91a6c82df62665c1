"""Notices changes of files once their content is at rest: editors write in several steps."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from pathlib import Path

from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

Signature = tuple[str, int, int, int, int, int] | None
"""Of a file: its real folder, because a link may lead to the same file in another one; its inode, size and time; and
its mode and owner, which decide whether a secret file is used.
"""
Match = tuple[str, int, int]
"""The name, the inode and the time of the last change of a file. That time also follows `chmod`."""

_signatures: dict[Path, Signature] = {}
"""Of each file when it last answered."""


class FileWatch:
    """Compares files with their former state. The caller asks again and again, at its own pace.

    A file that does not answer counts as unchanged.
    """

    def __init__(self, paths: Iterable[Path]) -> None:
        """Take the files as they are now; missing ones may be created later."""
        self._paths = tuple(paths)
        self._patterns: frozenset[str] = frozenset()
        self._matches: dict[str, tuple[Match, ...]] = {}
        """The files of each pattern when it last answered."""
        self._known = self._last = self._signature()
        self.is_at_rest = True
        """The last two calls of `has_changed` have found the same state."""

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

    def count_as_changed(self) -> None:
        """Report the files once, as if they had just been created."""
        self._known = (), frozenset()

    def has_changed(self) -> bool:
        """Return True once after a change, as soon as two calls in a row find the same state."""
        before, self._last = self._last, self._signature()
        self.is_at_rest = self._last == before
        if not self.is_at_rest or self._last == self._known:
            return False
        self._known = self._last
        return True

    def _signature(self) -> tuple[tuple[Signature, ...], frozenset[Match]]:
        try:
            # There may be hundreds, and they are checked every second.
            return bounded.read("the configuration", self._check_each, self._patterns)
        except UnresponsiveError:
            return self._check_each(self._patterns)

    def _check_each(self, patterns: frozenset[str]) -> tuple[tuple[Signature, ...], frozenset[Match]]:
        matches = {pattern: self._matches.get(pattern, ()) for pattern in patterns}
        for pattern in patterns:
            with suppress(UnresponsiveError):
                matches[pattern] = bounded.read(paths.name_pattern(pattern), _find_matches, pattern)
        self._matches = matches
        return tuple(map(signature_of, self._paths)), frozenset(chain.from_iterable(matches.values()))


def _find_matches(pattern: str) -> tuple[Match, ...]:
    matches = []
    for name in glob.iglob(pattern):  # noqa: PTH207 - absolute patterns
        # Reading it will report the reason.
        with suppress(OSError):
            found = os.stat(name)  # noqa: PTH116 - a text
            matches.append((name, found.st_ino, found.st_ctime_ns))
    return tuple(matches)


def signature_of(path: Path) -> Signature:
    """Return the signature of a file, which differs after each change; None: it is missing, or inaccessible.

    While the file does not answer, that is its last signature. So a certificate that is in use stays in use.
    """
    with suppress(UnresponsiveError):
        _signatures[path] = bounded.read(path, _read_signature, path)
    return _signatures.get(path)


def _read_signature(path: Path) -> Signature:
    try:
        found = path.stat()
    except OSError:
        # Reading it will report the reason.
        return None
    return os.path.realpath(path.parent), found.st_ino, found.st_size, found.st_mtime_ns, found.st_mode, found.st_uid
