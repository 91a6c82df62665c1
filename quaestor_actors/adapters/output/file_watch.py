"""Reports the next change of idle files, without polling them.

Waiting costs nothing, however many files there are. The kernel reports only what this machine does, which is enough for
files that only processes of this machine write.
"""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine import inotify

_CHANGE = inotify.MODIFY | inotify.ATTRIB | inotify.DELETE_SELF | inotify.MOVE_SELF
"""Removing an open file changes one of its attributes, the link count."""


class OneShotFileWatch(inotify.Inotify):
    """Each report is about one change, and ends that watch. Watching returns a number, or None on failure."""

    def watch_file(self, path: Path) -> int | None:
        return self.add_watch(path, _CHANGE | inotify.ONESHOT)

    def watch_directory(self, path: Path) -> int | None:
        """Watch for the next file that is created or moved there."""
        return self.add_watch(path, inotify.CREATE | inotify.MOVED_TO | inotify.ONESHOT)

    def read_fired(self) -> tuple[set[int], bool]:
        """Return the numbers of the watches that have fired, and whether the kernel has lost events."""
        found: set[int] = set()
        is_incomplete = False
        for number, what, _ in self.read_events():
            is_incomplete = is_incomplete or bool(what & inotify.Q_OVERFLOW)
            if not what & (inotify.Q_OVERFLOW | inotify.IGNORED):
                found.add(number)
        return found, is_incomplete
