"""Keeps the logs of an agent's members: their relays, their rotation, and their last lines after an exit."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager
from functools import partial
from math import floor
from pathlib import Path
from stat import S_ISREG, ST_SIZE

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.host_watch import HostWatch, Reaper
from quaestor_actors.adapters.machine import disk_errors
from quaestor_actors.adapters.members import output_relay
from quaestor_actors.adapters.members.processes import WatchedProcess
from quaestor_actors.adapters.output.member_output import (
    build_log_path,
    read_last_error,
    read_line_shapes,
    read_log_excerpt,
)
from quaestor_actors.adapters.output.output_file import LogRelay, MemberLogFile
from quaestor_actors.adapters.output.rotation import LogRotationError, read_file_size
from quaestor_actors.core.member.state import to_member_id, to_successor_id
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import OutputSpec
from quaestor_actors.util import paths

POLL_INTERVAL_S = 1.0
"""Files are rotated only at a poll, so one may grow beyond its limit for this long."""
POLLS_PER_IDLE_CHECK = 4
"""For an idle log that the kernel cannot watch."""
ROTATION_RETRY_DELAY_S = 3.0
REPAIR_DELAY_S = 0.5
LAST_OUTPUT_TIMEOUT_S = 0.5
"""How long all supervisors together wait for the last lines of the members that have ended at one moment."""
MAX_ERROR_AGE_S = 60.0
"""A program that has written a fatal error is assumed to end within this time."""

_KILLS = (
    *(f"killed by {name}" for name in ("SIGKILL", "SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT")),
    *(f"exited with code {128 + number}" for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT)),
    "killed for memory",
    "probably killed for memory",
)
"""How the reason begins if a member did not fail by itself. A shell reports its program's kill by a code above 128."""


class Logs:
    def __init__(self, agent: AgentContext) -> None:
        self._agent, self._directory = agent, agent.log_directory
        self._host = agent.get_shared_part(HostWatch)
        self._host.follow_directory(agent, self._directory, self._poll_all_again)
        self._files: dict[str, MemberLogFile] = {}
        self._polled: dict[str, MemberLogFile] = {}
        """The kernel reports the next change of the others."""
        self._relays = _Relays(agent)
        self._maybe_unused_relays: set[str] = set()
        self._limits: OutputSpec | None = None
        self._offsets: dict[str, int] = {}
        """The size of each log when this supervisor started or adopted the process."""
        self._alone_since: dict[str, int] = {}
        """The size of each log when its member's last successor ended."""
        self._statuses_before_start: dict[str, os.stat_result | None] = {}
        self._adopted: set[str] = set()
        self._retry_times: dict[str, float] = {}
        self._poll_count = 0
        self._last_path = "", self._directory
        """With its member. A start asks for the same path several times, and building it is slow."""

    def prepare(self, member_id: str) -> Path:
        """Return the path for the output of a member that is about to start."""
        status = self._statuses_before_start[member_id] = self._stat(member_id)
        self._offsets[member_id] = 0 if status is None else status.st_size
        self._adopted.discard(member_id)
        self._maybe_unused_relays.add(name := to_member_id(member_id))
        return self._relays.prepare(name, self._get_path(member_id), status)

    def get_output_path(self, name: str) -> Path:
        """Return the path for the output of a command that belongs to a running member."""
        return self._relays.get_path(name, self._get_path(name))

    def close_unused_relays(self) -> None:
        """Close those of the members whose process has ended, and that have not got another at once."""
        while self._maybe_unused_relays:
            if not self._has_process(name := self._maybe_unused_relays.pop()):
                self._relays.close(name)

    def _has_process(self, name: str) -> bool:
        return name in self._files or to_successor_id(name) in self._files

    def _get_path(self, member_id: str) -> Path:
        if self._last_path[0] != member_id:
            self._last_path = member_id, build_log_path(self._directory, to_member_id(member_id))
        return self._last_path[1]

    def take_status_at_start(self, member_id: str) -> os.stat_result | None:
        """Return the status of a member's log without what its new process has written.

        A quick program writes before its start returns, and lines that count as older than that get no times.
        """
        if member_id not in self._statuses_before_start:
            return self._stat(member_id)
        before = self._statuses_before_start.pop(member_id)
        if before is None and (created := self._stat(member_id)) is not None:
            return os.stat_result((*created[:ST_SIZE], 0, *created[ST_SIZE + 1 :]))
        return before

    def _stat(self, member_id: str) -> os.stat_result | None:
        try:
            return paths.stat(self._get_path(member_id))
        except OSError:
            return None

    def track(self, member_id: str, process: ProcessId, status_at_start: os.stat_result | None = None) -> None:
        self.untrack(member_id)
        name, path = to_member_id(member_id), self._get_path(member_id)
        if is_adopted := member_id not in self._offsets:
            self._relays.adopt(name, path, process)
        file = self._files[member_id] = MemberLogFile(path, process, status_at_start, partial(self._relays.find, name))
        if member_id == name:
            self._poll_again(member_id, file)
        if is_adopted:
            self._offsets[member_id] = read_file_size(path)
            self._adopted.add(member_id)

    def promote(self, name: str, new: ProcessId | None, old: ProcessId | None) -> None:
        """Swap the ids of a member's two processes, which write to the same file. None means that one has ended."""
        offsets, second = self._offsets, to_successor_id(name)
        offsets[name], offsets[second] = offsets.get(second, 0), offsets.get(name, 0)
        for member_id, process in ((name, new), (second, old)):
            if process is None:
                self.untrack(member_id)
            elif member_id in self._files:
                self._files[member_id].process = process
            else:
                self.track(member_id, process)

    def untrack(self, member_id: str) -> None:
        self._maybe_unused_relays.add(to_member_id(member_id))
        self._files.pop(member_id, None)
        self._polled.pop(member_id, None)

    def keep_only(self, members: Container[str]) -> None:
        for member_id in list(self._offsets):
            if (name := to_member_id(member_id)) not in members and member_id not in self._files:
                del self._offsets[member_id]
                self._statuses_before_start.pop(member_id, None)
                self._retry_times.pop(member_id, None)
                self._alone_since.pop(name, None)
                self._adopted.discard(member_id)
                self._host.unwatch_file(self._agent, build_log_path(self._directory, name))

    def take_last_output(self, member_id: str) -> LastOutput:
        """Stop tracking the log of a process that has ended."""
        file = self._files.pop(member_id)
        self._polled.pop(member_id, None)
        self._last_path = member_id, file.path
        self._maybe_unused_relays.add(name := to_member_id(member_id))
        self._relays.wait_until_written(name)
        if name == member_id:
            self._check(member_id, file)
        is_adopted, is_shared = member_id in self._adopted, self._has_process(name)
        since, foreign = self._offsets[member_id], None
        if is_shared:
            # What came before this process is the other one's.
            alone_since = max(self._offsets.get(name, 0), self._alone_since.get(name, 0))
            foreign = read_line_shapes(file.path, since=alone_since, until=since)
        if name != member_id:
            self._alone_since[name] = read_file_size(file.path)
        return LastOutput(self._directory, file, since, is_adopted=is_adopted, foreign=foreign)

    def poll(self) -> None:
        """Repair killed relays and logs that were renamed or removed, and rotate those that are too large."""
        for name in self._relays.repair() & self._files.keys():
            self.track(name, self._files[name].process)
        now, limits = self._agent.env.clock(), self._agent.plan.spec.output
        self._poll_count += 1
        if limits != self._limits:
            self._limits, self._polled = limits, dict(self._files)
        for number, (member_id, file) in enumerate(list(self._polled.items()), self._poll_count):
            if file.is_quiet and number % POLLS_PER_IDLE_CHECK:
                continue
            if self._check(member_id, file) and self._retry_times.get(member_id, now) <= now:
                self._rotate(member_id, file, limits)
            idle = None if member_id in self._retry_times else file.idle_mark
            if idle and self._host.watch_file(self._agent, file.path, idle, partial(self._poll_again, member_id, file)):
                del self._polled[member_id]
        if self._polled:
            self._schedule()

    def _poll_again(self, member_id: str, file: MemberLogFile) -> None:
        if self._files.get(member_id) is file:
            self._polled[member_id] = file
            self._schedule()

    def _poll_all_again(self) -> None:
        self._polled = dict(self._files)
        self._schedule()

    def _schedule(self) -> None:
        # All agents poll at the same moment, which is cheaper.
        self._agent.call_at(self.poll, (floor(self._agent.env.clock() / POLL_INTERVAL_S) + 1) * POLL_INTERVAL_S)

    def _check(self, member_id: str, file: MemberLogFile) -> bool:
        try:
            problem = file.check_file()
        except LogRotationError as error:
            self._postpone_rotation(member_id, error)
            return False
        if problem is not None:
            self._reset_offsets(member_id)
            self._agent.events.record_member(member_id, problem.label, problem.reason)
        return True

    def _reset_offsets(self, name: str) -> None:
        for member_id in {name, to_successor_id(name)} & self._offsets.keys():
            self._offsets[member_id] = 0
        self._alone_since.pop(name, None)

    def _rotate(self, member_id: str, file: MemberLogFile, limits: OutputSpec) -> None:
        try:
            if file.rotate(max_bytes=limits.max_bytes, files=limits.files):
                self._reset_offsets(member_id)
        except LogRotationError as error:
            self._postpone_rotation(member_id, error)
        else:
            self._retry_times.pop(member_id, None)

    def _postpone_rotation(self, member_id: str, error: LogRotationError) -> None:
        if member_id not in self._retry_times:
            self._agent.log.warning("%s", error)
        self._retry_times[member_id] = self._agent.env.clock() + ROTATION_RETRY_DELAY_S


class LastOutput:
    """What one process has written from the offset `since` to its end. The next may already write to the same file."""

    def __init__(
        self, directory: Path, file: MemberLogFile, since: int, *, is_adopted: bool, foreign: frozenset[str] | None
    ) -> None:
        """`foreign` has the shapes of the lines of the member's other process, or is None if it has none."""
        self._directory, self._is_adopted = directory, is_adopted
        self._is_shared, self._foreign = foreign is not None, foreign or frozenset()
        buffer = file.buffer_path
        self._path, self._since = (file.path, since) if buffer is None else (buffer, 0)
        try:
            status = paths.stat(self._path)
            self._until, self._written_at = status.st_size, status.st_mtime
        except OSError:
            self._until, self._written_at = 0, 0.0
        self._is_empty = buffer is None and self._until == since

    def read_last_line(self, reason: str, mask: Callable[[str], str]) -> str:
        # A process that is killed has no reason to write last.
        if (self._is_empty and not self._is_adopted) or (self._is_shared and reason.startswith(_KILLS)):
            return ""
        # If it wrote nothing since it was adopted, the last line before is also from this process.
        since = 0 if self._is_empty else self._since
        return read_log_excerpt(self._path, since=since, until=self._until, count=1, foreign=self._foreign, mask=mask)

    def find_error(self, reason: str, mask: Callable[[str], str], *, now: float) -> str:
        if reason.startswith(_KILLS) or self._is_empty or self._written_at < now - MAX_ERROR_AGE_S:
            return ""
        return read_last_error(
            self._path,
            since=self._since,
            until=self._until,
            is_shared=self._is_shared,
            foreign=self._foreign,
            mask=mask,
        )

    def add_disk_error(self, reason: str) -> str:
        """A process that has ended by itself may have failed to write its log."""
        error = "" if reason.startswith(_KILLS) else disk_errors.find_write_error(self._directory)
        return f"{error}; {reason}" if error else reason


class _Relays:
    """By the member's name. A member and its successor share one."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._relays: dict[str, output_relay.OutputRelay] = {}
        self._without_reader: set[str] = set()

    def prepare(self, name: str, log: Path, status: os.stat_result | None) -> Path:
        """Return the path to which a member's next process writes. A named pipe needs no relay."""
        if name in self._relays and not self._relays[name].writes_to(status):
            self.close(name)
        if name not in self._relays and (status is None or S_ISREG(status.st_mode)):
            self._add(name, self._agent.env.create_adapter(output_relay.open_relay, log))
        return self.get_path(name, log)

    def adopt(self, name: str, log: Path, process: ProcessId) -> None:
        if name not in self._relays:
            create = self._agent.env.create_adapter
            readers = self._agent.cached("readers", partial(create, output_relay.find_readers))
            self._add(name, create(output_relay.adopt_relay, log, process, readers))

    def get_path(self, name: str, log: Path) -> Path:
        return self._relays[name].path if name in self._relays else log

    def find(self, name: str) -> LogRelay | None:
        reader = relay.reader if (relay := self._relays.get(name)) else None
        return None if reader is None else LogRelay(reader.process, partial(self._reopen, name, reader))

    @contextmanager
    def _reopen(self, name: str, old: WatchedProcess) -> Iterator[None]:
        with self._relays[name].replace_reader(old):
            yield
        self._let_go(old)
        self._watch_reader(name)

    def repair(self) -> set[str]:
        """Start the readers that have been killed, and return their members."""
        return set(filter(self._start_reader, list(self._without_reader)))

    def wait_until_written(self, name: str) -> None:
        if name in self._relays:
            began = self._agent.cached("last output", time.monotonic)
            self._relays[name].wait_until_written(began + LAST_OUTPUT_TIMEOUT_S)

    def close(self, name: str) -> None:
        """Let a member's relay end with the last process that writes to it."""
        if name in self._without_reader:
            # What waits in the pipe would be lost.
            self._start_reader(name)
        self._without_reader.discard(name)
        if (relay := self._relays.pop(name, None)) is not None:
            relay.close()
            if relay.reader is not None:
                self._let_go(relay.reader)

    def _let_go(self, reader: WatchedProcess) -> None:
        self._agent.unwatch(reader.pidfd)
        self._agent.get_shared_part(Reaper).reap_later(reader)

    def _add(self, name: str, relay: output_relay.OutputRelay | None) -> None:
        if relay is not None:
            self._relays[name] = relay
            self._watch_reader(name)

    def _start_reader(self, name: str) -> bool:
        self._without_reader.discard(name)
        try:
            self._relays[name].start_reader()
        except OSError as error:
            self._agent.log.warning("cannot start the output relay of %s: %s", name, error)
        self._watch_reader(name)
        return name not in self._without_reader

    def _watch_reader(self, name: str) -> None:
        if (reader := self._relays[name].reader) is not None:
            self._agent.watch(reader.pidfd, partial(self._on_reader_ended, name, reader))
            return
        # Meanwhile the pipe keeps the output.
        self._without_reader.add(name)
        self._agent.call_in(self._agent.poll_logs, REPAIR_DELAY_S)

    def _on_reader_ended(self, name: str, reader: WatchedProcess) -> None:
        self._agent.unwatch(reader.pidfd)
        self._relays[name].reader, ending = None, self._agent.env.processes.reap(reader)
        self._agent.log.warning("the output relay of %s has ended: %s", name, ending.reason)
        self._watch_reader(name)
