"""Detects changes of files once their content is stable, because editors write in several steps."""

from __future__ import annotations

import glob
import os
from collections.abc import Iterable
from contextlib import suppress
from itertools import chain
from pathlib import Path

from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.bounded import UnresponsiveError

FileSignature = tuple[str, int, int, int, int, int] | None
"""The metadata by which a change of a file is detected, or None for a missing file.

It consists of the file's directory (with symlinks resolved), inode, size, modification time, mode and owner. The
directory is included because a changed symlink may lead to the same file in another directory. The mode and owner are
included because they decide whether a secret file is accepted.
"""
GlobMatch = tuple[str, int, int]
"""The name, inode and change time (ctime) of a file that matches a glob pattern.

Unlike the modification time, the ctime also changes on `chmod`.
"""

_last_signatures: dict[Path, FileSignature] = {}
"""The signature of each file from the last time that its file system answered."""


class FileChangeDetector:
    """Detects changes of files by comparing them with their previous state. The caller polls it.

    A file that does not answer counts as unchanged.
    """

    def __init__(self, paths: Iterable[Path], *, other_names: Iterable[str] = ()) -> None:
        """Missing files may be created later. `other_names` are the absolute patterns of further names for them."""
        self._paths = tuple(paths)
        self._other_names = tuple(dict.fromkeys(other_names))
        self._patterns: frozenset[str] = frozenset()
        self._matches: dict[str, tuple[GlobMatch, ...]] = {}
        """The files that matched each pattern the last time that its file system answered."""
        self._reported = self._last_state = self._read_state()
        self.is_stable = True
        """Whether the last two calls of `has_changed` found the same state."""

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The glob patterns of all files that are compared."""
        return (*escape_paths(self._paths), *self._other_names, *self._patterns)

    def watch_patterns(self, patterns: Iterable[str], *, read_at_ns: int) -> None:
        """Also watch the files that match these glob patterns, which replace any earlier patterns.

        Args:
            patterns: absolute, as for glob(7).
            read_at_ns: when the caller began to read these files, since the epoch. A later change counts.
        """
        if (patterns := frozenset(patterns)) != self._patterns:
            self._patterns = patterns
            own, found = self._reported[0], self._read_state()[1]
            self._reported = own, frozenset(each for each in found if each[-1] < read_at_ns)

    def reset(self) -> None:
        """Report only later changes. Call this before you read the files."""
        self._reported = self._last_state = self._read_state()

    def mark_changed(self) -> None:
        """Make `has_changed` report the files once, as if they had just been created."""
        self._reported = (), frozenset()

    def differs(self) -> bool:
        """Return whether the files have changed, even if they are not stable yet."""
        return self._read_state() != self._reported

    def has_changed(self) -> bool:
        """Return whether the files have changed and are stable again, once for each change.

        They are stable as soon as two calls in a row find the same state.
        """
        before, self._last_state = self._last_state, self._read_state()
        self.is_stable = self._last_state == before
        if not self.is_stable or self._last_state == self._reported:
            return False
        self._reported = self._last_state
        return True

    def _read_state(self) -> tuple[tuple[FileSignature, ...], frozenset[GlobMatch]]:
        try:
            # There may be hundreds, and they may be checked every second.
            return bounded.read_with_timeout("the configuration", self._stat_all, self._patterns)
        except UnresponsiveError:
            return self._stat_all(self._patterns)

    def _stat_all(self, patterns: frozenset[str]) -> tuple[tuple[FileSignature, ...], frozenset[GlobMatch]]:
        matches = {pattern: self._matches.get(pattern, ()) for pattern in (*self._other_names, *patterns)}
        for pattern in matches:
            with suppress(UnresponsiveError):
                matches[pattern] = bounded.read_with_timeout(
                    paths.build_timeout_label_for_glob(pattern), _stat_matches, pattern
                )
        self._matches = matches
        others = sorted(Path(name) for pattern in self._other_names for name, _, _ in matches[pattern])
        signatures = tuple(map(read_file_signature, dict.fromkeys((*self._paths, *others))))
        return signatures, frozenset(chain.from_iterable(matches[pattern] for pattern in patterns))


def _stat_matches(pattern: str) -> tuple[GlobMatch, ...]:
    matches = []
    for name in glob.iglob(pattern):  # noqa: PTH207 - absolute patterns
        # Reading it will report the reason.
        with suppress(OSError):
            found = os.stat(name)  # noqa: PTH116 - a text
            matches.append((name, found.st_ino, found.st_ctime_ns))
    return tuple(matches)


def read_file_signature(path: Path) -> FileSignature:
    """Return the metadata by which a change of a file is detected; None if it is missing or inaccessible.

    While the file system does not answer, return the previous result. The file then counts as unchanged, so that a
    loaded certificate, for example, stays in use.
    """
    with suppress(UnresponsiveError):
        _last_signatures[path] = bounded.read_with_timeout(path, _read_signature, path)
    return _last_signatures.get(path)


def _read_signature(path: Path) -> FileSignature:
    try:
        found = path.stat()
    except OSError:
        # Reading it will report the reason.
        return None
    return os.path.realpath(path.parent), found.st_ino, found.st_size, found.st_mtime_ns, found.st_mode, found.st_uid
