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
from quaestor_actors.adapters.machine.file_writers import FileWriters
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli import starting
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher import configuration_source, scale_notes
from quaestor_actors.daemon.launcher.configuration_source import Source
from quaestor_actors.daemon.launcher.loop import Guardian, GuardianReport
from quaestor_actors.daemon.launcher.runtime_files import RuntimeFiles
from quaestor_actors.errors import ConfigError
from quaestor_actors.operations.queries.configuration import Reading, read_cluster
from quaestor_actors.testing.processes import FakeProcesses


class Reader:
    """Has read a configuration by the time that it exists."""

    def __init__(self, read: Callable[[Path], Reading], directory: Path) -> None:
        try:
            self._outcome: Reading | ConfigError = read(directory)
        except ConfigError as error:
            self._outcome = error

    def result(self) -> Reading:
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
        self._report = GuardianReport(
            changed=lambda _: None, said=say, reloaded=lambda _spec, _plan: None, waiting=lambda _: None
        )
        self._readings: dict[frozenset[tuple[str, bytes]], Reading] = {}
        self._writers = FileWriters()
        self._readable = os.open(os.devnull, os.O_RDONLY)
        names = {"QUAESTOR_RUNTIME_DIR": "run", "QUAESTOR_LOG_DIR": "log", "QUAESTOR_SECRETS_DIR": "secrets"}
        self._environ = {variable: str(directory / name) for variable, name in names.items()}
        self._patch = pytest.MonkeyPatch()
        for variable, value in self._environ.items():
            self._patch.setenv(variable, value)
        self._patch.setattr(configuration_source, "time", SimpleNamespace(monotonic=clock, time_ns=time.time_ns))
        self._patch.setattr(runtime_directory, "launcher_of", lambda _: os.getpid() if self.is_running else None)
        self._patch.setattr(starting, "Reader", Reader)

    def close(self) -> None:
        self._writers.close()
        os.close(self._readable)
        self._patch.undo()

    def start(self, running_agents: set[str]) -> None:
        """Start a launcher, as `quaestor cluster` does, or raise a ConfigError."""
        began_at_ns = time.time_ns()
        launch = starting.Launch(
            read=self._read, directory=self._files, is_balancer=False, writers=self._writers, warn=self._report.said
        )
        start = launch.choose_start(Reader(self._read, self._files))  # type: ignore[arg-type]  # it has `result`
        source = Source(
            files=start.reading.files,
            begin_reading=self._begin_reading,
            watched=start.reading.configuration.watched,
            read_at_ns=began_at_ns,
            writers=self._writers,
            refusal=start.refusal,
        )
        self._guardian = guardian = Guardian(
            _spec_of(start.reading), environ=self._environ, report=self._report, source=source
        )
        for directory in (*guardian._folders, guardian._logs):
            runtime_directory.make_private(directory)
        lock: Any = SimpleNamespace(is_lost=lambda: False)
        guardian._files = RuntimeFiles(guardian._directory, self._report.said, lock=lock)
        guardian._tree, self._deploys = self._tree, guardian._deploys
        self._deploys._ports = self._ports
        self._deploys.begin(running_agents)
        self._deploys.edit(scale_notes.read(guardian._directory))
        self.is_running = True

    def start_root(self) -> StartRoot:
        """Return the first message to the next root."""
        self._guardian._incarnation += 1
        self._deploys.note_new_root()
        return self._guardian._first_message()

    def handle(self, message: object) -> None:
        self._guardian._handle_message(message)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is due."""
        return 0.0 if self._deploys.fds else self._deploys.files.wake_at

    def tick(self) -> None:
        self._deploys.use_readings()
        self._deploys.check_files()

    def _begin_reading(self, former: Configuration | None) -> Any:
        reader = Reader(partial(self._read, former=former), self._files)
        return SimpleNamespace(
            fileno=lambda: self._readable, result=lambda: _spec_of(reader.result()), cancel=lambda: None
        )

    def _read(self, directory: Path, *, former: Configuration | None = None, is_tolerant: bool = False) -> Reading:
        """Read files of the same content only once: that would take a third of the test's time."""
        files = former.files if former else {str(path): path.read_bytes() for path in directory.iterdir()}
        if (key := frozenset(files.items())) not in self._readings:
            self._readings[key] = read_cluster(directory, environ=self._environ, former=former, is_tolerant=is_tolerant)
        return self._readings[key]


def _spec_of(reading: Reading) -> ClusterSpec:
    return replace(reading.spec, origin=reading.configuration)
