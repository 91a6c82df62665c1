"""Looks after the log files of one agent's members: follows and rotates them, and quotes them when a member ends."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from functools import partial
from math import floor
from pathlib import Path

from quaestor_actors.actors.agent.host_watch import HostWatch
from quaestor_actors.actors.carrier import CarriedActor
from quaestor_actors.actors.event_ring import EventRing
from quaestor_actors.adapters.machine import disk_faults
from quaestor_actors.adapters.members.processes import Ending
from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.member_output import last_error, last_words, log_path
from quaestor_actors.adapters.output.output_file import Mishap, OutputFile
from quaestor_actors.adapters.output.rotation import LogRotationError
from quaestor_actors.core.event import Event, EventKind
from quaestor_actors.core.member.state import beside, own_name
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import OutputSpec
from quaestor_actors.util import paths

WAKE_KEY = "outputs"
LOOK_EVERY_S = 1.0
"""A file may exceed its limit by the output of this time."""
QUIET_LOOKS = 4
"""Where the kernel does not report the next write, a quiet file is looked at every fourth time."""
RETRY_S = 30.0
"""The pause after a failed rotation: each try may fill the disk for a moment."""

ENDS_WITHIN_S = 60.0
"""A program that ends because of an error does so within this time after it has written it."""

_FROM_OUTSIDE = (
    *(f"killed by {name}" for name in ("SIGKILL", "SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT")),
    *(f"exited with code {128 + number}" for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT)),
    "killed for memory",
)
"""The reasons of ends that a member did not cause itself; a shell reports the signal of its program as an exit code."""


class LastOutput:
    """What a process of a member has written until its end. The next process may write to the same file already."""

    def __init__(
        self, directory: Path, path: Path, since: int, file: OutputFile, *, is_taken_over: bool, is_shared: bool
    ) -> None:
        """Note how much the process has written.

        Args:
            directory: the cluster's log directory.
            path: the member's log.
            since: its size when this supervisor started the process, or took it over.
            file: looks after the log; this object closes it.
            is_taken_over: whether the process ran before this supervisor.
            is_shared: whether another process of the member writes to the same log.
        """
        self._is_shared = is_shared
        self._directory = directory
        self._file = file
        self._is_held = (held := file.held) is not None
        self._path, self._since = (path, since) if held is None else (held, 0)
        try:
            status = paths.stat(self._path)
            self._until, self._written_at = status.st_size, status.st_mtime
        except OSError:
            self._until, self._written_at = 0, 0.0
        self._is_taken_over = is_taken_over

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def line(self, mask: Callable[[str], str]) -> str:
        """Return the last line that the member wrote before its end; `mask` removes its secrets."""
        if self._is_silent and not self._is_taken_over:
            return ""
        # If it wrote nothing since it was taken over, the last line before is also from this process.
        since = 0 if self._is_silent else self._since
        return last_words(self._path, since=since, until=self._until, count=1, mask=mask)

    def error(self, ending: Ending, mask: Callable[[str], str], *, now: float) -> str:
        """Return the line that names the error with which the member has ended by itself."""
        is_old = self._written_at < now - ENDS_WITHIN_S
        if ending.reason.startswith(_FROM_OUTSIDE) or self._is_silent or is_old:
            return ""
        return last_error(self._path, since=self._since, until=self._until, is_shared=self._is_shared, mask=mask)

    def explained(self, ending: Ending) -> str:
        """Return why the member has ended, with the fault of its disk if it ended by itself and could not write."""
        if ending.reason.startswith(_FROM_OUTSIDE):
            return ending.reason
        fault = disk_faults.fault_of(self._directory)
        return f"{fault}; {ending.reason}" if fault else ending.reason

    @property
    def _is_silent(self) -> bool:
        return not self._is_held and self._until == self._since


class MemberOutputs:
    """The log files of one agent's members, by member id."""

    def __init__(self, owner: CarriedActor, directory: Path, *, ring: EventRing) -> None:
        """Begin without any members.

        Args:
            owner: the agent's supervisor, whose log and clock count. It gets `WAKE_KEY` when `look` is due.
            directory: the cluster's log directory.
            ring: the agent's events, which also record what happens to the files.
        """
        self._owner = owner
        self._directory = directory
        self._ring = ring
        self._host = owner.shared(HostWatch)
        self._host.follow_folder(owner, directory, self._look_at_all)
        self._files: dict[str, OutputFile] = {}
        self._at_work: dict[str, OutputFile] = {}
        """The files to look at. The kernel reports the next change of the others."""
        self._limits: OutputSpec | None = None
        self._starts: dict[str, int] = {}
        """The size of each file when this supervisor started the member, or took it over."""
        self._taken_over: set[str] = set()
        self._retry_at: dict[str, float] = {}
        self._looks = 0

    def begin(self, member_id: str) -> Path:
        """Return the log file for a member that is about to start."""
        path = self._path_of(member_id)
        self._starts[member_id] = rotation.size(path)
        self._taken_over.discard(member_id)
        return path

    def _path_of(self, member_id: str) -> Path:
        return log_path(self._directory, own_name(member_id))

    def status(self, member_id: str) -> os.stat_result | None:
        """Return the status of a member's log file; None if there is none."""
        try:
            return paths.stat(self._path_of(member_id))
        except OSError:
            return None

    def follow(self, member_id: str, process: ProcessId, found: os.stat_result | None = None) -> None:
        """Look after the output of a process from now on.

        Args:
            member_id: the member.
            process: its process.
            found: the status of the file when the process was started; None: the present one.
        """
        self.let_go(member_id)
        path = self._path_of(member_id)
        file = self._files[member_id] = OutputFile(path, process, found)
        if member_id == own_name(member_id):
            self._look_soon(member_id, file)
        if member_id not in self._starts:
            self._starts[member_id] = rotation.size(path)
            self._taken_over.add(member_id)

    def switch(self, name: str, new: ProcessId | None, former: ProcessId | None) -> None:
        """Let the process beside a member take the member's name. Both write to the same file.

        Args:
            name: the member.
            new: its process from now on; None: it has ended.
            former: its process until now, likewise.
        """
        own, second = self._starts.pop(name, 0), self._starts.pop(beside(name), 0)
        self._starts.update({name: second, beside(name): own})
        for member_id, process in ((name, new), (beside(name), former)):
            if process is None:
                self.let_go(member_id)
            elif member_id in self._files:
                self._files[member_id].follow(process)
            else:
                self.follow(member_id, process)

    def let_go(self, member_id: str) -> None:
        """Stop looking after a member's output."""
        if (file := self._files.pop(member_id, None)) is not None:
            file.close()
            self._at_work.pop(member_id, None)

    def take_last(self, member_id: str) -> LastOutput:
        """Stop looking after the output of a member that has ended, and return it; the caller closes it."""
        file = self._files.pop(member_id)
        self._at_work.pop(member_id, None)
        name = own_name(member_id)
        if name == member_id:
            self._look_at(member_id, file)
        return LastOutput(
            self._directory,
            self._path_of(member_id),
            self._starts[member_id],
            file,
            is_taken_over=member_id in self._taken_over,
            is_shared=name in self._files or beside(name) in self._files,
        )

    def look(self, limits: OutputSpec) -> None:
        """Repair files that were renamed or removed, and rotate files that are too large."""
        now = self._owner.outside.clock()
        self._looks += 1
        if limits != self._limits:
            self._limits, self._at_work = limits, dict(self._files)
        for number, (member_id, file) in enumerate(list(self._at_work.items()), self._looks):
            if file.is_quiet and number % QUIET_LOOKS:
                continue
            is_well = self._look_at(member_id, file)
            if is_well and self._retry_at.get(member_id, now) <= now:
                self._rotate(member_id, file, limits)
            if member_id not in self._retry_at and self._waits_for_change(member_id, file):
                del self._at_work[member_id]
        if self._at_work:
            self._wake_owner()

    def _waits_for_change(self, member_id: str, file: OutputFile) -> bool:
        """Have the kernel report the next change of a file at rest; return False if it must be looked at."""
        if (state := file.at_rest) is None:
            return False
        path = log_path(self._directory, member_id)
        return self._host.await_change(self._owner, path, state, partial(self._look_soon, member_id, file))

    def _look_soon(self, member_id: str, file: OutputFile) -> None:
        """Look at a file again from the next second on, if it is still that of the member."""
        if self._files.get(member_id) is file:
            self._at_work[member_id] = file
            self._wake_owner()

    def _look_at_all(self) -> None:
        self._at_work = dict(self._files)
        self._wake_owner()

    def _wake_owner(self) -> None:
        """Have the owner call `look` in the next second. All agents do it at the same moment, which is cheaper."""
        second = floor(self._owner.outside.clock() / LOOK_EVERY_S) + 1
        self._owner.wake_at(WAKE_KEY, second * LOOK_EVERY_S)

    def _look_at(self, member_id: str, file: OutputFile) -> bool:
        try:
            mishap = file.look()
        except LogRotationError as error:
            self._postpone(member_id, error)
            return False
        if mishap is not None:
            self._note_emptied(member_id)
            self._record(member_id, mishap)
        return True

    def _note_emptied(self, name: str) -> None:
        for member_id in {name, beside(name)} & self._starts.keys():
            self._starts[member_id] = 0

    def _rotate(self, member_id: str, file: OutputFile, limits: OutputSpec) -> None:
        try:
            if file.rotate(max_bytes=limits.max_bytes, files=limits.files):
                self._note_emptied(member_id)
        except LogRotationError as error:
            self._postpone(member_id, error)
        else:
            self._retry_at.pop(member_id, None)

    def _postpone(self, member_id: str, error: LogRotationError) -> None:
        if member_id not in self._retry_at:
            self._owner.log.warning("%s", error)
        self._retry_at[member_id] = self._owner.outside.clock() + RETRY_S

    def _record(self, member_id: str, mishap: Mishap) -> None:
        event = Event(
            at=self._ring.now,
            kind=EventKind.MEMBER,
            subject=member_id,
            before=None,
            after=mishap.what,
            reason=mishap.reason,
        )
        self._ring.write([event])
