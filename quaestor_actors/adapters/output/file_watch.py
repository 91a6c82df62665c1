"""Reports the next change of idle files, without polling them.

Waiting costs nothing, however many files there are. The kernel reports only what this machine does, which is enough for
files that only processes of this machine write.
"""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine import inotify

_CHANGE_EVENTS = inotify.MODIFY | inotify.ATTRIB | inotify.DELETE_SELF | inotify.MOVE_SELF
"""The events that count as a change. Removing an open file changes its attributes: the link count."""


class OneShotFileWatch(inotify.Inotify):
    """Watches any number of files. Each report is about one change, and ends the watch of that file."""

    def watch_file(self, path: Path) -> int | None:
        """Watch a file for its next change; return the watch's number, or None on failure."""
        return self.add_watch(path, _CHANGE_EVENTS | inotify.ONESHOT)

    def watch_directory(self, path: Path) -> int | None:
        """Watch a directory for the next file that is created or moved there; return as `add_watch` does."""
        return self.add_watch(path, inotify.CREATE | inotify.MOVED_TO | inotify.ONESHOT)

    def read_triggered_watches(self) -> tuple[set[int], bool]:
        """Return the watches that have ended with a change, and whether the kernel has lost some reports."""
        found: set[int] = set()
        is_incomplete = False
        for number, what, _ in self.read_events():
            is_incomplete = is_incomplete or bool(what & inotify.Q_OVERFLOW)
            if not what & (inotify.Q_OVERFLOW | inotify.IGNORED):
                found.add(number)
        return found, is_incomplete
