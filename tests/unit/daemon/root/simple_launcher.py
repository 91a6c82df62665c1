"""The real launcher without its loop, its sockets and its signals. It reads its files in this process."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quaestor_actors.actors.messages.launcher import StartRoot
from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli import start_configuration
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher import configuration_source, scale_file
from quaestor_actors.daemon.launcher.configuration_source import ConfigurationSource
from quaestor_actors.daemon.launcher.loop import LauncherCallbacks, LauncherLoop
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.errors import ConfigError
from quaestor_actors.operations.queries.configuration import ConfigurationReading, read_cluster
from quaestor_actors.testing.processes import FakeProcesses


class Reader:
    """Has read a configuration by the time that it exists."""

    def __init__(self, read: Callable[[Path], ConfigurationReading], directory: Path) -> None:
        try:
            self._outcome: ConfigurationReading | ConfigError = read(directory)
        except ConfigError as error:
            self._outcome = error

    def wait_for_result(self) -> ConfigurationReading:
        if isinstance(self._outcome, ConfigError):
            raise self._outcome
        return self._outcome


class SimpleLauncher:
    """The launchers of one cluster, one after the other."""

    def __init__(
        self,
        directory: Path,
        *,
        clock: Callable[[], float],
        ports: FakeProcesses,
        send: Callable[[object], None],
        say: Callable[[str], None],
    ) -> None:
        self.is_running = False
        self._files = directory / "conf"
        self._ports = ports
        self._tree: Any = SimpleNamespace(send=send)
        self._report = LauncherCallbacks(
            on_change=lambda _: None, print_line=say, on_reload=lambda _spec, _plan: None, on_waiting=lambda _: None
        )
        self._readings: dict[frozenset[tuple[str, bytes]], ConfigurationReading] = {}
        self._writers = FileWriteDetector()
        self._readable = os.open(os.devnull, os.O_RDONLY)
        names = {"QUAESTOR_RUNTIME_DIR": "run", "QUAESTOR_LOG_DIR": "log", "QUAESTOR_SECRETS_DIR": "secrets"}
        self._environ = {variable: str(directory / name) for variable, name in names.items()}
        self._patch = pytest.MonkeyPatch()
        for variable, value in self._environ.items():
            self._patch.setenv(variable, value)
        self._patch.setattr(configuration_source, "time", SimpleNamespace(monotonic=clock, time_ns=time.time_ns))
        self._patch.setattr(runtime_directory, "find_launcher_pid", lambda _: os.getpid() if self.is_running else None)
        self._patch.setattr(start_configuration, "ConfigurationReader", Reader)

    def close(self) -> None:
        self._writers.close()
        os.close(self._readable)
        self._patch.undo()

    def start(self, running_agents: set[str]) -> None:
        """Start a launcher, as `quaestor cluster` does, or raise a ConfigError."""
        began_at_ns = time.time_ns()
        launch = start_configuration.LaunchCommand(
            read_configuration=self._read,
            directory=self._files,
            is_balancer=False,
            writers=self._writers,
            warn=self._report.print_line,
        )
        start = launch.choose_start_configuration(Reader(self._read, self._files))  # type: ignore[arg-type]  # it has `result`
        source = ConfigurationSource(
            files=start.reading.watched_files,
            begin_reading=self._begin_reading,
            watched_patterns=start.reading.configuration.watched,
            read_at_ns=began_at_ns,
            writers=self._writers,
            refusal=start.refusal,
        )
        self._guardian = guardian = LauncherLoop(
            _spec_of(start.reading), environ=self._environ, callbacks=self._report, source=source
        )
        for directory in (*guardian._directories, guardian._log_directory):
            runtime_directory.make_private_directory(directory)
        lock: Any = SimpleNamespace(is_lost=lambda: False)
        guardian._runtime_files = RuntimeFiles(guardian._directory, self._report.print_line, lock=lock)
        guardian._tree, self._deploys = self._tree, guardian._deploys
        self._deploys._ports = self._ports
        self._deploys.choose_start_spec(running_agents)
        self._deploys.edit_specs(scale_file.load_scaling(guardian._directory))
        self.is_running = True

    def start_root(self) -> StartRoot:
        """Return the first message to the next root."""
        self._guardian._incarnation += 1
        self._deploys.reset_for_new_root()
        return self._guardian._build_start_message()

    def handle(self, message: object) -> None:
        self._guardian._handle_message(message)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is due."""
        return 0.0 if self._deploys.fds else self._deploys.files.wake_at

    def tick(self) -> None:
        self._deploys.apply_finished_reads()
        self._deploys.check_files()

    def _begin_reading(self, former: Configuration | None) -> Any:
        reader = Reader(partial(self._read, former=former), self._files)
        return SimpleNamespace(
            fileno=lambda: self._readable,
            wait_for_result=lambda: _spec_of(reader.wait_for_result()),
            cancel=lambda: None,
        )

    def _read(
        self, directory: Path, *, former: Configuration | None = None, is_tolerant: bool = False
    ) -> ConfigurationReading:
        """Read files of the same content only once: that would take a third of the test's time."""
        files = former.files if former else {str(path): path.read_bytes() for path in directory.iterdir()}
        if (key := frozenset(files.items())) not in self._readings:
            self._readings[key] = read_cluster(
                directory, environ=self._environ, previous=former, is_tolerant=is_tolerant
            )
        return self._readings[key]


def _spec_of(reading: ConfigurationReading) -> ClusterSpec:
    return replace(reading.spec, origin=reading.configuration)
