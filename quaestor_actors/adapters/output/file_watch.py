"""Reports the next change of idle files, without polling them.

Waiting costs nothing, however many files there are. The kernel reports only what this machine does, which is enough for
files that only processes of this machine write.
"""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.adapters.machine import inotify

_CHANGE_EVENT_MASK = inotify.MODIFY | inotify.ATTRIB | inotify.DELETE_SELF | inotify.MOVE_SELF
"""The inotify events that count as a change of a file.

Removing an open file changes one of its attributes, the link count.
"""


class OneShotFileWatch(inotify.Inotify):
    """Watches any number of files. Each report is about one change, and ends the watch of that file."""

    def watch_file(self, path: Path) -> int | None:
        """Watch a file for its next change; return the watch's number, or None on failure."""
        return self.add_watch(path, _CHANGE_EVENT_MASK | inotify.ONESHOT)

    def watch_directory(self, path: Path) -> int | None:
        """Watch a directory for the next file that is created or moved there.

        Return the watch's number, or None on failure.
        """
        return self.add_watch(path, inotify.CREATE | inotify.MOVED_TO | inotify.ONESHOT)

    def read_triggered_watches(self) -> tuple[set[int], bool]:
        """Return the numbers of the watches that have fired, and whether the kernel has lost events."""
        found: set[int] = set()
        is_incomplete = False
        for number, what, _ in self.read_events():
            is_incomplete = is_incomplete or bool(what & inotify.Q_OVERFLOW)
            if not what & (inotify.Q_OVERFLOW | inotify.IGNORED):
                found.add(number)
        return found, is_incomplete
