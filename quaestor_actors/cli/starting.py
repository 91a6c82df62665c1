"""Chooses the configuration with which a launcher starts: that of the files, or else the one in force.

Files that a running cluster would refuse do not replace its configuration at a restart or a reboot either.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from quaestor_actors.adapters.machine.file_writers import FileWriters
from quaestor_actors.adapters.records import history, kept_secrets, runtime_directory
from quaestor_actors.adapters.records.launchers import BALANCER_ALONE
from quaestor_actors.core.changes import unfinished_files
from quaestor_actors.core.changes.plan import lacks_nothing_new
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE, Configuration, usual_name
from quaestor_actors.daemon.launcher.listening_ports import check_new_ports
from quaestor_actors.errors import ConfigError, ConflictError, OperationError
from quaestor_actors.operations.queries.configuration import Reader, Reading
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.directory_names import current_folder, stable_name

WRITER_WAIT_S = 30.0
"""How long a launcher without a configuration in force waits for a file that is being written."""
_POLL_S = 0.2


@dataclass(frozen=True, slots=True, kw_only=True)
class Start:
    """The configuration with which a launcher starts."""

    reading: Reading
    refusal: str = ""
    """Why it is not that of the files; empty: it is."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Launch:
    """The command that launches a cluster."""

    read: Callable[..., Reading]
    """As `read_cluster`."""
    directory: Path | None
    """As the user has named it; None: the usual places."""
    is_balancer: bool
    """It runs only a balancer."""
    writers: FileWriters
    warn: Callable[[str], None]

    def choose_start(self, reader: Reader) -> Start:
        """Return the configuration to start with.

        Args:
            reader: has begun a tolerant reading of the files.

        Raises:
            ConfigError: the files cannot be used, and no configuration of theirs is in force.
            OperationError: likewise, and a file is still being written.
        """
        give_up_at = time.monotonic() + WRITER_WAIT_S
        files, may_wait = _await_reading(reader), True
        while True:
            open_file = self._find_unfinished(files)
            in_force = self._read_in_force(files, is_unfinished=open_file is not None)
            if in_force is None and open_file is not None:
                self._wait_for_writer(open_file, give_up_at)
            elif in_force is None:
                if isinstance(files, ConfigError):
                    raise files
                return Start(reading=files)
            elif open_file is not None:
                return Start(reading=in_force, refusal=unfinished_files.describe_open(open_file))
            elif isinstance(files, ConfigError):
                return Start(reading=in_force, refusal=str(files))
            elif refusal := self._find_refusal(files, in_force):
                return Start(reading=in_force, refusal=refusal)
            elif may_wait and self._wait_for_removed(files, in_force):
                may_wait = False
            else:
                return Start(reading=files)
            files = self._read(is_tolerant=True)

    def _read(self, *, is_tolerant: bool, former: Configuration | None = None) -> Reading | ConfigError:
        return _await_reading(Reader(partial(self.read, is_tolerant=is_tolerant, former=former), self.directory))

    def _find_unfinished(self, files: Reading | ConfigError) -> str | None:
        read: Configuration | None = files.read if isinstance(files, ConfigError) else files.configuration
        if read is None:
            return None
        self.writers.follow((*read.contents, *read.watched))
        return self.writers.find_unfinished(read.contents)

    def _read_in_force(self, files: Reading | ConfigError, *, is_unfinished: bool) -> Reading | None:
        """Return the configuration in force that came from this directory; None: there is none, or the files have it.

        Raises:
            ConfigError: the files have errors, and the configuration in force may be usable in a moment.
        """
        place = self._find_place()
        is_complete = isinstance(files, Reading) and not is_unfinished and files.configuration.folder == str(place)
        for name in [files.spec.name] if isinstance(files, Reading) and is_complete else self._list_clusters():
            known = _find_in_force(name)
            if known is None or not _is_same_directory(known.folder, place):
                continue
            if isinstance(files, Reading) and is_complete and known.is_like(files.configuration):
                return None
            in_force = self._read(is_tolerant=True, former=known)
            if isinstance(in_force, Reading) and in_force.spec.name == name:
                return in_force
            if isinstance(in_force, ConfigError) and isinstance(files, ConfigError) and str(in_force) != str(files):
                if in_force.may_pass:
                    self.warn(str(files))
                    raise in_force
                self.warn(f"the configuration in force of {name} cannot be used either:\n{in_force}")
        return None

    def _find_place(self) -> Path:
        """Return the directory that the user means, even if it or its files are missing."""
        if self.directory is None:
            return current_folder()
        is_file = usual_name(self.directory.name).endswith(".yml") and not paths.is_folder(self.directory)
        return stable_name(self.directory.parent if is_file else self.directory)

    def _list_clusters(self) -> list[str]:
        """Return the clusters that this command may have launched, the one with the latest logs first."""
        logs = runtime_directory.log_directory(os.environ, "any").parent
        try:
            names = bounded.read(logs, _list_by_last_write, logs)
        except OSError:
            # Then there is no history, and the command reports the errors of the files.
            return []
        return [name for name in names if bool(BALANCER_ALONE.fullmatch(name)) == self.is_balancer]

    def _find_refusal(self, files: Reading, in_force: Reading) -> str:
        """Return why the running cluster would have refused files without errors; empty: it would not."""
        if self.directory is None and not _is_same_directory(files.configuration.folder, current_folder()):
            # These are the files of the sample.
            return f"{LOAD_BALANCER_FILE if self.is_balancer else CLUSTER_FILE}: not found in {current_folder()}"
        if (emptied := unfinished_files.find_emptied(in_force.configuration, files.configuration)) is not None:
            return unfinished_files.describe_emptied(emptied)
        # A tolerant reading has a remark for each thing that this machine lacks.
        strict = self._read(is_tolerant=False) if files.remarks else files
        if isinstance(strict, ConfigError) and not (strict.spec and lacks_nothing_new(in_force.spec, strict.spec)):
            return str(strict)
        try:
            check_new_ports(in_force.spec, files.spec)
        except (ConflictError, OperationError) as error:
            return str(error)
        return ""

    def _wait_for_writer(self, file: str, give_up_at: float) -> None:
        self.warn(f"{file} is being written; waiting for its writer to close it")
        while time.monotonic() < give_up_at:
            time.sleep(_POLL_S)
            if not self.writers.is_open(file):
                return
        raise OperationError(f"{file} is still being written after {WRITER_WAIT_S:g} s; start again when it is closed")

    def _wait_for_removed(self, files: Reading, in_force: Reading) -> bool:
        """Wait for files that may have been removed only a moment ago; return whether there are any."""
        has_balancer = files.spec.balancer is not None
        removed = unfinished_files.find_removed(in_force.configuration, files.configuration, has_balancer=has_balancer)
        wait_s = unfinished_files.REMOVAL_WAIT_S - min(map(_find_least_absence_s, removed), default=float("inf"))
        if wait_s <= 0:
            return False
        self.warn(f"{removed[0]} was removed; waiting {wait_s:.0f} s in case it is written again")
        until = time.monotonic() + wait_s
        while time.monotonic() < until and not all(map(paths.seems_to_exist, removed)):
            time.sleep(_POLL_S)
        return True


def _await_reading(reader: Reader) -> Reading | ConfigError:
    try:
        return reader.result()
    except ConfigError as error:
        return error


def _find_in_force(cluster: str) -> Configuration | None:
    """Return the configuration in force of a cluster without a launcher, with its secrets; None: there is none."""
    runtime = runtime_directory.base_directory(os.environ) / cluster
    logs = runtime_directory.log_directory(os.environ, cluster)
    entry = history.History(logs / history.NAME, runtime=runtime).read().in_force
    if entry is None or runtime_directory.launcher_of(runtime) is not None:
        return None
    return kept_secrets.restored(entry.configuration, runtime, kept_secrets.find_lasting_directory(os.environ, logs))


def _list_by_last_write(logs: Path) -> list[str]:
    written: dict[str, float] = {}
    for file in logs.glob("*/*"):
        # A running cluster rotates its logs.
        with suppress(FileNotFoundError):
            written[file.parent.name] = max(written.get(file.parent.name, 0.0), file.lstat().st_mtime)
    return sorted(written, key=written.__getitem__, reverse=True)


def _is_same_directory(known: str, place: Path) -> bool:
    try:
        return known == str(place) or paths.real(known) == paths.real(place)
    except OSError:
        return False


def _find_least_absence_s(file: str) -> float:
    """Return for how long a file has been missing at least: since the last change of its directory."""
    for directory in Path(file).parents:
        with suppress(OSError):
            return max(0.0, time.time() - paths.stat(directory).st_ctime)
    return 0.0
