"""Tells a caller that polls files when it may pause, because the kernel will report their next change.

A path also changes when a directory above it is renamed, a symlink in it is swapped, or a file system is mounted. So
each of its components is watched, and the mount table. Where the kernel cannot report all that, the caller keeps
polling: on a network file system, below a directory that it may not read, or without enough inotify watches.
"""

from __future__ import annotations

import fnmatch
import glob
import os
import select
import stat
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from quaestor_actors.adapters.machine import inotify
from quaestor_actors.util import bounded, mounts

FIRST_POLL_DELAY_S: Final = 0.5
"""The seconds from an event to the first poll, in which its cause can finish.

A directory that is restored too early makes `rm -r` fail, and a new socket does not listen at once.
"""
POLLS_UNTIL_RETRY: Final = 60

_DIRECTORY_EVENTS: Final = inotify.MOVE_SELF | inotify.DELETE_SELF
_FILE_EVENTS: Final = _DIRECTORY_EVENTS | inotify.MODIFY | inotify.CLOSE_WRITE | inotify.ATTRIB
"""The events of a file or a symlink. Removing or replacing it changes one of its attributes, the link count."""
_NEW_ENTRY_EVENTS: Final = inotify.CREATE | inotify.MOVED_TO
_REMOVED_ENTRY_EVENTS: Final = inotify.DELETE | inotify.MOVED_TO


class PathWatch:
    """Watches the paths that match glob patterns, including those that do not exist yet."""

    def __init__(self) -> None:
        self._inotify = inotify.Inotify()
        self._mount_table = os.open(mounts.MOUNT_TABLE_PATH, os.O_RDONLY | os.O_CLOEXEC)
        self._epoll = select.epoll()
        # The table is always readable, and each mount is an edge.
        self._epoll.register(self._mount_table, select.EPOLLIN | select.EPOLLET)
        self._epoll.poll(0)
        if self._inotify.fd is not None:
            self._epoll.register(self._inotify.fd, select.EPOLLIN)
        self.fd = self._epoll.fileno()
        """The descriptor that is readable when a path may have changed, until `renew` is called."""
        self._numbers: set[int] = set()
        self._patterns: Sequence[str] | None = None
        """The patterns whose watches are up to date, or None if something has changed since they were added."""
        self._polls_until_retry = 0

    def renew(self, patterns: Sequence[str]) -> bool:
        """Return whether `fd` will report the next change of these paths. Call this before each poll.

        The result is False while they keep changing, because polling is cheaper then. The patterns are absolute.
        """
        if self._take_events():
            self._patterns = None
        elif self._polls_until_retry:
            self._polls_until_retry -= 1
        elif patterns != self._patterns:
            self._patterns = patterns if self._add_watches(patterns) else None
        return self._patterns is not None

    def close(self) -> None:
        self._epoll.close()
        os.close(self._mount_table)
        self._inotify.close()

    def _take_events(self) -> bool:
        has_new_mounts = any(descriptor == self._mount_table for descriptor, _ in self._epoll.poll(0))
        return bool([mask for _, mask, _ in self._inotify.read_events() if mask != inotify.IGNORED]) or has_new_mounts

    def _add_watches(self, patterns: Sequence[str]) -> bool:
        previous, self._numbers = self._numbers, set()
        try:
            found = _list_watches(patterns)
            for path, (mask, _) in found.items():
                self._add_watch(path, mask)
            # A path may have changed before its watch began.
            return _list_watches(patterns) == found
        except OSError:
            previous, self._numbers = previous | self._numbers, set()
            self._polls_until_retry = POLLS_UNTIL_RETRY
            return False
        finally:
            for number in previous - self._numbers:
                self._inotify.remove_watch(number)

    def _add_watch(self, path: str, mask: int) -> None:
        # After a bind mount, two paths share a watch.
        number = self._inotify.add_watch(Path(path), mask | inotify.DONT_FOLLOW | inotify.MASK_ADD)
        if number is None:
            raise OSError(f"{path} cannot be watched")
        self._numbers.add(number)


def escape_paths(paths: Iterable[Path]) -> tuple[str, ...]:
    """Return the patterns that match exactly these paths."""
    return tuple(glob.escape(str(path.absolute())) for path in paths)


def _list_watches(patterns: Sequence[str]) -> dict[str, tuple[int, int]]:
    """Return the inotify mask and the inode of everything that decides what the patterns match, by real path.

    Raises:
        OSError: the kernel would not report a change of one of them.
    """
    return bounded.read_with_timeout("the watched files", _walk_patterns, tuple(patterns))


def _walk_patterns(patterns: tuple[str, ...]) -> dict[str, tuple[int, int]]:
    walk = _PathWalk()
    for pattern in patterns:
        walk.follow("/", pattern.split("/"), links=0)
    return walk.list_watches()


class _PathWalk:
    """Follows patterns as the kernel resolves paths, and collects the events that would change the result."""

    def __init__(self) -> None:
        self._unreported = mounts.list_unreported()
        self._statuses: dict[str, os.stat_result] = {}
        self._awaiting: set[str] = set()
        self._read_status("/")

    def follow(self, directory: str, names: Sequence[str], *, links: int) -> None:
        if not names:
            return
        name, *rest = names
        if name in {"", os.curdir, os.pardir}:
            self.follow(_find_parent(directory) if name == os.pardir else directory, rest, links=links)
        elif glob.has_magic(name):
            self._awaiting.add(directory)
            for match in fnmatch.filter(os.listdir(directory), name):  # noqa: PTH208 - a text
                self._enter(directory, match, rest, links=links)
        else:
            self._enter(directory, name, rest, links=links)

    def list_watches(self) -> dict[str, tuple[int, int]]:
        directories = {path for path, status in self._statuses.items() if stat.S_ISDIR(status.st_mode)}
        masks = {path: _DIRECTORY_EVENTS if path in directories else _FILE_EVENTS for path in self._statuses}
        for path in self._awaiting:
            masks[path] |= _NEW_ENTRY_EVENTS
        # A directory that is in use does not report its own removal. One with a watched entry must lose that first.
        for path in directories - set(map(_find_parent, self._statuses)):
            masks[_find_parent(path)] |= _REMOVED_ENTRY_EVENTS
        return {path: (mask, self._statuses[path].st_ino) for path, mask in masks.items()}

    def _enter(self, directory: str, name: str, rest: Sequence[str], *, links: int) -> None:
        path = f"{directory.rstrip('/')}/{name}"
        try:
            mode = self._read_status(path).st_mode
        except FileNotFoundError:
            self._awaiting.add(directory)
            return
        if stat.S_ISDIR(mode):
            self.follow(path, rest, links=links)
        elif stat.S_ISLNK(mode) and links < mounts.MAX_SYMLINKS:
            target = os.readlink(path)  # noqa: PTH115 - a text
            start = "/" if target.startswith("/") else directory
            self.follow(start, [*glob.escape(target).split("/"), *rest], links=links + 1)

    def _read_status(self, path: str) -> os.stat_result:
        if path not in self._statuses:
            if path in self._unreported:
                raise OSError(f"the file system at {path} does not report every change")
            self._statuses[path] = os.lstat(path)
        return self._statuses[path]


def _find_parent(path: str) -> str:
    return path.rpartition("/")[0] or "/"
