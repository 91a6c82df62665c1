"""Wakes readers on an asyncio loop when their files have changed. Nothing runs while the files rest."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from pathlib import Path

from quaestor_actors.adapters.output.file_watch import FileWatch
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

POLL_S = 0.25
"""How often a reader looks at a file that cannot be watched: it is missing, or the user has no watch left."""


class FileChanges:
    """One watch for all readers of a process, because a user may have only some hundred."""

    def __init__(self) -> None:
        """Begin without readers."""
        self._watch: FileWatch | None = None
        self._paths: dict[int, set[Path]] = {}
        self._readers: set[ChangedFiles] = set()

    def join(self, reader: ChangedFiles) -> None:
        """Report changes to a reader, until it leaves."""
        if self._watch is None:
            self._watch = FileWatch()
            if self._watch.fd is not None:
                asyncio.get_running_loop().add_reader(self._watch.fd, self._report)
        self._readers.add(reader)

    def leave(self, reader: ChangedFiles) -> None:
        """Forget a reader, and with the last one everything."""
        self._readers.discard(reader)
        if not self._readers and self._watch is not None:
            if self._watch.fd is not None:
                asyncio.get_running_loop().remove_reader(self._watch.fd)
            self._watch.close()
            self._watch = None
            self._paths.clear()

    def await_change(self, path: Path) -> bool:
        """Report the next change of a file, or the next new file in a folder; return whether that is possible."""
        if self._watch is None:
            return False
        try:
            number = bounded.write(path, _add_watch, self._watch, path)
        except UnresponsiveError:
            return False
        if number is None:
            return False
        self._paths.setdefault(number, set()).add(path)
        return True

    def _report(self) -> None:
        if self._watch is None:
            return
        numbers, is_incomplete = self._watch.changed()
        changed = {
            path for each in (list(self._paths) if is_incomplete else numbers) for path in self._paths.pop(each, ())
        }
        for reader in self._readers:
            reader.report(changed)


def _add_watch(watch: FileWatch, path: Path) -> int | None:
    number = watch.add_folder(path) if path.is_dir() else watch.add(path)
    if number is not None:
        return number
    # The file is missing: it will appear in its folder, or the folder in another one.
    number = watch.add_folder(next(each for each in path.parents if each.is_dir()))
    # It may have appeared in this moment.
    return None if path.exists() else number


class ChangedFiles:
    """The files of one reader that have changed since it looked. Folders may be among them."""

    def __init__(self, changes: FileChanges, paths: Iterable[Path]) -> None:
        """Begin with all files: the reader has looked at none."""
        self._changes = changes
        self._paths = set(paths)
        self._changed = set(self._paths)
        self._unwatched: set[Path] = set()
        self._has_changed = asyncio.Event()
        self._has_changed.set()
        changes.join(self)

    def add(self, path: Path) -> None:
        """Take one more file, which the reader has not looked at."""
        if path not in self._paths:
            self._paths.add(path)
            self.report({path})

    def report(self, paths: set[Path]) -> None:
        """Wake the reader if its files are among these."""
        if found := self._paths & paths:
            self._changed |= found
            self._has_changed.set()

    async def next(self, timeout_s: float | None = None) -> set[Path]:
        """Wait until files have changed, and return them; empty if none has within the time."""
        try:
            async with asyncio.timeout(min(timeout_s or POLL_S, POLL_S) if self._unwatched else timeout_s):
                await self._has_changed.wait()
        except TimeoutError:
            self._changed |= self._unwatched
        self._has_changed.clear()
        found, self._changed = self._changed, set()
        # The reader looks after this, so it misses no change.
        self._unwatched -= found
        self._unwatched |= {path for path in found if not self._changes.await_change(path)}
        return found

    def wake(self) -> None:
        """Wake the reader although no file has changed."""
        self._has_changed.set()

    def close(self) -> None:
        """Wake the reader no more."""
        self._changes.leave(self)
