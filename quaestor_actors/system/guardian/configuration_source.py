"""The configuration files of a running cluster: the launcher watches them, and reads them again when they change."""

from __future__ import annotations

import select
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Protocol

from quaestor_actors.adapters.machine.file_watch import FileWatch
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.operator.plan import lacks_nothing_new
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.system.guardian.listening_ports import check_new_ports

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


@dataclass(frozen=True, slots=True, kw_only=True)
class _Reading:
    pending: PendingSpec
    why: str
    give_up_at: float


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
        self.refusal = ""
        """Why the cluster does not use its files as they are; empty: it does."""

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
        """Check the files if it is time to; return whether they have changed."""
        now = time.monotonic()
        if self._look_at is None or now < self._look_at:
            return False
        self._look_at = now + LOOK_AT_FILES_S
        return self._files.has_changed()

    def read_former(self, configuration: Configuration) -> ClusterSpec | None:
        """Read a configuration of the history, and wait for it; return None if it cannot be used, and tell the user."""
        self.begin("", configuration)
        if self._reading is None:
            return None
        select.select(self.fds, [], [], READ_DEADLINE_S)
        return self.finish(None)

    def begin(self, why: str, former: Configuration | None = None) -> bool:
        """Begin to read the files, and give up an earlier reading, which is out of date; return whether it has begun.

        Args:
            why: the reason, for the user.
            former: a configuration of the history, to read instead.
        """
        if self._source is None:
            return False
        self.take_as_read()
        try:
            pending = self._source.begin_reading(former)
        except OperationError as error:
            self._refuse(why, error)
            return False
        self._reading = _Reading(pending=pending, why=why, give_up_at=time.monotonic() + READ_DEADLINE_S)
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
        try:
            spec = reading.pending.result()
        except ConfigError as error:
            # The remedy may be a change of a file that only the refused configuration names.
            named = () if error.read is None else error.read.watched
            self._files.follow((*self._in_force, *named), read_at_ns=self._read_at_ns)
            if error.spec is None or not (running is None or lacks_nothing_new(running, error.spec)):
                self._refuse(why, error)
                return None
            spec = replace(error.spec, origin=error.configuration)
            why = f"{why}; this machine still lacks something:\n{error}"
        except OperationError as error:
            self._refuse(why, error)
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

    def cancel(self) -> None:
        """Give up the present reading."""
        if self._reading is not None:
            reading, self._reading = self._reading, None
            reading.pending.cancel()

    def _refuse(self, why: str, error: Exception) -> None:
        self.refusal = str(error)
        self._say(f"{why}, and cannot be used; everything continues as before:\n{error}")


def _readable(fds: tuple[int, ...]) -> list[int]:
    ready, _, _ = select.select(fds, [], [], 0)
    return ready
