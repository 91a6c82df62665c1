"""Finds out whether a process is writing a file, in one of two ways.

The first is to request a read lease, which the kernel refuses while any process has the file open for writing; see
fcntl(2). This works only for the file's owner and root, and only on local file systems.

For other files, inotify tells whether the last write was followed by a close. That requires that the file's directory
was already watched at the time of the write.
"""

from __future__ import annotations

import fcntl
import os
import signal
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from quaestor_actors.adapters.machine import inotify
from quaestor_actors.util import bounded, mounts, paths

_WRITE_END_EVENTS = inotify.CLOSE_WRITE | inotify.DELETE | inotify.MOVED_FROM | inotify.MOVED_TO


class FileWriteDetector:
    """A file that is missing or does not answer counts as not open."""

    def __init__(self) -> None:
        self._inotify: inotify.Inotify | None = None
        self._watches: dict[str, int] = {}
        """The inotify watch of each directory, by its real path."""
        self._unclosed: set[tuple[int, str]] = set()
        """The watch and the name of each file that was written, and not closed since."""

    def watch_files(self, files: Iterable[str]) -> None:
        """Watch the directories of these files from now on, and no others. The files need not exist."""
        self._inotify = self._inotify or inotify.Inotify()
        directories = set()
        for file in files:
            with suppress(OSError):
                directories.add(str(Path(paths.resolve_symlinks(file)).parent))
        mask = inotify.MODIFY | _WRITE_END_EVENTS | inotify.EXCL_UNLINK
        added = {each: self._inotify.add_watch(Path(each), mask) for each in directories}
        for number in {*self._watches.values()} - {*added.values()}:
            self._inotify.remove_watch(number)
        self._watches = {each: number for each, number in added.items() if number is not None}

    def read_events(self) -> None:
        """Process the pending inotify events. Call this regularly, because the kernel's queue is limited."""
        for number, what, name in () if self._inotify is None else self._inotify.read_events():
            if what & inotify.MODIFY:
                self._unclosed.add((number, name))
            elif what & _WRITE_END_EVENTS:
                self._unclosed.discard((number, name))
            else:
                # The watch has ended, or events were lost.
                self._unclosed = {each for each in self._unclosed if what & inotify.IGNORED and each[0] != number}

    def is_open_for_writing(self, file: str) -> bool:
        """Return whether a process is known to have a file open for writing."""
        try:
            if (
                not mounts.is_remote(Path(file))
                and (has_writer := bounded.read_with_timeout(file, _try_lease, file)) is not None
            ):
                return has_writer
            real = Path(paths.resolve_symlinks(file))
        except OSError:
            return False
        self.read_events()
        return (self._watches.get(str(real.parent)), real.name) in self._unclosed

    def find_unfinished(self, contents: Mapping[str, bytes]) -> str | None:
        """Return a file that is open for writing or has changed since it was read, or None if none is."""
        unfinished = (file for file, each in contents.items() if self.is_open_for_writing(file) or _differs(file, each))
        return next(unfinished, None)

    def close(self) -> None:
        if self._inotify is not None:
            self._inotify.close()
        self._inotify, self._watches, self._unclosed = None, {}, set()


def _try_lease(file: str) -> bool | None:
    """Return whether a file is open for writing, or None if the kernel does not tell this process."""
    if not stat.S_ISREG(Path(file).stat().st_mode):
        return False
    descriptor = os.open(file, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        # A writer that comes during the lease causes a signal. SIGIO would end this process, and SIGURG is ignored.
        fcntl.fcntl(descriptor, fcntl.F_SETSIG, signal.SIGURG)
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_RDLCK)
    except OSError as error:
        return True if isinstance(error, BlockingIOError) else None
    else:
        # A fork on another thread may share the descriptor, so closing it is not enough.
        fcntl.fcntl(descriptor, fcntl.F_SETLEASE, fcntl.F_UNLCK)
        return False
    finally:
        os.close(descriptor)


def _differs(file: str, content: bytes) -> bool:
    try:
        return bounded.read_with_timeout(file, paths.read_regular_file, file) != content
    except OSError:
        # The reading has used a copy, or the watch reports that the file is gone.
        return False
