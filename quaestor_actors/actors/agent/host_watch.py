"""Keeps track of what all supervisors of a carrier share on their host: files, stray children, ports, and processes.

The supervisors then need not poll, so idle agents cost no CPU time, however many there are. The kernel reports the next
write to an idle log. Directories are polled here, and a supervisor is woken only by a change.
"""

from __future__ import annotations

import errno
import os
import re
from bisect import bisect_left
from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from functools import partial
from itertools import chain
from operator import itemgetter
from pathlib import Path

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.carrier import CarriedActor, Carrier
from quaestor_actors.adapters.members.member_groups import MemberCgroups
from quaestor_actors.adapters.members.memory_kills import OomKillDetector
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.output.file_watch import OneShotFileWatch
from quaestor_actors.core.agent.adoption import FoundProcess
from quaestor_actors.core.member.process_tags import MemberProcess, group_by_member, hash_member
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util import bounded, mounts, paths
from quaestor_actors.util.data_classes import dataclass

POLL_INTERVAL_S = 5.0
POLLS_PER_SIZE_CHECK = 12
"""For idle logs on file systems that may not report a write."""
MAX_SCAN_INTERVAL_S = 1.0
MAX_SCAN_SHARE = 0.1
"""Of the carrier's time. With thousands of processes, scans become rarer."""
KEEP_SCAN_S = 1.0

FileState = tuple[int, int]
"""Inode and size."""


@dataclass(frozen=True, slots=True)
class _File:
    path: Path
    state: FileState
    actor: CarriedActor
    on_change: Callable[[], None]


@dataclass(slots=True)
class _Directory:
    state: tuple[int, ...]
    """Device, inode and perhaps the time of modification. Empty if it does not exist."""
    followers: dict[CarriedActor, tuple[str | None, Callable[[], None]]] = field(default_factory=dict)
    """Each with the name of its file in the directory, if any."""
    inodes: dict[str, int] = field(default_factory=dict)
    """Of its files, at its last change."""


class HostWatch:
    """Each entry is held by its supervisor, and ends with it."""

    def __init__(self, carrier: Carrier) -> None:
        self.memory_kills = OomKillDetector()
        self._carrier = carrier
        self._inotify = carrier.env.create_adapter(OneShotFileWatch)
        self._files: dict[int, _File] = {}
        self._directories: dict[tuple[Path, bool], _Directory] = {}
        self._cgroups: dict[Path, MemberCgroups] = {}
        self._poll_count = 0
        if self._inotify.fd is not None:
            carrier.watch(self._inotify.fd, self._on_files_changed)
        carrier.call_in(self._poll, POLL_INTERVAL_S)

    def get_cgroups(self, agents_directory: Path) -> MemberCgroups:
        """From now on, each poll removes the empty ones."""
        return self._cgroups.setdefault(agents_directory, MemberCgroups(agents_directory))

    def watch_file(self, actor: CarriedActor, path: Path, seen: FileState, on_change: Callable[[], None]) -> bool:
        """Report the next change once. Return False if the file cannot be watched, or has changed already."""
        self.unwatch_file(actor, path)
        if (number := self._inotify.watch_file(path)) is None:
            return False
        self._files[number] = _File(path, seen, actor, on_change)
        actor.hold((_File, path), partial(self._remove_file, number))
        if _read_file_state(path) != seen:
            self.unwatch_file(actor, path)
            return False
        return True

    def unwatch_file(self, actor: CarriedActor, path: Path) -> None:
        actor.release((_File, path))

    def _remove_file(self, number: int) -> None:
        if self._files.pop(number, None) is not None:
            self._inotify.remove_watch(number)

    def follow_directory(
        self, actor: CarriedActor, path: Path, on_change: Callable[[], None], *, file_name: str | None = None
    ) -> None:
        """Report whenever the directory, or that file in it, is missing or has been replaced."""
        key = path, file_name is not None
        if key not in self._directories:
            self._directories[key] = _Directory(_read_directory_state(*key))
        self._directories[key].followers[actor] = file_name, on_change
        actor.hold((_Directory, key), partial(self._unfollow, actor, key))

    def _unfollow(self, actor: CarriedActor, key: tuple[Path, bool]) -> None:
        followers = self._directories[key].followers
        del followers[actor]
        if not followers:
            del self._directories[key]

    def _on_files_changed(self) -> None:
        changed, is_incomplete = self._inotify.read_fired()
        for number in list(self._files) if is_incomplete else changed:
            self._report_file(number)

    def _report_file(self, number: int) -> None:
        if (file := self._files.get(number)) is not None:
            self.unwatch_file(file.actor, file.path)
            self._carrier.run_descriptor_handler(file.actor, file.on_change)

    def _poll(self) -> None:
        self.memory_kills.refresh()
        for cgroups in self._cgroups.values():
            cgroups.remove_unused()
        for key, directory in list(self._directories.items()):
            before, directory.state = directory.state, _read_directory_state(*key)
            if not directory.state or directory.state[:2] != before[:2]:
                self._report_directory(directory, {})
            elif directory.state != before:
                self._report_directory(directory, _list_inodes(key[0]))
        self._poll_count += 1
        is_due = self._poll_count % POLLS_PER_SIZE_CHECK == 0
        if is_due and not all(_reports_all_changes(path) for path, _ in self._directories):
            for number in [number for number, file in self._files.items() if _read_file_state(file.path) != file.state]:
                self._report_file(number)
        self._carrier.call_in(self._poll, POLL_INTERVAL_S)

    def _report_directory(self, directory: _Directory, inodes: dict[str, int]) -> None:
        before, directory.inodes = directory.inodes, inodes
        for actor, (name, on_change) in list(directory.followers.items()):
            if name not in inodes or inodes[name] != before.get(name):
                self._carrier.run_descriptor_handler(actor, on_change)


class Reaper:
    """Reaps the children that are no members, and may outlive their supervisors. It leaves their groups alone."""

    def __init__(self, carrier: Carrier) -> None:
        self._carrier = carrier

    def reap_later(self, watched: WatchedProcess, name: str = "") -> None:
        """Take over a process and its descriptor. If it has a name, its failure is logged."""
        self._carrier.watch(watched.pidfd, partial(self._on_ended, watched, name))

    def _on_ended(self, watched: WatchedProcess, name: str) -> None:
        self._carrier.unwatch(watched.pidfd)
        ending = self._carrier.env.processes.reap(watched, ends_group=False)
        if name and not ending.normal:
            self._carrier.log.warning("%s has ended: %s", name, ending.reason)


class PortPool:
    """Knows which process has got which port of `memberPorts`, because one that starts does not listen yet."""

    def __init__(self, carrier: Carrier) -> None:
        self._env = carrier.env
        self._holders: dict[int, ProcessId] = {}
        self._last = 0

    def choose(self, host_name: str, ports: range) -> int:
        """Return a free one of these ports, or any free port if the range is empty; or raise `OSError`.

        It goes round the range, so that the late clients of an ended member do not reach another service.
        """
        # This also checks that the host name is one of this machine.
        any_port = self._env.ports.free_port(host_name)
        if not ports:
            return any_port
        first = ports.index(self._last) + 1 if self._last in ports else 0
        for port in chain(ports[first:], ports[:first]):
            if not self._is_held(port) and not self._env.ports.is_taken(host_name, port):
                self._last = port
                return port
        raise OSError(errno.EADDRINUSE, f"all of memberPorts, {ports[0]}-{ports[-1]}, are in use; widen that range")

    def hold(self, port: int | None, process: ProcessId, ports: range) -> None:
        """Keep a port of the range from other members for as long as a process lives."""
        if port is not None and port in ports:
            self._holders[port] = process

    def _is_held(self, port: int) -> bool:
        watched = self._env.processes.watch(self._holders[port]) if port in self._holders else None
        if watched is not None:
            self._env.processes.forget(watched)
        return watched is not None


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


class ProcessScan:
    """All processes of members, as they were at the first question during the carrier's current message."""

    def __init__(self, carrier: Carrier) -> None:
        self._carrier = carrier
        self.next_at = 0.0
        """No scan that can wait should begin before."""

    def is_due(self) -> bool:
        """A scan that is there already costs nothing."""
        return bool(self._get_scans()) or self._carrier.env.clock() >= self.next_at

    def find(self, member_tag: str) -> Sequence[MemberProcess]:
        """Return the live processes of all incarnations of a member."""
        if not (scans := self._get_scans()):
            clock = self._carrier.env.clock
            began = clock()
            scans.append(group_by_member(self._carrier.env.processes.list_member_processes()))
            # Urgent scans must not put the others off for ever.
            if began >= self.next_at:
                self.next_at = began + min((clock() - began) / MAX_SCAN_SHARE, MAX_SCAN_INTERVAL_S)
        return scans[0].get(hash_member(member_tag), ())

    def _get_scans(self) -> list[Mapping[int, list[MemberProcess]]]:
        """Return the scan of the current message, if there is one, in a list."""
        scans: list[Mapping[int, list[MemberProcess]]] = self._carrier.cached(self, list)
        return scans


class AdoptionScan:
    """The main processes of a cluster's members, for the supervisors that start together.

    Only an agent's supervisor starts its members. So a new one can use any scan from after the end of the last one.
    """

    def __init__(self, carrier: Carrier) -> None:
        self._carrier = carrier
        self._tags: list[tuple[str, ProcessId]] | None = None
        """Sorted, and without their directory."""

    def find(self, agent: AgentContext) -> list[FoundProcess]:
        system, prefix, found = self._carrier.env.processes, f"{agent.state_path.name} ", []
        if self._tags is None:
            tagged = system.find_tagged(f"{agent.state_path.parent}/")
            self._tags = sorted(zip(tagged.values(), tagged, strict=True), key=itemgetter(0))
        tags = self._tags
        agent.hold(AdoptionScan, self._forget)
        self._carrier.call_in(self._forget, KEEP_SCAN_S)
        for at in range(bisect_left(tags, prefix, key=itemgetter(0)), len(tags)):
            tag, process = tags[at]
            if not tag.startswith(prefix):
                break
            # The agent's name may hold spaces. Any program can put nonsense into an environment.
            parts = re.fullmatch(r"(.+/[0-9]+) ([0-9]+) ([0-9]+)", tag.removeprefix(prefix))
            if parts and system.start_ticks(process.pid) == process.start_ticks:
                found.append(FoundProcess(parts[1], int(parts[2]), int(parts[3]), process))
        return found

    def _forget(self) -> None:
        self._tags = None
