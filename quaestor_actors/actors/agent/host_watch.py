"""Watches files and directories on behalf of all agent supervisors in a process.

The supervisors then need not poll, so idle agents cost no CPU time, however many there are. The kernel reports the next
write to an idle log file. Directories and other state that all agents share are polled here, and a supervisor is woken
only by a change.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import field
from functools import partial
from pathlib import Path

from quaestor_actors.actors.carrier import CarriedActor, Carrier
from quaestor_actors.adapters.members.member_groups import MemberCgroups
from quaestor_actors.adapters.members.memory_kills import OomKillDetector
from quaestor_actors.adapters.output.file_watch import OneShotFileWatch
from quaestor_actors.util import bounded, mounts, paths
from quaestor_actors.util.data_classes import dataclass

POLL_INTERVAL_S = 5.0
CHECK_FILE_SIZES_EVERY_N_POLLS = 12
"""The number of polls (a minute's worth) between two checks of the sizes of idle log files.

Only file systems that may not report a write need them.
"""

FileState = tuple[int, int]
"""The inode and size of a file."""


@dataclass(frozen=True, slots=True)
class _WatchedFile:
    """A file whose next change a supervisor waits for."""

    path: Path
    state: FileState
    actor: CarriedActor
    on_change: Callable[[], None]


@dataclass(slots=True)
class _WatchedDirectory:
    """A directory that supervisors depend on."""

    state: tuple[int, ...]
    """The directory's device, inode and optionally modification time, or empty if it does not exist."""
    followers: dict[CarriedActor, tuple[str | None, Callable[[], None]]] = field(default_factory=dict)
    """For each supervisor, the name of its file in the directory, if any, and its callback."""
    inodes: dict[str, int] = field(default_factory=dict)
    """The inodes of the directory's files at its last change, by name."""


class SharedHostMonitor:
    """Watches files and directories for all supervisors in a carrier.

    `CarriedActor.get_shared_part` returns it. Each entry is held by its supervisor, and ends with it.
    """

    def __init__(self, carrier: Carrier) -> None:
        """Begin with nothing to watch."""
        self.oom_kill_detector = OomKillDetector()
        """The reader of the kernel's count of out-of-memory kills, which all members share."""
        self._carrier = carrier
        self._file_watch = carrier.env.create_adapter(OneShotFileWatch)
        self._watched_files: dict[int, _WatchedFile] = {}
        """The files whose next change a supervisor waits for, by watch descriptor."""
        self._directories: dict[tuple[Path, bool], _WatchedDirectory] = {}
        self._control_groups: dict[Path, MemberCgroups] = {}
        self._poll_count = 0
        if self._file_watch.fd is not None:
            carrier.watch(self._file_watch.fd, self._report_changed_files)
        self._schedule_poll()

    def get_control_groups(self, agents_directory: Path) -> MemberCgroups:
        """Return the manager of the cgroups of a cluster's members.

        From now on, each poll removes the empty cgroups.
        """
        return self._control_groups.setdefault(agents_directory, MemberCgroups(agents_directory))

    def notify_on_file_change(
        self, actor: CarriedActor, path: Path, state: FileState, on_change: Callable[[], None]
    ) -> bool:
        """Arrange to notify a supervisor of a file's next change, and return whether that succeeded.

        Args:
            actor: the supervisor.
            path: the file.
            state: the state that the supervisor has seen. If the file has changed since then, it must check the file
                again.
            on_change: called once.
        """
        self.stop_watching_file(actor, path)
        if (number := self._file_watch.watch_file(path)) is None:
            return False
        self._watched_files[number] = _WatchedFile(path, state, actor, on_change)
        actor.hold((_WatchedFile, path), partial(self._remove_file_watch, number))
        if _read_file_state(path) != state:
            self.stop_watching_file(actor, path)
            return False
        return True

    def stop_watching_file(self, actor: CarriedActor, path: Path) -> None:
        """Cancel a supervisor's `notify_on_file_change`, if it is still pending."""
        actor.release((_WatchedFile, path))

    def _remove_file_watch(self, number: int) -> None:
        if self._watched_files.pop(number, None) is not None:
            self._file_watch.remove_watch(number)

    def follow_directory(
        self, actor: CarriedActor, path: Path, on_change: Callable[[], None], *, file_name: str | None = None
    ) -> None:
        """Notify a supervisor when a directory is missing or has been replaced.

        With `file_name` it is also notified when that file in the directory is missing or has been replaced.
        """
        key = path, file_name is not None
        if key not in self._directories:
            self._directories[key] = _WatchedDirectory(_read_directory_state(*key))
        self._directories[key].followers[actor] = file_name, on_change
        actor.hold((_WatchedDirectory, key), partial(self._stop_following_directory, actor, key))

    def _stop_following_directory(self, actor: CarriedActor, key: tuple[Path, bool]) -> None:
        followers = self._directories[key].followers
        del followers[actor]
        if not followers:
            del self._directories[key]

    def _report_changed_files(self) -> None:
        changed, is_incomplete = self._file_watch.read_triggered_watches()
        for number in list(self._watched_files) if is_incomplete else changed:
            self._report_file_change(number)

    def _report_file_change(self, number: int) -> None:
        if (file := self._watched_files.get(number)) is not None:
            self.stop_watching_file(file.actor, file.path)
            self._carrier.run_descriptor_handler(file.actor, file.on_change)

    def _poll_host(self) -> None:
        self.oom_kill_detector.refresh_kill_count()
        for groups in self._control_groups.values():
            groups.remove_empty_cgroups()
        for key, directory in list(self._directories.items()):
            before, directory.state = directory.state, _read_directory_state(*key)
            if not directory.state or directory.state[:2] != before[:2]:
                self._report_directory_change(directory, {})
            elif directory.state != before:
                self._report_directory_change(directory, _list_inodes(key[0]))
        self._poll_count += 1
        if self._poll_count % CHECK_FILE_SIZES_EVERY_N_POLLS == 0 and not all(
            _reports_all_changes(path) for path, _ in self._directories
        ):
            for number in [
                number for number, file in self._watched_files.items() if _read_file_state(file.path) != file.state
            ]:
                self._report_file_change(number)
        self._schedule_poll()

    def _report_directory_change(self, directory: _WatchedDirectory, inodes: dict[str, int]) -> None:
        before, directory.inodes = directory.inodes, inodes
        for actor, (name, on_change) in list(directory.followers.items()):
            if name not in inodes or inodes[name] != before.get(name):
                self._carrier.run_descriptor_handler(actor, on_change)

    def _schedule_poll(self) -> None:
        self._carrier.call_in(self._poll_host, POLL_INTERVAL_S)


def _read_directory_state(path: Path, with_names: bool) -> tuple[int, ...]:  # noqa: FBT001 - part of a key
    try:
        found = paths.stat(path)
    except OSError:
        return ()
    return found.st_dev, found.st_ino, found.st_mtime_ns if with_names else 0


def _list_inodes(directory: Path) -> dict[str, int]:
    try:
        with os.scandir(directory) as entries:
            return {entry.name: entry.inode() for entry in entries}
    except OSError:
        # Each supervisor then checks its file, and reports the error.
        return {}


def _reports_all_changes(directory: Path) -> bool:
    try:
        return bounded.read_with_timeout(directory, mounts.reports_all_changes, directory)
    except bounded.UnresponsiveError:
        return False


def _read_file_state(path: Path) -> FileState | None:
    try:
        found = paths.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size
