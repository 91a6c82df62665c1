"""The configuration files of a running cluster: the launcher watches them, and reads them again when they change."""

from __future__ import annotations

import select
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Protocol

from quaestor_actors.adapters.machine.file_watch import FileWatch
from quaestor_actors.adapters.machine.file_writers import FileWriters
from quaestor_actors.core.changes import unfinished_files
from quaestor_actors.core.changes.plan import lacks_nothing_new
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.listening_ports import check_new_ports
from quaestor_actors.errors import ConfigError, ConflictError, OperationError

LOOK_AT_FILES_S = 1.0
READ_DEADLINE_S = 30.0
"""Reading takes a fraction of a second, or for ever if a file is a pipe, or on a file system that does not answer."""


class PendingSpec(Protocol):
    """A specification that another process is reading."""

    def fileno(self) -> int:
        """Return a descriptor that is readable as soon as `result` returns at once."""

    def result(self) -> ClusterSpec:
        """Return the specification, once; raise ConfigError or OperationError if the files cannot be used."""

    def cancel(self) -> None:
        """Stop reading. `result` must not be called then."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """Configuration files, and the function that reads them."""

    files: tuple[Path, ...]
    """A change of any of them counts, also its creation."""
    begin_reading: Callable[[Configuration | None], PendingSpec]
    """Gets a configuration of the history, or None for the files. Returns at once; raises OperationError if it cannot
    begin."""
    watched: tuple[str, ...] = ()
    """The patterns of further files, as in `Configuration`. Each reading may bring others."""
    read_at_ns: int = 0
    """When the first reading began, since the epoch."""
    writers: FileWriters = field(default_factory=FileWriters)
    """Shared by all readings, because it may know of a writer only from earlier events."""
    refusal: str = ""
    """Why the launcher starts without the files; empty: it starts with them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Reading:
    pending: PendingSpec
    why: str
    give_up_at: float
    is_asked: bool
    is_of_files: bool
    """It is not that of a configuration in the history."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Postponed:
    """A reading that is repeated when a file is closed, or at a time unless the files change before."""

    reading: _Reading
    open_file: str | None = None
    until: float = 0.0


class SourceWatch:
    """Checks the files of a source from time to time. The specification of a cluster without a source never changes.

    It never waits for a reading: each has a descriptor, and a deadline.
    """

    def __init__(self, source: Source | None, say: Callable[[str], None]) -> None:
        """Take the files as they are now.

        Args:
            source: the files; None: there are none.
            say: gets a line for the user about the outcome of each reading.
        """
        self._source = source
        self._say = say
        self._files = FileWatch(source.files if source else ())
        self._in_force: tuple[str, ...] = ()
        """The patterns of the last configuration that could be used."""
        self._read_at_ns = source.read_at_ns if source else 0
        self.follow(source.watched if source else ())
        self._look_at = time.monotonic() + LOOK_AT_FILES_S if source else None
        self._reading: _Reading | None = None
        self._postponed: _Postponed | None = None
        self._removed_at: dict[str, float] = {}
        """When each file was first missed, in monotonic seconds."""
        self.refusal = source.refusal if source else ""
        """Why the cluster does not use its files as they are; empty: it does."""
        if self.refusal:
            # Its cause may pass without a further change of the files, as that of an open file does.
            self._files.count_as_changed()

    @property
    def wake_at(self) -> float | None:
        """When to call `has_changed` and `is_read` next, in monotonic seconds; None: never."""
        times = (self._look_at, self._reading.give_up_at if self._reading else None)
        return min((at for at in times if at is not None), default=None)

    @property
    def fds(self) -> tuple[int, ...]:
        """Descriptors that are readable as soon as `is_read` returns True."""
        return (self._reading.pending.fileno(),) if self._reading else ()

    @property
    def leading_file(self) -> str | None:
        """The first of the files as an absolute path, with its links; None: there are no files."""
        return None if self._source is None else str(self._source.files[0].absolute())

    def follow(self, patterns: tuple[str, ...]) -> None:
        """Watch the further files of a configuration that has just been read."""
        self._in_force = patterns
        self._files.follow(patterns, read_at_ns=self._read_at_ns)

    def has_changed(self) -> bool:
        """Check the files if it is time to; return whether they have changed. A postponed reading begins by itself."""
        now = time.monotonic()
        if self._source is None or self._look_at is None or now < self._look_at:
            return False
        self._look_at = now + LOOK_AT_FILES_S
        self._source.writers.read_events()
        has_changed, postponed = self._files.has_changed(), self._postponed
        if postponed is None:
            return has_changed
        is_open = postponed.open_file is not None and self._source.writers.is_open(postponed.open_file)
        if self._files.is_at_rest and not is_open and (has_changed or now >= postponed.until):
            self.begin(postponed.reading.why, is_asked=postponed.reading.is_asked)
        return False

    def read_former(self, configuration: Configuration) -> ClusterSpec | None:
        """Read a configuration of the history, and wait for it; return None if it cannot be used, and tell the user."""
        watch = SourceWatch(self._source, lambda _: None)
        if watch.begin("", configuration):
            select.select(watch.fds, [], [], READ_DEADLINE_S)
        if (spec := watch.finish(None)) is None:
            self._say(f"a configuration of the history cannot be used any more:\n{watch.refusal}")
        return spec

    def begin(self, why: str, former: Configuration | None = None, *, is_asked: bool = True) -> bool:
        """Begin to read the files, and give up an earlier reading, which is out of date; return whether it has begun.

        Args:
            why: the reason, for the user.
            former: a configuration of the history, to read instead.
            is_asked: an operator wants the files as they are, even if one has become empty or was just removed.
        """
        if self._source is None:
            return False
        self.take_as_read()
        try:
            pending = self._source.begin_reading(former)
        except OperationError as error:
            self._refuse(why, error)
            return False
        give_up_at = time.monotonic() + READ_DEADLINE_S
        self._reading = _Reading(
            pending=pending, why=why, give_up_at=give_up_at, is_asked=is_asked, is_of_files=former is None
        )
        return True

    def take_as_read(self) -> None:
        """Give up the present reading, and report only changes from now on.

        Otherwise the watch reports the same change later, and a second reading undoes what was scaled by hand since.
        """
        self.cancel()
        self._files.forget_changes()
        self._read_at_ns = time.time_ns()

    def is_read(self) -> bool:
        """Return whether a reading has ended, or taken too long: then call `finish`."""
        if self._reading is None:
            return False
        return bool(_readable(self.fds)) or time.monotonic() >= self._reading.give_up_at

    def finish(self, running: ClusterSpec | None) -> ClusterSpec | None:
        """Return the new specification. Return None, and tell the user why, if the running cluster cannot use it.

        Args:
            running: the present specification; None: the cluster does not run yet.
        """
        if self._reading is None:
            return None
        why = self._reading.why
        if not _readable(self.fds):
            self.cancel()
            self.refusal = f"could not be read within {READ_DEADLINE_S:g} s"
            self._say(f"{why}, and {self.refusal}; everything continues as before")
            return None
        reading, self._reading = self._reading, None
        spec, why = self._take_result(reading, running)
        if spec is None:
            return None
        if running is not None and spec.name != running.name:
            self.refusal = (
                f"clusterConfig.name cannot change from {running.name!r} to {spec.name!r} while the cluster runs"
            )
            self._say(f"{why}; {self.refusal}: everything continues as before")
            return None
        if running is not None:
            try:
                check_new_ports(running, spec)
            except (ConflictError, OperationError) as error:
                self._refuse(why, error)
                return None
        self.refusal = ""
        if why:
            self._say(why)
        return spec

    def _take_result(self, reading: _Reading, running: ClusterSpec | None) -> tuple[ClusterSpec | None, str]:
        """Return the specification of finished files without errors, or None; and the line that announces it."""
        try:
            spec = reading.pending.result()
        except ConfigError as error:
            if self._is_unfinished(reading, error.read, error.spec, running):
                return None, ""
            if error.spec is None or not (running is None or lacks_nothing_new(running, error.spec)):
                self._refuse(reading.why, error)
                return None, ""
            why = f"{reading.why}; this machine still lacks something:\n{error}"
            return replace(error.spec, origin=error.configuration), why
        except OperationError as error:
            self._refuse(reading.why, error)
            return None, ""
        return None if self._is_unfinished(reading, spec.origin, spec, running) else spec, reading.why

    def _is_unfinished(
        self, reading: _Reading, read: Configuration | None, spec: ClusterSpec | None, running: ClusterSpec | None
    ) -> bool:
        """Return whether the files are in a passing state; then tell the user, and read them again when it is over.

        Args:
            reading: has ended.
            read: what it has read.
            spec: what it has made of that; None: the files have errors.
            running: the current specification.
        """
        if self._source is None or read is None or not reading.is_of_files:
            return False
        # The remedy may be a change of a file that only the refused configuration names.
        self._files.follow((*self._in_force, *read.watched), read_at_ns=self._read_at_ns)
        self._source.writers.follow((*map(str, self._source.files), *read.contents, *read.watched, *self._in_force))
        emptied: str | None = None
        removed: tuple[str, ...] = ()
        if not reading.is_asked and spec is not None and running is not None and running.origin is not None:
            emptied = unfinished_files.find_emptied(running.origin, read)
            removed = unfinished_files.find_removed(running.origin, read, has_balancer=spec.balancer is not None)
        now = time.monotonic()
        self._removed_at = {file: self._removed_at.get(file, now) for file in removed}
        last = max(self._removed_at, key=self._removed_at.__getitem__, default=None)
        if (file := self._source.writers.find_unfinished(read.contents)) is not None:
            self.refusal = unfinished_files.describe_open(file)
            self._postponed = _Postponed(reading=reading, open_file=file)
        elif emptied is not None:
            self.refusal = unfinished_files.describe_emptied(emptied)
        elif last is not None and now < (until := self._removed_at[last] + unfinished_files.REMOVAL_WAIT_S):
            self.refusal = unfinished_files.describe_removed(last)
            self._postponed = _Postponed(reading=reading, until=until)
        else:
            return False
        self._say(f"{reading.why}; everything continues as before: {self.refusal}")
        return True

    def cancel(self) -> None:
        """Give up the current reading, or a postponed one."""
        self._postponed = None
        if self._reading is not None:
            reading, self._reading = self._reading, None
            reading.pending.cancel()

    def _refuse(self, why: str, error: Exception) -> None:
        self.refusal = str(error)
        self._say(f"{why}, and cannot be used; everything continues as before:\n{error}")


def _readable(fds: tuple[int, ...]) -> list[int]:
    ready, _, _ = select.select(fds, [], [], 0)
    return ready
