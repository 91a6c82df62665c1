"""Defines the source of a running cluster's configuration, and watches its files."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import field
from pathlib import Path
from typing import NoReturn, Protocol

from quaestor_actors.adapters.machine.file_watch import FileChangeDetector
from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
from quaestor_actors.adapters.machine.path_watch import escape_paths
from quaestor_actors.adapters.machine.user_name import find_owner_name
from quaestor_actors.core.changes import unfinished_files
from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.configuration import Configuration, build_spelling_patterns
from quaestor_actors.core.spec import AgentSpec, ClusterSpec
from quaestor_actors.errors import OperationError
from quaestor_actors.util.data_classes import dataclass

NO_FILES_REASON = "this cluster was started from Python, and has no configuration files"


class PendingRead(Protocol):
    """A configuration that another process is reading. It ends with one call of `wait_for_result` or `cancel`."""

    warnings: tuple[str, ...] | None
    """After `wait_for_result`: all that a command would warn of, or None if that is not known."""

    def fileno(self) -> int:
        """Return a descriptor that is readable when `wait_for_result` would return at once."""

    def wait_for_result(self) -> ClusterSpec:
        """Raise a ConfigError or an OperationError if the files cannot be used."""

    def cancel(self) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationSource:
    """The configuration files of a cluster, and the function that reads them."""

    files: tuple[Path, ...]
    """The configuration files to watch for changes, including their creation."""
    begin_reading: Callable[[Configuration | None], PendingRead]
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

    @property
    def main_file(self) -> str | None:
        """The absolute path of the first file, with its symbolic links unresolved, or None if there are no files."""
        return str(self.files[0].absolute()) if self.files else None

    def detect_changes(self) -> FileChangeDetector:
        """Return a detector for changes of the files from now on, under all names that the loader accepts for them."""
        spellings = [
            f"{directory}/{pattern}"
            for file, directory in zip(self.files, escape_paths(file.parent for file in self.files), strict=True)
            for pattern in build_spelling_patterns(file.name)
        ]
        return FileChangeDetector(self.files, other_names=spellings)


def _refuse_to_read(_configuration: Configuration | None) -> NoReturn:
    raise OperationError(NO_FILES_REASON)


NO_SOURCE = ConfigurationSource(files=(), begin_reading=_refuse_to_read)
"""The source of a cluster whose specification is fixed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Postponed:
    """A request that must be repeated later, because the files are still being edited.

    It is repeated when the writer closes `open_file`. If a file is missing instead, it is repeated at the time `until`,
    or earlier if the files change.
    """

    request: ChangeRequest
    open_file: str | None = None
    until: float = 0.0


class FileWatcher:
    """Requests a change when the configuration files have been saved."""

    def __init__(self, source: ConfigurationSource, request_change: Callable[[ChangeRequest], None]) -> None:
        self._source, self._request_change = source, request_change
        self._detector = source.detect_changes()
        self._patterns: tuple[str, ...] = ()
        self._read_at_ns = source.read_at_ns
        self.watch_patterns(source.watched_patterns)
        self._postponed: _Postponed | None = None
        self._missing_since: dict[str, float] = {}
        if source.refusal:
            # Its cause may pass without a further change of the files, as that of an open file does.
            self._detector.mark_changed()

    @property
    def watched_patterns(self) -> tuple[str, ...]:
        return self._detector.watched_patterns

    def watch_patterns(self, patterns: tuple[str, ...]) -> None:
        """Also watch the files that match these patterns, which come from the configuration just read."""
        self._patterns = patterns
        self._detector.watch_patterns(patterns, read_at_ns=self._read_at_ns)

    def reset(self) -> None:
        """Report only the changes from now on, and drop a postponed request."""
        self._postponed = None
        self._detector.reset()
        self._read_at_ns = time.time_ns()

    def poll_files(self) -> bool:
        """Request a change, or repeat a postponed request. Return whether the files are being edited."""
        self._source.writers.read_events()
        has_changed, postponed = self._detector.has_changed(), self._postponed
        if postponed is not None:
            is_open = postponed.open_file is not None and self._source.writers.is_open_for_writing(postponed.open_file)
            if self._detector.is_stable and not is_open and (has_changed or time.monotonic() >= postponed.until):
                self._postponed = None
                self._request_change(postponed.request)
        elif has_changed:
            owner = find_owner_name(self._source.main_file or "")
            self._request_change(ChangeRequest(origin=ChangeOrigin.WATCHER, by=owner))
        return self.needs_polling

    @property
    def needs_polling(self) -> bool:
        """Whether the files are being edited."""
        return not self._detector.is_stable or self._postponed is not None

    def postpone_if_edited(
        self, request: ChangeRequest, read: Configuration, spec: ClusterSpec | None, running: ClusterSpec
    ) -> str:
        """Return why the files that were read are still being edited, or an empty text if they are not.

        A request for which nobody waits is repeated when that is over. `spec` is None if the files have errors.
        """
        if request.configuration is not None:
            return ""
        writers, patterns = self._source.writers, (*self._patterns, *read.watched)
        writers.watch_files((*map(str, self._source.files), *read.contents_with_env_files, *patterns))
        open_file = writers.find_unfinished(read.contents_with_env_files)
        if not request.is_unattended:
            return "" if open_file is None else unfinished_files.describe_open_file(open_file)
        # The remedy may be a change of a file that only the refused configuration names.
        self._detector.watch_patterns(patterns, read_at_ns=self._read_at_ns)
        emptied: str | None = None
        removed: tuple[str, ...] = ()
        # An operator wants the files as they are, even if one has become empty or was just removed.
        if request.origin is ChangeOrigin.WATCHER and spec is not None and running.origin is not None:
            emptied = unfinished_files.find_emptied_file(running.origin, read)
            removed = unfinished_files.find_removed_files(running.origin, read, has_balancer=spec.balancer is not None)
        now = time.monotonic()
        self._missing_since = {file: self._missing_since.get(file, now) for file in removed}
        if open_file is not None:
            self._postponed = _Postponed(request=request, open_file=open_file)
            return unfinished_files.describe_open_file(open_file)
        if emptied is not None:
            return unfinished_files.describe_emptied_file(emptied)
        last = max(self._missing_since, key=self._missing_since.__getitem__, default=None)
        if last is not None and now < (until := self._missing_since[last] + unfinished_files.FILE_REMOVAL_GRACE_S):
            self._postponed = _Postponed(request=request, until=until)
            return unfinished_files.describe_removed_file(last)
        return ""
