"""Watches what the supervisors of all agents in a process would otherwise look at again and again, each for itself.

So an agent at rest costs no processor time, however many there are. The kernel reports the next write to a quiet log.
What is the same for all agents is looked at once, and a supervisor acts only when it has changed.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from quaestor_actors.actors.carrier import CarriedActor, Carrier
from quaestor_actors.adapters.members.member_groups import MemberGroups
from quaestor_actors.adapters.members.memory_kills import MemoryKills
from quaestor_actors.adapters.output.file_watch import FileWatch
from quaestor_actors.util import paths

LOOK_EVERY_S = 5.0
LOOKS_BETWEEN_SIZES = 12
"""The sizes of quiet logs are compared once a minute: some file systems do not report every write."""

FileState = tuple[int, int]
"""The inode and size of a file."""


@dataclass(frozen=True, slots=True)
class _QuietFile:
    """A file whose next change a supervisor waits for."""

    path: Path
    state: FileState
    actor: CarriedActor
    on_change: Callable[[], None]


@dataclass(slots=True)
class _Folder:
    """A folder that supervisors depend on."""

    state: tuple[int, ...]
    """Empty if there is no such folder."""
    followers: dict[CarriedActor, Callable[[], None]] = field(default_factory=dict)


class HostWatch:
    """One for all supervisors that a carrier runs: `CarriedActor.shared` returns it."""

    def __init__(self, carrier: Carrier) -> None:
        """Begin with nothing to watch."""
        self.memory_kills = MemoryKills()
        """All members share the kernel's counter."""
        self._carrier = carrier
        self._files = carrier.outside.make(FileWatch)
        self._quiet: dict[int, _QuietFile] = {}
        """By the number of the file's watch."""
        self._folders: dict[tuple[Path, bool], _Folder] = {}
        self._groups: dict[Path, MemberGroups] = {}
        self._looks = 0
        if self._files.fd is not None:
            carrier.watch(self._files.fd, self._report_changed_files)
        self._look_later()

    def member_groups(self, agents_directory: Path) -> MemberGroups:
        """Return the control groups of a cluster's members. From now on, each look removes the empty ones."""
        return self._groups.setdefault(agents_directory, MemberGroups(agents_directory))

    def await_change(self, actor: CarriedActor, path: Path, state: FileState, on_change: Callable[[], None]) -> bool:
        """Have a supervisor notice the next change of a file; return whether that is possible.

        Args:
            actor: the supervisor.
            path: of the file.
            state: what the supervisor has seen. If the file has changed since then, it must look again.
            on_change: called once.
        """
        if (number := self._files.add(path)) is None or _state_of_file(path) != state:
            return False
        self._quiet[number] = _QuietFile(path, state, actor, on_change)
        return True

    def follow_folder(
        self, actor: CarriedActor, path: Path, on_change: Callable[[], None], *, with_names: bool = False
    ) -> None:
        """Have a supervisor notice that a folder is missing or is another one.

        With `with_names` it also notices when files were added, removed or renamed there.
        """
        key = path, with_names
        if key not in self._folders:
            self._folders[key] = _Folder(_state_of_folder(*key))
        self._folders[key].followers[actor] = on_change

    def _report_changed_files(self) -> None:
        changed, is_incomplete = self._files.changed()
        for number in list(self._quiet) if is_incomplete else changed:
            self._report_file(number)

    def _report_file(self, number: int) -> None:
        if (file := self._quiet.pop(number, None)) is not None:
            self._carrier.handle_ready(file.actor, file.on_change)

    def _look(self) -> None:
        self.memory_kills.look()
        for groups in self._groups.values():
            groups.remove_empty()
        for key, folder in self._folders.items():
            before, folder.state = folder.state, _state_of_folder(*key)
            if not folder.state or folder.state != before:
                self._report_folder(folder)
        self._looks += 1
        if self._looks % LOOKS_BETWEEN_SIZES == 0:
            for number in [number for number, file in self._quiet.items() if _state_of_file(file.path) != file.state]:
                self._report_file(number)
        self._look_later()

    def _report_folder(self, folder: _Folder) -> None:
        folder.followers = {actor: act for actor, act in folder.followers.items() if self._carrier.carries(actor)}
        for actor, on_change in list(folder.followers.items()):
            self._carrier.handle_ready(actor, on_change)

    def _look_later(self) -> None:
        self._carrier.wake_at(self._look, self._carrier.outside.clock() + LOOK_EVERY_S)


def _state_of_folder(path: Path, with_names: bool) -> tuple[int, ...]:  # noqa: FBT001 - part of a key
    try:
        found = paths.stat(path)
    except OSError:
        return ()
    return found.st_dev, found.st_ino, found.st_mtime_ns if with_names else 0


def _state_of_file(path: Path) -> FileState | None:
    try:
        found = paths.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size
