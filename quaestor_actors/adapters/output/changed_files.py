"""Wakes readers on an asyncio loop when their files change. Nothing runs while the files are idle."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from pathlib import Path

from quaestor_actors.adapters.machine import inotify
from quaestor_actors.adapters.output.file_watch import OneShotFileWatch
from quaestor_actors.util import bounded
from quaestor_actors.util.bounded import UnresponsiveError

POLL_INTERVAL_S = 0.25
"""The seconds between two polls of a file that cannot be watched: it is missing, or no watch is left."""


class FileChangeDispatcher:
    """Dispatches the file changes from one inotify instance to all readers in this process.

    A user may have only some hundred inotify instances.
    """

    def __init__(self) -> None:
        self._watch: OneShotFileWatch | None = None
        self._paths: dict[int, set[Path]] = {}
        self._readers: set[FileChangeSubscription] = set()

    def add_reader(self, reader: FileChangeSubscription) -> None:
        if self._watch is None:
            self._watch = OneShotFileWatch()
            if self._watch.fd is not None:
                asyncio.get_running_loop().add_reader(self._watch.fd, self._dispatch)
        self._readers.add(reader)

    def remove_reader(self, reader: FileChangeSubscription) -> None:
        self._readers.discard(reader)
        if not self._readers and self._watch is not None:
            if self._watch.fd is not None:
                asyncio.get_running_loop().remove_reader(self._watch.fd)
            self._watch.close()
            self._watch = None
            self._paths.clear()

    def watch_next(self, path: Path) -> bool:
        """Watch for a file's next change, or a directory's next new file; return whether that is possible."""
        if self._watch is None:
            return False
        try:
            number = bounded.write_with_timeout(path, _add_watch, self._watch, path)
        except UnresponsiveError:
            return False
        if number is None:
            return False
        self._paths.setdefault(number, set()).add(path)
        return True

    def _dispatch(self) -> None:
        if self._watch is None:
            return
        numbers, is_incomplete = self._watch.read_fired()
        changed = {
            path for each in (list(self._paths) if is_incomplete else numbers) for path in self._paths.pop(each, ())
        }
        for reader in self._readers:
            reader.notify(changed)


def _add_watch(watch: OneShotFileWatch, path: Path) -> int | None:
    number = watch.watch_directory(path) if path.is_dir() else watch.watch_file(path)
    if number is not None:
        return number
    # The file is missing: it will appear in its directory, or the directory in another one.
    number = watch.watch_directory(next(each for each in path.parents if each.is_dir()))
    # It may have appeared in this moment.
    return None if path.exists() else number


class FileChangeSubscription:
    """Tracks which of one reader's files and directories have changed since it last read them."""

    def __init__(self, changes: FileChangeDispatcher, paths: Iterable[Path]) -> None:
        self._dispatcher = changes
        self._paths = set(paths)
        self._changed = set(self._paths)  # the reader has read none yet
        self._unwatched: set[Path] = set()
        self._woken = asyncio.Event()
        self._woken.set()
        changes.add_reader(self)

    def notify(self, paths: set[Path]) -> None:
        if found := self._paths & paths:
            self._changed |= found
            self._woken.set()

    async def wait_for_changes(self, timeout_s: float | None = None) -> set[Path]:
        """Wait until files have changed and return them, or return an empty set after the timeout."""
        try:
            async with asyncio.timeout(
                min(timeout_s or POLL_INTERVAL_S, POLL_INTERVAL_S) if self._unwatched else timeout_s
            ):
                await self._woken.wait()
        except TimeoutError:
            self._changed |= self._unwatched
        self._woken.clear()
        found, self._changed = self._changed, set()
        # The reader reads the files after this, so it misses no change.
        self._unwatched -= found
        self._unwatched |= {path for path in found if not self._dispatcher.watch_next(path)}
        return found

    def wake_reader(self) -> None:
        """Wake the reader although no file has changed."""
        self._woken.set()

    def close(self) -> None:
        self._dispatcher.remove_reader(self)


class DirectorySubscription(FileChangeSubscription):
    """Also tracks all files with a suffix in a directory, by one watch. Their writers must close them after each write.

    The directory itself counts as changed whenever it is not known which of its files have.
    """

    def __init__(self, changes: FileChangeDispatcher, paths: Iterable[Path], *, directory: Path, suffix: str) -> None:
        """Start with the directory counted as changed. One of `paths` should be in it, to notice its replacement."""
        super().__init__(changes, paths)
        self._directory, self._suffix = directory, suffix
        self._written: set[Path] = set()
        self._watch_number: int | None = None
        self._inotify = inotify.Inotify()
        if self._inotify.fd is not None:
            asyncio.get_running_loop().add_reader(self._inotify.fd, self._collect)

    def _collect(self) -> None:
        for _, what, name in self._inotify.read_events():
            if not name or name.endswith(self._suffix):
                self._written.add(self._directory / name if what & inotify.CLOSE_WRITE else self._directory)
                self.wake_reader()

    async def wait_for_changes(self, timeout_s: float | None = None) -> set[Path]:
        """Wait until files have changed and return them, or return an empty set after the timeout."""
        is_polled = self._watch_number is None
        found = await super().wait_for_changes(
            min(timeout_s or POLL_INTERVAL_S, POLL_INTERVAL_S) if is_polled else timeout_s
        )
        found, self._written = found | self._written, set()
        number = self._inotify.add_watch(self._directory, inotify.CLOSE_WRITE | inotify.MOVED_TO | inotify.MOVE_SELF)
        if number is None or number != self._watch_number:
            found.add(self._directory)
            if self._watch_number is not None:
                self._inotify.remove_watch(self._watch_number)
        self._watch_number = number
        return found

    def close(self) -> None:
        if self._inotify.fd is not None:
            asyncio.get_running_loop().remove_reader(self._inotify.fd)
        self._inotify.close()
        super().close()
