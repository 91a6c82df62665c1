"""Tracks and rotates the log files of an agent's members, and reads their last lines after an exit."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Container
from functools import partial
from math import floor
from pathlib import Path
from stat import ST_SIZE

from quaestor_actors.actors.agent.context import AgentContext
from quaestor_actors.actors.agent.host_watch import SharedHostMonitor
from quaestor_actors.actors.agent.member_relays import MemberRelays
from quaestor_actors.adapters.machine import disk_errors
from quaestor_actors.adapters.members.processes import ProcessExit
from quaestor_actors.adapters.output import rotation
from quaestor_actors.adapters.output.member_output import build_log_path, read_last_error, read_log_excerpt
from quaestor_actors.adapters.output.output_file import MemberLogFile
from quaestor_actors.adapters.output.rotation import LogRotationError
from quaestor_actors.core.member.state import strip_successor_suffix, to_successor_id
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.core.spec import OutputSpec
from quaestor_actors.util import paths

POLL_INTERVAL_S = 1.0
"""The seconds between two polls of the log files.

Files are rotated only at a poll, so a file may grow beyond its size limit for this long.
"""
CHECK_IDLE_LOG_EVERY_N_POLLS = 4
"""The number of polls between two checks of an idle log file that the kernel cannot watch."""
ROTATION_RETRY_DELAY_S = 30.0
"""The seconds to wait before a failed log rotation is retried.

Each attempt may fill the disk for a moment.
"""

MAX_ERROR_LINE_AGE_S = 60.0
"""The maximum age in seconds of an error line in the log that can explain a member's exit.

A program that has written a fatal error is assumed to end within this time.
"""

_EXTERNAL_KILL_REASONS = (
    *(f"killed by {name}" for name in ("SIGKILL", "SIGTERM", "SIGINT", "SIGHUP", "SIGQUIT")),
    *(f"exited with code {128 + number}" for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT)),
    "killed for memory",
    "probably killed for memory",
)
"""The prefixes of the exit reasons which mean that a member was killed, and did not fail by itself.

They include exit codes above 128, with which a shell reports that its program was killed by a signal.
"""


class EndedProcessOutput:
    """The part of a member's log file that one process wrote before it ended.

    The next process may already write to the same file.
    """

    def __init__(
        self, directory: Path, path: Path, since: int, file: MemberLogFile, *, is_adopted: bool, is_shared: bool
    ) -> None:
        """Record how much the process has written.

        Args:
            directory: the cluster's log directory.
            path: the member's log.
            since: its size when this supervisor started the process, or adopted it.
            file: the manager of the log; this object closes it.
            is_adopted: whether the process ran before this supervisor.
            is_shared: whether another process of the member writes to the same log.
        """
        self._has_other_process_writing_log = is_shared
        self._log_directory = directory
        self._file = file
        self._is_output_buffered = (held := file.buffered_output_path) is not None
        self._path, self._start_offset = (path, since) if held is None else (held, 0)
        try:
            status = paths.stat(self._path)
            self._end_offset, self._written_at = status.st_size, status.st_mtime
        except OSError:
            self._end_offset, self._written_at = 0, 0.0
        self._is_adopted = is_adopted

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def read_last_line(self, mask: Callable[[str], str]) -> str:
        """Return the last line that the process wrote, with its secrets removed by `mask`."""
        if self._has_no_new_output and not self._is_adopted:
            return ""
        # If it wrote nothing since it was adopted, the last line before is also from this process.
        since = 0 if self._has_no_new_output else self._start_offset
        return read_log_excerpt(self._path, since=since, until=self._end_offset, count=1, mask=mask)

    def find_error_line(self, ending: ProcessExit, mask: Callable[[str], str], *, now: float) -> str:
        """Return the log line that names the error with which the process exited, or empty if there is none."""
        is_old = self._written_at < now - MAX_ERROR_LINE_AGE_S
        if ending.reason.startswith(_EXTERNAL_KILL_REASONS) or self._has_no_new_output or is_old:
            return ""
        return read_last_error(
            self._path,
            since=self._start_offset,
            until=self._end_offset,
            is_shared=self._has_other_process_writing_log,
            mask=mask,
        )

    def explain_exit(self, ending: ProcessExit) -> str:
        """Return why the process ended, including a write error of the log's disk that may have caused it.

        The disk's error is added only if the process ended by itself.
        """
        if ending.reason.startswith(_EXTERNAL_KILL_REASONS):
            return ending.reason
        disk_error = disk_errors.find_write_error(self._log_directory)
        return f"{disk_error}; {ending.reason}" if disk_error else ending.reason

    @property
    def _has_no_new_output(self) -> bool:
        return not self._is_output_buffered and self._end_offset == self._start_offset


class MemberLogFiles:
    """The log files of one agent's members, by member id."""

    def __init__(self, agent: AgentContext) -> None:
        self._agent = agent
        self._directory = agent.log_directory
        self._host_monitor = agent.get_shared_part(SharedHostMonitor)
        self._host_monitor.follow_directory(agent, self._directory, self._resume_polling_all)
        self._files: dict[str, MemberLogFile] = {}
        self._polled_files: dict[str, MemberLogFile] = {}
        """The log files that are polled, by member id.

        The kernel reports the next change of the others.
        """
        self._relays = MemberRelays(agent)
        self._maybe_unused_relays: set[str] = set()
        self._rotation_limits: OutputSpec | None = None
        self._log_sizes_at_process_start: dict[str, int] = {}
        """The size of each member's log file when this supervisor started or adopted the member."""
        self._statuses_before_start: dict[str, os.stat_result | None] = {}
        """The status of the log of each member that is being started."""
        self._adopted_members: set[str] = set()
        self._rotation_retry_times: dict[str, float] = {}
        self._poll_count = 0
        self._last_used_log = "", self._directory
        """A member's id and its log file. A start asks for the same path several times, and building it is slow."""

    def prepare_log(self, member_id: str) -> Path:
        """Return the path for the output of a member that is about to start."""
        status = self._statuses_before_start[member_id] = self._stat_log(member_id)
        self._log_sizes_at_process_start[member_id] = 0 if status is None else status.st_size
        self._adopted_members.discard(member_id)
        self._maybe_unused_relays.add(name := strip_successor_suffix(member_id))
        return self._relays.prepare(name, self.get_log_path(member_id), status)

    def get_output_path(self, name: str) -> Path:
        """Return the path for the output of a command that belongs to a running member."""
        return self._relays.get_path(name, self.get_log_path(name))

    def close_unused_relays(self) -> None:
        """Close the relays of the members whose process has ended, and that have not got another at once."""
        while self._maybe_unused_relays:
            name = self._maybe_unused_relays.pop()
            if name not in self._files and to_successor_id(name) not in self._files:
                self._relays.close(name)

    def get_log_path(self, member_id: str) -> Path:
        """Return the log file of a member."""
        if self._last_used_log[0] != member_id:
            self._last_used_log = member_id, build_log_path(self._directory, strip_successor_suffix(member_id))
        return self._last_used_log[1]

    def take_status_at_start(self, member_id: str) -> os.stat_result | None:
        """Return the status of a member's log without what its new process has written, or None if there is no log.

        A quick program writes before its start returns, and lines that count as older than that get no times.
        """
        if member_id not in self._statuses_before_start:
            return self._stat_log(member_id)
        before = self._statuses_before_start.pop(member_id)
        if before is None and (created := self._stat_log(member_id)) is not None:
            return os.stat_result((*created[:ST_SIZE], 0, *created[ST_SIZE + 1 :]))
        return before

    def _stat_log(self, member_id: str) -> os.stat_result | None:
        try:
            return paths.stat(self.get_log_path(member_id))
        except OSError:
            return None

    def track_output(self, member_id: str, process: ProcessId, found: os.stat_result | None = None) -> None:
        """Start tracking the log file of a member's process, to rotate and repair it.

        Args:
            member_id: the member.
            process: its process.
            found: the status of the file when the process was started; None: the current status.
        """
        self.untrack_output(member_id)
        name, path = strip_successor_suffix(member_id), self.get_log_path(member_id)
        if member_id not in self._log_sizes_at_process_start:
            self._relays.adopt(name, path, process)
        file = self._files[member_id] = MemberLogFile(path, self._relays.get_reader(name) or process, found)
        if member_id == name:
            self._resume_polling(member_id, file)
        if member_id not in self._log_sizes_at_process_start:
            self._log_sizes_at_process_start[member_id] = rotation.read_file_size(path)
            self._adopted_members.add(member_id)

    def switch_to_successor(self, name: str, new: ProcessId | None, previous: ProcessId | None) -> None:
        """Track the log of a member's successor under the member's name.

        Both processes write to the same file.

        Args:
            name: the member.
            new: its process from now on; None: it has ended.
            previous: its process until now; None: it has ended.
        """
        sizes, second = self._log_sizes_at_process_start, to_successor_id(name)
        sizes[name], sizes[second] = sizes.get(second, 0), sizes.get(name, 0)
        for member_id, process in ((name, new), (second, previous)):
            if process is None:
                self.untrack_output(member_id)
            elif member_id in self._files:
                self._files[member_id].set_writing_process(self._relays.get_reader(name) or process)
            else:
                self.track_output(member_id, process)

    def untrack_output(self, member_id: str) -> None:
        """Stop tracking a member's log file."""
        self._maybe_unused_relays.add(strip_successor_suffix(member_id))
        if (file := self._files.pop(member_id, None)) is not None:
            file.close()
            self._polled_files.pop(member_id, None)

    def forget_removed_members(self, members: Container[str]) -> None:
        """Forget the logs of all members but these, and stop watching them."""
        for member_id in list(self._log_sizes_at_process_start):
            if (name := strip_successor_suffix(member_id)) not in members and member_id not in self._files:
                del self._log_sizes_at_process_start[member_id]
                self._statuses_before_start.pop(member_id, None)
                self._rotation_retry_times.pop(member_id, None)
                self._adopted_members.discard(member_id)
                self._host_monitor.stop_watching_file(self._agent, build_log_path(self._directory, name))

    def take_last_output(self, member_id: str) -> EndedProcessOutput:
        """Stop tracking the log of a member that has ended, and return the output of its process.

        The caller closes the result.
        """
        file = self._files.pop(member_id)
        self._polled_files.pop(member_id, None)
        self._last_used_log = member_id, file.path
        self._maybe_unused_relays.add(name := strip_successor_suffix(member_id))
        self._relays.wait_until_written(name)
        if name == member_id:
            self._check_log_file(member_id, file)
        return EndedProcessOutput(
            self._directory,
            file.path,
            self._log_sizes_at_process_start[member_id],
            file,
            is_adopted=member_id in self._adopted_members,
            is_shared=name in self._files or to_successor_id(name) in self._files,
        )

    def poll_logs(self) -> None:
        """Repair killed relays and log files that were renamed or removed, and rotate logs that are too large."""
        for name, reader in self._relays.repair().items():
            for member_id in self._files.keys() & {name, to_successor_id(name)}:
                self.track_output(member_id, reader)
        now, limits = self._agent.env.clock(), self._agent.plan.spec.output
        self._poll_count += 1
        if limits != self._rotation_limits:
            self._rotation_limits, self._polled_files = limits, dict(self._files)
        for number, (member_id, file) in enumerate(list(self._polled_files.items()), self._poll_count):
            if file.has_no_recent_output and number % CHECK_IDLE_LOG_EVERY_N_POLLS:
                continue
            is_ok = self._check_log_file(member_id, file)
            if is_ok and self._rotation_retry_times.get(member_id, now) <= now:
                self._rotate_log(member_id, file, limits)
            if member_id not in self._rotation_retry_times and self._try_watch_idle_file(member_id, file):
                del self._polled_files[member_id]
        if self._polled_files:
            self._schedule_poll()

    def _try_watch_idle_file(self, member_id: str, file: MemberLogFile) -> bool:
        """Ask the kernel to report the next change of an idle log file, and return whether it will.

        Otherwise the file must still be polled.
        """
        if (state := file.inode_and_size_if_idle) is None:
            return False
        return self._host_monitor.notify_on_file_change(
            self._agent, file.path, state, partial(self._resume_polling, member_id, file)
        )

    def _resume_polling(self, member_id: str, file: MemberLogFile) -> None:
        """Resume polling a log file, if it is still the member's current one."""
        if self._files.get(member_id) is file:
            self._polled_files[member_id] = file
            self._schedule_poll()

    def _resume_polling_all(self) -> None:
        self._polled_files = dict(self._files)
        self._schedule_poll()

    def _schedule_poll(self) -> None:
        """Schedule the next call of `poll_logs` for the next full second.

        All agents poll at the same moment, which is cheaper.
        """
        second = floor(self._agent.env.clock() / POLL_INTERVAL_S) + 1
        self._agent.call_at(self.poll_logs, second * POLL_INTERVAL_S)

    def _check_log_file(self, member_id: str, file: MemberLogFile) -> bool:
        try:
            problem = file.check_file()
        except LogRotationError as error:
            self._postpone_rotation(member_id, error)
            return False
        if problem is not None:
            self._reset_start_offsets(member_id)
            self._agent.events.write_member_event(member_id, problem.label, problem.reason)
        return True

    def _reset_start_offsets(self, name: str) -> None:
        for member_id in {name, to_successor_id(name)} & self._log_sizes_at_process_start.keys():
            self._log_sizes_at_process_start[member_id] = 0

    def _rotate_log(self, member_id: str, file: MemberLogFile, limits: OutputSpec) -> None:
        try:
            if file.rotate(max_bytes=limits.max_bytes, files=limits.files):
                self._reset_start_offsets(member_id)
        except LogRotationError as error:
            self._postpone_rotation(member_id, error)
        else:
            self._rotation_retry_times.pop(member_id, None)

    def _postpone_rotation(self, member_id: str, error: LogRotationError) -> None:
        if member_id not in self._rotation_retry_times:
            self._agent.log.warning("%s", error)
        self._rotation_retry_times[member_id] = self._agent.env.clock() + ROTATION_RETRY_DELAY_S
