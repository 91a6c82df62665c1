"""Watches a running cluster's configuration files, and reads them again when they change."""

from __future__ import annotations

import select
import time
from collections.abc import Callable
from dataclasses import field, replace
from pathlib import Path
from typing import Protocol

from quaestor_actors.adapters.machine.file_watch import FileChangeDetector
from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.core.changes import unfinished_files
from quaestor_actors.core.changes.plan import are_added_prerequisites_available
from quaestor_actors.core.configuration import Configuration, build_spelling_patterns
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.daemon.launcher.event_source import EventSource
from quaestor_actors.daemon.launcher.listening_ports import check_new_admin_port, check_new_balancer_ports
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.util.data_classes import dataclass

CONFIG_READ_TIMEOUT_S = 30.0
"""The seconds after which a read of the configuration is given up.

A read takes under a second, but hangs on a pipe or an unresponsive file system.
"""


class ClusterSpecFuture(Protocol):
    """A future for a cluster specification that another process is reading from the configuration."""

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when the result is ready.

        `wait_for_result` then returns at once.
        """

    def wait_for_result(self) -> ClusterSpec:
        """Wait for the cluster specification and return it, which is possible only once.

        Raise ConfigError or OperationError if the files cannot be used.
        """

    def cancel(self) -> None:
        """Cancel the read of the configuration.

        `wait_for_result` must not be called afterwards.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationSource:
    """The configuration files of a cluster, and the function that reads them."""

    files: tuple[Path, ...]
    """The configuration files to watch for changes, including their creation."""
    begin_reading: Callable[[Configuration | None], ClusterSpecFuture]
    """The function that starts reading a configuration in the background, and returns a future.

    Its argument is a configuration from the history, or None to read the files on disk. It raises OperationError if the
    read cannot begin.
    """
    watched_patterns: tuple[str, ...] = ()
    """The glob patterns of additional files whose changes cause a reload, as in `Configuration`.

    These are the initial patterns. Each newly read configuration may replace them.
    """
    read_at_ns: int = 0
    """The time at which the first read of the configuration began, in nanoseconds since the epoch."""
    writers: FileWriteDetector = field(default_factory=FileWriteDetector)
    """The detector of configuration files that another process still has open for writing.

    All reads use the same detector, because it may have learned of a writer only from earlier file events.
    """
    refusal: str = ""
    """The reason why the launcher starts without the configuration files, or empty if it uses them."""
    name_this_host: Callable[[str], None] = lambda _: None
    """The function that tells later reads which host this is, in case several have addresses of this machine."""
    set_current_agents: Callable[[tuple[AgentSpec, ...]], None] = lambda _: None
    """The function that tells later reads which agents the launcher has, so that they return only the others."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PendingRead:
    cluster_spec_future: ClusterSpecFuture
    why: str
    give_up_at: float
    is_requested_by_operator: bool
    reads_files_instead_of_history: bool
    """Whether the configuration files are being read, instead of a configuration from the history."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _PostponedRead:
    """A configuration read that must be repeated later, because the files are still being edited.

    It is repeated when the writer closes `open_file`. If a file is missing instead, it is repeated at the time `until`,
    or earlier if the files change.
    """

    read_to_repeat: _PendingRead
    open_file: str | None = None
    until: float = 0.0


class ConfigurationWatcher(EventSource):
    """Polls a cluster's configuration files for changes, and reads them in the background.

    The launcher does not block on a read: each has a file descriptor to wait on, and a timeout. Without a
    `ConfigurationSource`, there is nothing to watch, and the configuration never changes.
    """

    def __init__(self, source: ConfigurationSource | None, print_line: Callable[[str], None]) -> None:
        """Start watching the configuration files, with their current state as the baseline.

        Args:
            source: the files; None: there are none.
            print_line: gets a line for the user about the outcome of each reading.
        """
        self._source = source
        self._print_line = print_line
        files = source.files if source else ()
        self._file_change_detector = FileChangeDetector(files, other_names=_list_spelling_patterns(files))
        self._patterns_in_force: tuple[str, ...] = ()
        """The patterns of the additional files that the last usable configuration wants watched."""
        self._last_read_started_at_ns = source.read_at_ns if source else 0
        self.watch_patterns(source.watched_patterns if source else ())
        self._have_files_changed = False
        self._pending_read: _PendingRead | None = None
        self._postponed_read: _PostponedRead | None = None
        self._missing_since_by_file: dict[str, float] = {}
        """The time at which each configuration file was first found missing, in monotonic seconds."""
        self.refusal = source.refusal if source else ""
        """The reason why the cluster does not use its current configuration files, or empty if it does."""
        if self.refusal:
            # Its cause may pass without a further change of the files, as that of an open file does.
            self._file_change_detector.mark_files_changed()

    @property
    def wake_at(self) -> float | None:
        """The monotonic time at which the pending read times out, or None. Call `is_read_finished` then."""
        return self._pending_read.give_up_at if self._pending_read else None

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        """The configuration files, and the files that they name."""
        return self._file_change_detector.watched_patterns

    @property
    def needs_polling(self) -> bool:
        """Whether the files are being edited."""
        return not self._file_change_detector.is_stable or self._postponed_read is not None

    @property
    def fds_to_watch(self) -> tuple[int, ...]:
        """The descriptors that become readable when the pending read of the configuration has finished."""
        return (self._pending_read.cluster_spec_future.fileno(),) if self._pending_read else ()

    @property
    def main_config_file(self) -> str | None:
        """The absolute path of the first configuration file, or None if there are no files.

        Symbolic links in it are not resolved.
        """
        return None if self._source is None else str(self._source.files[0].absolute())

    def set_current_agents(self, agents: tuple[AgentSpec, ...]) -> None:
        """Have later reads share their unchanged agents with these."""
        if self._source is not None:
            self._source.set_current_agents(agents)

    def watch_patterns(self, patterns: tuple[str, ...]) -> None:
        """Also watch the files that match these patterns, which come from the configuration just read."""
        self._patterns_in_force = patterns
        self._file_change_detector.watch_patterns(patterns, read_at_ns=self._last_read_started_at_ns)

    def have_files_changed(self) -> bool:
        """Return whether a poll has found a change of the configuration files, once for each change."""
        has_changed, self._have_files_changed = self._have_files_changed, False
        return has_changed

    def tick(self) -> None:
        """Read the events about the writers of files, before the kernel's queue is full."""
        if self._source is not None:
            self._source.writers.read_events()

    def poll_files(self) -> None:
        """Poll the configuration files, and restart a postponed read when its time has come."""
        if self._source is None:
            return
        now = time.monotonic()
        has_changed, postponed = self._file_change_detector.has_changed(), self._postponed_read
        if postponed is None:
            self._have_files_changed |= has_changed
            return
        is_open = postponed.open_file is not None and self._source.writers.is_open_for_writing(postponed.open_file)
        if self._file_change_detector.is_stable and not is_open and (has_changed or now >= postponed.until):
            self.begin_read(
                postponed.read_to_repeat.why, is_requested=postponed.read_to_repeat.is_requested_by_operator
            )

    def read_spec_from_history(self, configuration: Configuration) -> ClusterSpec | None:
        """Read a configuration from the history, blocking, and return its specification.

        If it cannot be used, tell the user and return None.
        """
        watch = ConfigurationWatcher(self._source, lambda _: None)
        if watch.begin_read("", configuration):
            select.select(watch.fds_to_watch, [], [], CONFIG_READ_TIMEOUT_S)
        if (spec := watch.finish_read(None)) is None:
            self._print_line(f"a configuration of the history cannot be used any more:\n{watch.refusal}")
        return spec

    def begin_read(self, why: str, previous: Configuration | None = None, *, is_requested: bool = True) -> bool:
        """Start reading the configuration in the background, and return whether the read has started.

        An earlier read is cancelled, because it is out of date.

        Args:
            why: the reason, for the user.
            previous: a configuration of the history, to read instead.
            is_requested: an operator wants the files as they are, even if one has become empty or was just removed.
        """
        if self._source is None:
            return False
        self.mark_files_as_read()
        try:
            pending = self._source.begin_reading(previous)
        except OperationError as error:
            self._report_refusal(why, error)
            return False
        give_up_at = time.monotonic() + CONFIG_READ_TIMEOUT_S
        self._pending_read = _PendingRead(
            cluster_spec_future=pending,
            why=why,
            give_up_at=give_up_at,
            is_requested_by_operator=is_requested,
            reads_files_instead_of_history=previous is None,
        )
        return True

    def mark_files_as_read(self) -> None:
        """Treat the configuration files as read, so that only later changes are reported.

        This also cancels a read in progress. Without this call, the same edit would be detected again, and the second
        reload would undo any manual scaling since the first.
        """
        self.cancel()
        self._file_change_detector.reset_baseline()
        self._have_files_changed = False
        self._last_read_started_at_ns = time.time_ns()

    def is_read_finished(self) -> bool:
        """Return whether the pending read has ended or timed out, so that `finish_read` must be called."""
        if self._pending_read is None:
            return False
        return bool(_select_readable(self.fds_to_watch)) or time.monotonic() >= self._pending_read.give_up_at

    def finish_read(self, running: ClusterSpec | None) -> ClusterSpec | None:
        """Finish the pending read, and return the new specification, or None if the cluster cannot use it.

        In that case the user is told why.

        Args:
            running: the current specification; None: the cluster does not run yet.
        """
        if self._pending_read is None:
            return None
        why = self._pending_read.why
        if not _select_readable(self.fds_to_watch):
            self.cancel()
            self.refusal = f"could not be read within {CONFIG_READ_TIMEOUT_S:g} s"
            self._print_line(f"{why}, and {self.refusal}; everything continues as before")
            return None
        reading, self._pending_read = self._pending_read, None
        spec, why = self._collect_read_result(reading, running)
        if spec is None:
            return None
        if running is not None and spec.name != running.name:
            self.refusal = (
                f"clusterConfig.name cannot change from {running.name!r} to {spec.name!r} while the cluster runs"
            )
            self._print_line(f"{why}; {self.refusal}: everything continues as before")
            return None
        if running is not None:
            try:
                check_new_balancer_ports(running, spec)
                check_new_admin_port(running, spec)
            except (ConflictError, OperationError) as error:
                self._report_refusal(why, error)
                return None
        self.refusal = ""
        if why:
            self._print_line(why)
        return spec

    def _collect_read_result(
        self, reading: _PendingRead, running: ClusterSpec | None
    ) -> tuple[ClusterSpec | None, str]:
        """Return the cluster specification from a finished read, and a log line about it for the user.

        The specification is None if the files have errors or are still being edited.
        """
        try:
            spec = reading.cluster_spec_future.wait_for_result()
        except ConfigError as error:
            if self._postpone_if_being_edited(reading, error.read, error.spec, running):
                return None, ""
            if error.spec is None or not (running is None or are_added_prerequisites_available(running, error.spec)):
                self._report_refusal(reading.why, error)
                return None, ""
            why = f"{reading.why}; this machine still lacks something:\n{error}"
            return replace(error.spec, origin=error.configuration), why
        except OperationError as error:
            self._report_refusal(reading.why, error)
            return None, ""
        return None if self._postpone_if_being_edited(reading, spec.origin, spec, running) else spec, reading.why

    def _postpone_if_being_edited(
        self, reading: _PendingRead, read: Configuration | None, spec: ClusterSpec | None, running: ClusterSpec | None
    ) -> bool:
        """Postpone the read if the configuration files are still being edited, and return whether they are.

        The user is told about it.

        Args:
            reading: the read that has ended.
            read: the configuration that was read.
            spec: the resulting specification; None: the files have errors.
            running: the current specification.
        """
        if self._source is None or read is None or not reading.reads_files_instead_of_history:
            return False
        # The remedy may be a change of a file that only the refused configuration names.
        self._file_change_detector.watch_patterns(
            (*self._patterns_in_force, *read.watched), read_at_ns=self._last_read_started_at_ns
        )
        self._source.writers.watch_files(
            (*map(str, self._source.files), *read.contents_with_env_files, *read.watched, *self._patterns_in_force)
        )
        emptied: str | None = None
        removed: tuple[str, ...] = ()
        if (
            not reading.is_requested_by_operator
            and spec is not None
            and running is not None
            and running.origin is not None
        ):
            emptied = unfinished_files.find_emptied_file(running.origin, read)
            removed = unfinished_files.find_removed_files(running.origin, read, has_balancer=spec.balancer is not None)
        now = time.monotonic()
        self._missing_since_by_file = {file: self._missing_since_by_file.get(file, now) for file in removed}
        last = max(self._missing_since_by_file, key=self._missing_since_by_file.__getitem__, default=None)
        if (file := self._source.writers.find_file_being_written(read.contents_with_env_files)) is not None:
            self.refusal = unfinished_files.describe_open_file(file)
            self._postponed_read = _PostponedRead(read_to_repeat=reading, open_file=file)
        elif emptied is not None:
            self.refusal = unfinished_files.describe_emptied_file(emptied)
        elif last is not None and now < (
            until := self._missing_since_by_file[last] + unfinished_files.FILE_REMOVAL_GRACE_S
        ):
            self.refusal = unfinished_files.describe_removed_file(last)
            self._postponed_read = _PostponedRead(read_to_repeat=reading, until=until)
        else:
            return False
        self._print_line(f"{reading.why}; everything continues as before: {self.refusal}")
        return True

    def cancel(self) -> None:
        """Cancel the pending or postponed read of the configuration."""
        self._postponed_read = None
        if self._pending_read is not None:
            reading, self._pending_read = self._pending_read, None
            reading.cluster_spec_future.cancel()

    def _report_refusal(self, why: str, error: Exception) -> None:
        self.refusal = str(error)
        self._print_line(f"{why}, and cannot be used; everything continues as before:\n{error}")


def _list_spelling_patterns(files: tuple[Path, ...]) -> list[str]:
    """Return the glob patterns of all names under which the loader accepts these files."""
    return [
        f"{directory}/{pattern}"
        for file, directory in zip(files, escape_paths(file.parent for file in files), strict=True)
        for pattern in build_spelling_patterns(file.name)
    ]


def _select_readable(fds: tuple[int, ...]) -> list[int]:
    ready, _, _ = select.select(fds, [], [], 0)
    return ready
