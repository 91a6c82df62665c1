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
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher import configuration_source, scale_file, start_configuration
from quaestor_actors.daemon.launcher.callbacks import LauncherProgressCallbacks
from quaestor_actors.daemon.launcher.configuration_source import ConfigurationSource
from quaestor_actors.daemon.launcher.file_polls import POLL_INTERVAL_S
from quaestor_actors.daemon.launcher.loop import LauncherLoop
from quaestor_actors.errors import ConfigError
from quaestor_actors.operations.queries.configuration import ConfigurationReadResult, read_cluster_config
from quaestor_actors.testing.processes import FakeProcesses
from quaestor_actors.transport import settings


class Reader:
    """Has read a configuration by the time that it exists."""

    def __init__(self, read: Callable[[Path], ConfigurationReadResult], directory: Path) -> None:
        try:
            self._outcome: ConfigurationReadResult | ConfigError = read(directory)
        except ConfigError as error:
            self._outcome = error

    def wait_for_result(self) -> ConfigurationReadResult:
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
        self._clock = clock
        self._run: Any = SimpleNamespace(tree=SimpleNamespace(send=send))
        self._report = LauncherProgressCallbacks(
            on_tree_changed=lambda _: None,
            print_line=say,
            on_start_spec_chosen=lambda _: None,
            on_reload=lambda _spec, _plan: None,
            on_shutdown_wait=lambda _: None,
        )
        self._readings: dict[frozenset[tuple[str, bytes]], ConfigurationReadResult] = {}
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
        # This launcher opens no endpoint, so its process may have no transport.
        self._patch.setattr(settings, "update_access", lambda **_: None)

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
            runs_only_a_balancer=False,
            writers=self._writers,
            print_warning=self._report.print_line,
        )
        start = launch.choose_start_configuration(Reader(self._read, self._files))  # type: ignore[arg-type]  # it has `result`
        source = ConfigurationSource(
            files=start.loaded_configuration.watched_files,
            begin_reading=self._begin_reading,
            watched_patterns=start.loaded_configuration.configuration.watched,
            read_at_ns=began_at_ns,
            writers=self._writers,
            refusal=start.refusal,
        )
        self._loop = loop = LauncherLoop(
            _spec_of(start.loaded_configuration), environ=self._environ, callbacks=self._report, source=source
        )
        loop._host_setup.directories.create()
        loop._tree_runner._current_run, self._deploys = self._run, loop._deploys
        self._deploys._port_operations = self._ports
        self._deploys.choose_start_spec(running_agents)
        self._deploys.edit_current_and_rollback_specs(
            scale_file.load_saved_manual_scaling(loop._host_setup.directories.runtime)
        )
        self._next_poll_at = self._clock() + POLL_INTERVAL_S
        self.is_running = True

    def start_root(self) -> StartRoot:
        """Return the first message to the next root."""
        self._loop._tree_runner._root_incarnation += 1
        self._deploys.reset_for_new_root()
        return self._loop._tree_runner.build_start_message(self._deploys)

    def handle(self, message: object) -> None:
        self._loop._handle_message(message)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is due."""
        return 0.0 if self._deploys.fds else self._next_poll_at

    def tick(self) -> None:
        if self._clock() >= self._next_poll_at:
            self._next_poll_at = self._clock() + POLL_INTERVAL_S
            self._deploys.config_watcher.poll_files()
        self._deploys.config_watcher.tick()
        self._deploys.tick()

    def _begin_reading(self, previous: Configuration | None) -> Any:
        reader = Reader(partial(self._read, previous=previous), self._files)
        return SimpleNamespace(
            fileno=lambda: self._readable,
            wait_for_result=lambda: _spec_of(reader.wait_for_result()),
            cancel=lambda: None,
        )

    def _read(
        self, directory: Path, *, previous: Configuration | None = None, is_tolerant: bool = False
    ) -> ConfigurationReadResult:
        """Read files of the same content only once: that would take a third of the test's time."""
        files = previous.files if previous else {str(path): path.read_bytes() for path in directory.iterdir()}
        if (key := frozenset(files.items())) not in self._readings:
            self._readings[key] = read_cluster_config(
                directory, environ=self._environ, previous=previous, is_tolerant=is_tolerant
            )
        return self._readings[key]


def _spec_of(reading: ConfigurationReadResult) -> ClusterSpec:
    return replace(reading.spec, origin=reading.configuration)
