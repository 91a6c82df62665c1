"""Reports the next change of quiet files, without a look at them.

Waiting costs nothing, however many files there are. The kernel reports only what this machine does, which is enough for
files that only processes of this machine write.
"""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine import inotify

_CHANGES = inotify.MODIFY | inotify.ATTRIB | inotify.DELETE_SELF | inotify.MOVE_SELF
"""The removal of a file that a process has open is a change of its attributes: it has one name fewer."""


class FileWatch(inotify.Inotify):
    """Watches any number of files. Each report is about one change, and ends the watch of that file."""

    def add(self, path: Path) -> int | None:
        """Watch a file; return as `add_watch` does."""
        return self.add_watch(path, _CHANGES | inotify.ONESHOT)

    def add_folder(self, path: Path) -> int | None:
        """Watch a folder for files that are created there, or moved there; return as `add_watch` does."""
        return self.add_watch(path, inotify.CREATE | inotify.MOVED_TO | inotify.ONESHOT)

    def changed(self) -> tuple[set[int], bool]:
        """Return the watches that have ended with a change, and whether the kernel has lost some reports."""
        found: set[int] = set()
        is_incomplete = False
        for number, what, _ in self.read_events():
            is_incomplete = is_incomplete or bool(what & inotify.Q_OVERFLOW)
            if not what & (inotify.Q_OVERFLOW | inotify.IGNORED):
                found.add(number)
        return found, is_incomplete
