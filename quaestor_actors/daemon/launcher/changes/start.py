"""Chooses whether a launcher starts with the configuration files or with the one that last ran.

If a running cluster would refuse the files, for example because of errors, they are also refused after a restart or a
reboot, and the configuration that was last in force is used.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from quaestor_actors.adapters.machine import systemd
from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
from quaestor_actors.adapters.records import history, kept_secrets, runtime_directory
from quaestor_actors.adapters.records.launchers import BALANCER_ONLY_CLUSTER_NAME_PATTERN
from quaestor_actors.core.changes import unfinished_files
from quaestor_actors.core.changes.plan import lacks_nothing_new
from quaestor_actors.core.configuration import CLUSTER_FILE, LOAD_BALANCER_FILE, Configuration, normalize_file_name
from quaestor_actors.daemon.launcher.listening_ports import check_new_balancer_ports
from quaestor_actors.errors import ConfigError, ConfigNotFoundError, ConflictError, OperationError
from quaestor_actors.operations.queries.configuration import ConfigurationReader, ConfigurationReadResult
from quaestor_actors.util import bounded, paths
from quaestor_actors.util.data_classes import dataclass
from quaestor_actors.util.directory_names import find_current_directory, locate_directory, read_symlinks

WRITER_TIMEOUT_S = 30.0
"""How long a start waits for a file that is being written, if it has no earlier configuration to take instead."""
_POLL_INTERVAL_S = 0.2


@dataclass(frozen=True, slots=True, kw_only=True)
class StartConfiguration:
    reading: ConfigurationReadResult
    refusal: str = ""
    """Why the files are not used, if they are not."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LaunchCommand:
    """What the command that launches a cluster knows about its configuration."""

    read_configuration: Callable[..., ConfigurationReadResult]
    """It has the signature of `read_cluster_config`."""
    directory: Path | None
    """None for the default locations."""
    runs_only_a_balancer: bool
    writers: FileWriteDetector
    print_warning: Callable[[str], None]

    def choose(self, reader: ConfigurationReader) -> StartConfiguration:
        """Continue with a reader that has begun a tolerant reading of the files.

        Raises:
            ConfigError: the files cannot be used, and no configuration of theirs is in force.
            OperationError: likewise, and a file is still being written.
        """
        give_up_at = time.monotonic() + WRITER_TIMEOUT_S
        files, may_wait = _await_reading(reader), True
        while True:
            open_file = self._find_open_file(files)
            in_force = self._read_in_force(files, is_unfinished=open_file is not None)
            if in_force is None and open_file is not None:
                self._await_writer(open_file, give_up_at)
            elif in_force is None:
                if isinstance(files, ConfigError):
                    raise self._mark_if_late(files)
                return StartConfiguration(reading=files)
            elif open_file is not None:
                return StartConfiguration(reading=in_force, refusal=unfinished_files.describe_open_file(open_file))
            elif isinstance(files, ConfigError):
                return StartConfiguration(reading=in_force, refusal=str(files))
            elif refusal := self._judge_files(files, in_force):
                return StartConfiguration(reading=in_force, refusal=refusal)
            elif may_wait and self._await_removed(files, in_force):
                may_wait = False
            else:
                return StartConfiguration(reading=files)
            files = self._read(is_tolerant=True)

    def _read(
        self, *, is_tolerant: bool, previous: Configuration | None = None
    ) -> ConfigurationReadResult | ConfigError:
        read = partial(self.read_configuration, is_tolerant=is_tolerant, previous=previous)
        return _await_reading(ConfigurationReader(read, self.directory))

    def _mark_if_late(self, error: ConfigError) -> ConfigError:
        """Return the error as one that may pass if no configuration was found, and the path cannot be a typo.

        `install-service` has checked the path in a unit, and a link without a target proves the path up to there.
        """
        if not isinstance(error, ConfigNotFoundError):
            return error
        has_targets = all(map(paths.is_directory, read_symlinks(self._find_directory()).values()))
        may_pass = systemd.is_started_by_systemd(os.getpid(), os.environ) or not has_targets
        return ConfigNotFoundError(tuple(replace(fault, may_pass=may_pass) for fault in error.faults))

    def _find_open_file(self, files: ConfigurationReadResult | ConfigError) -> str | None:
        read: Configuration | None = files.read if isinstance(files, ConfigError) else files.configuration
        if read is None:
            return None
        self.writers.watch_files((*read.contents_with_env_files, *read.watched))
        return self.writers.find_unfinished(read.contents_with_env_files)

    def _read_in_force(
        self, files: ConfigurationReadResult | ConfigError, *, is_unfinished: bool
    ) -> ConfigurationReadResult | None:
        """Load the configuration that last ran from this directory, as a fallback for unusable files.

        The result is None if there is no such configuration, or if the files are equivalent to it.

        Raises:
            ConfigError: the files have errors, and the configuration in force may be usable in a moment.
        """
        place = self._find_directory()
        is_complete = (
            isinstance(files, ConfigurationReadResult)
            and not is_unfinished
            and files.configuration.folder == str(place)
        )
        for name in (
            [files.spec.name] if isinstance(files, ConfigurationReadResult) and is_complete else self._list_clusters()
        ):
            known = _find_last_in_force(name)
            if known is None or not _is_same_directory(known.folder, place):
                continue
            if (
                isinstance(files, ConfigurationReadResult)
                and is_complete
                and known.is_equivalent_to(files.configuration)
            ):
                return None
            in_force = self._read(is_tolerant=True, previous=known)
            if isinstance(in_force, ConfigurationReadResult) and in_force.spec.name == name:
                return in_force
            if isinstance(in_force, ConfigError) and isinstance(files, ConfigError) and str(in_force) != str(files):
                if in_force.may_pass:
                    self.print_warning(str(files))
                    raise in_force
                self.print_warning(f"the configuration in force of {name} cannot be used either:\n{in_force}")
        return None

    def _find_directory(self) -> Path:
        """Return the configuration directory that the user means, even if it or its files are missing."""
        if self.directory is None:
            return find_current_directory()
        is_file = normalize_file_name(self.directory.name).endswith(".yml") and not paths.is_directory(self.directory)
        return locate_directory(self.directory.parent if is_file else self.directory)

    def _list_clusters(self) -> list[str]:
        """Return the clusters that this command may have launched before, the one with the latest log first."""
        logs = runtime_directory.find_default_log_directory(os.environ, "any").parent
        try:
            names = bounded.read_with_timeout(logs, _list_by_last_write, logs)
        except OSError:
            # Then there is no history, and the command reports the errors of the files.
            return []
        return [
            name
            for name in names
            if bool(BALANCER_ONLY_CLUSTER_NAME_PATTERN.fullmatch(name)) == self.runs_only_a_balancer
        ]

    def _judge_files(self, files: ConfigurationReadResult, in_force: ConfigurationReadResult) -> str:
        """Return why files without errors must still not replace the configuration in force, or an empty string.

        The reasons are those for which a running cluster refuses a reload, such as an emptied file or a taken port.
        """
        if self.directory is None and not _is_same_directory(files.configuration.folder, find_current_directory()):
            # These are the files of the sample.
            return (
                f"{LOAD_BALANCER_FILE if self.runs_only_a_balancer else CLUSTER_FILE}: "
                f"not found in {find_current_directory()}"
            )
        if (emptied := unfinished_files.find_emptied_file(in_force.configuration, files.configuration)) is not None:
            return unfinished_files.describe_emptied_file(emptied)
        # A tolerant reading has a remark for each thing that this machine lacks.
        strict = self._read(is_tolerant=False) if files.warnings else files
        if isinstance(strict, ConfigError) and not (strict.spec and lacks_nothing_new(in_force.spec, strict.spec)):
            return str(strict)
        try:
            check_new_balancer_ports(in_force.spec, files.spec)
        except (ConflictError, OperationError) as error:
            return str(error)
        return ""

    def _await_writer(self, file: str, give_up_at: float) -> None:
        self.print_warning(f"{file} is being written; waiting for its writer to close it")
        while time.monotonic() < give_up_at:
            time.sleep(_POLL_INTERVAL_S)
            if not self.writers.is_open_for_writing(file):
                return
        raise OperationError(
            f"{file} is still being written after {WRITER_TIMEOUT_S:g} s; start again when it is closed"
        )

    def _await_removed(self, files: ConfigurationReadResult, in_force: ConfigurationReadResult) -> bool:
        """Wait for configuration files that were just removed to reappear, and return whether it had to wait."""
        has_balancer = files.spec.balancer is not None
        removed = unfinished_files.find_removed_files(
            in_force.configuration, files.configuration, has_balancer=has_balancer
        )
        wait_s = unfinished_files.FILE_REMOVAL_GRACE_S - min(map(_missing_for_s, removed), default=float("inf"))
        if wait_s <= 0:
            return False
        self.print_warning(f"{removed[0]} was removed; waiting {wait_s:.0f} s in case it is written again")
        until = time.monotonic() + wait_s
        while time.monotonic() < until and not all(map(paths.exists_or_is_unresponsive, removed)):
            time.sleep(_POLL_INTERVAL_S)
        return True


def _await_reading(reader: ConfigurationReader) -> ConfigurationReadResult | ConfigError:
    try:
        return reader.wait_for_result()
    except ConfigError as error:
        return error


def _find_last_in_force(cluster: str) -> Configuration | None:
    """Return the configuration that a cluster last ran, with its secrets, or None if it is running."""
    runtime = runtime_directory.find_runtime_base_directory(os.environ) / cluster
    logs = runtime_directory.find_default_log_directory(os.environ, cluster)
    entry = (
        history.ConfigurationHistoryStore(logs / history.HISTORY_DIRECTORY_NAME, runtime=runtime).read().entry_in_force
    )
    if entry is None or runtime_directory.find_launcher_pid(runtime) is not None:
        return None
    return kept_secrets.fill_in_saved_secrets(
        entry.configuration, runtime, kept_secrets.find_persistent_directory(os.environ, logs)
    )


def _list_by_last_write(logs: Path) -> list[str]:
    written: dict[str, float] = {}
    for file in logs.glob("*/*"):
        # A running cluster rotates its logs.
        with suppress(FileNotFoundError):
            written[file.parent.name] = max(written.get(file.parent.name, 0.0), file.lstat().st_mtime)
    return sorted(written, key=written.__getitem__, reverse=True)


def _is_same_directory(known: str, place: Path) -> bool:
    try:
        return known == str(place) or paths.resolve_symlinks(known) == paths.resolve_symlinks(place)
    except OSError:
        return False


def _missing_for_s(file: str) -> float:
    """Return a lower bound: the time since the last change of the file's directory."""
    for directory in Path(file).parents:
        with suppress(OSError):
            return max(0.0, time.time() - paths.stat(directory).st_ctime)
    return 0.0
