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

from quaestor_actors.actors.messages.supervision import ActorStopped, StopActor
from quaestor_actors.adapters.machine.file_writers import FileWriteDetector
from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.cli.commands.launch import _ConfigurationReloadReader
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher import callbacks
from quaestor_actors.daemon.launcher.changes import queue, source
from quaestor_actors.daemon.launcher.changes.start import LaunchCommand
from quaestor_actors.daemon.launcher.file_polls import POLL_INTERVAL_S
from quaestor_actors.daemon.launcher.hosts.catch_up import ReleaseCatchUp
from quaestor_actors.daemon.launcher.loop import Launcher
from quaestor_actors.daemon.launcher.tree import scale_file
from quaestor_actors.operations.queries import configuration
from quaestor_actors.operations.queries.configuration import ConfigurationReader, ConfigurationReadResult
from quaestor_actors.testing.processes import FakeProcesses
from quaestor_actors.transport import settings

LAUNCHER_PID = 2**22 + 1
"""No process can have it. Commands take on the environment and the directory of a launcher that exists."""


def read_without_forking(patch: pytest.MonkeyPatch) -> None:
    """Have configurations read in this process, which has threads, and must not be forked."""

    def read_at_once(reader: Any, read: Callable[..., ConfigurationReadResult], directory: Path | None) -> None:
        answers: list[object] = []
        reader._known_agents, reader._reap_child = (), lambda: None
        reader._result_pipe = pipe = SimpleNamespace(send=answers.append, recv=answers.pop, close=lambda: None)
        configuration._read_and_send(pipe, partial(configuration._read_difference, read, ()), directory)

    patch.setattr(ConfigurationReader, "__init__", read_at_once)


class _Callbacks(callbacks.Callbacks):
    """The timers of the other parts would open sockets, or poll the real disks."""

    def call_at(self, callback, at):
        if isinstance(callback.__self__, ReleaseCatchUp):
            super().call_at(callback, at)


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
        """Take the directory that has `conf`, and gets `run` and `log`."""
        self.is_running = False
        self.exit_code: int | None = None
        self.host: str | None = None
        """The option `--host`."""
        self._loop: Any = None
        self._next_poll_at: float | None = None
        self._files = directory / "conf"
        self._ports = ports
        self._clock = clock
        self._tree: Any = SimpleNamespace(send=send)
        self._narrator: Any = SimpleNamespace(
            say=say, **dict.fromkeys(("changed", "expect_members", "reloaded", "waiting"), lambda *_: None)
        )
        self._readings: dict[frozenset[tuple[str, bytes]], ConfigurationReadResult] = {}
        self._writers = FileWriteDetector()
        self._readable = os.open(os.devnull, os.O_RDONLY)
        names = {"QUAESTOR_RUNTIME_DIR": "run", "QUAESTOR_LOG_DIR": "log", "QUAESTOR_SECRETS_DIR": "secrets"}
        self._environ = {variable: str(directory / name) for variable, name in names.items()}
        self._patch = pytest.MonkeyPatch()
        for variable, value in self._environ.items():
            self._patch.setenv(variable, value)
        for module in (source, queue, callbacks):
            self._patch.setattr(module, "time", SimpleNamespace(monotonic=clock, time_ns=time.time_ns))
        self._patch.setattr(runtime_directory, "find_launcher_pid", lambda _: LAUNCHER_PID if self.is_running else None)
        read_without_forking(self._patch)
        # This launcher opens no endpoint, so its process may have no transport.
        self._patch.setattr(settings, "update_access", lambda **_: None)

    def close(self) -> None:
        self._close_loop()
        self._writers.close()
        os.close(self._readable)
        self._patch.undo()

    def _close_loop(self) -> None:
        if self._loop is not None:
            self._loop._polls.close()
            self._loop = None

    @property
    def spec(self) -> ClusterSpec:
        return self._deploys.spec

    def start(self, running_agents: set[str]) -> None:
        """Start a launcher, as `quaestor cluster` does, or raise a ConfigError."""
        began_at_ns = time.time_ns()
        launch = LaunchCommand(
            read_configuration=self._read,
            directory=self._files,
            runs_only_a_balancer=False,
            writers=self._writers,
            print_warning=self._narrator.say,
        )
        start = launch.choose(ConfigurationReader(self._read, self._files))
        files = source.ConfigurationSource(
            files=start.reading.watched_files,
            begin_reading=self._begin_reading,
            watched_patterns=start.reading.configuration.watched,
            read_at_ns=began_at_ns,
            writers=self._writers,
            refusal=start.refusal,
        )
        self._close_loop()
        self._callbacks = _Callbacks()
        self._loop = loop = Launcher(
            _spec_of(start.reading), self._callbacks, environ=self._environ, narrator=self._narrator, source=files
        )
        self._setup = loop._setup
        self._setup.directories.create()
        loop._trees._tree, self._deploys = self._tree, loop._deploys
        self._deploys._ports = self._deploys._processes = self._ports
        self._deploys.start(running_agents)
        self._deploys.edit_specs(scale_file.take_scaling(self._setup.directories.runtime))
        self._publish()
        self.end_rest()
        self.is_running, self.exit_code = True, None

    def _publish(self) -> None:
        """Write the files by which commands find the cluster. This process stands for the actor system."""
        files, own = self._setup.files, f"{os.getpid()} {read_start_ticks(os.getpid())}"
        files.keep(runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME, own.encode())
        files.publish(
            self._setup.endpoint.build_system_record(
                1, "", configuration=self._deploys.source.main_file, logs=self._setup.directories.logs
            )
        )

    def start_root(self) -> list[object]:
        """Return the first messages to the next root."""
        self._loop._trees._incarnation += 1
        start = self._loop._trees.build_start(self._deploys)
        return [start, StopActor()] if self._loop._shutdown.is_begun else [start]

    def terminate(self) -> None:
        """Do what SIGTERM does."""
        self._loop._shutdown.on_signal("SIGTERM")

    def handle(self, message: object) -> None:
        if not isinstance(message, ActorStopped):
            self._loop._receive(message)
            return
        self.is_running, self.exit_code = False, int(self._loop._shutdown.has_failed)
        for name in (
            runtime_directory.ACTOR_SYSTEM_FILE_NAME,
            runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME,
            scale_file.SCALE_FILE_NAME,
        ):
            self._setup.files.remove(name)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is due."""
        times = [at for at in (self._next_poll_at, self._callbacks._wakeups.earliest) if at is not None]
        return 0.0 if self._deploys.queue._reads else min(times, default=None)

    def end_rest(self) -> None:
        """Poll the files again, as after an event of the kernel."""
        self._next_poll_at = self._next_poll_at or self._clock() + POLL_INTERVAL_S

    def tick(self) -> None:
        watcher = self._deploys.watcher
        if self._next_poll_at is not None and self._clock() >= self._next_poll_at:
            watcher.poll_files()
            self._next_poll_at = None
        self._callbacks.run_due()
        self._deploys.queue.finish_reads()
        if watcher.needs_polling:
            self.end_rest()

    def _begin_reading(self, previous: Configuration | None) -> Any:
        reader = ConfigurationReader(partial(self._read, previous=previous), self._files)
        reader.fileno, reader.cancel = lambda: self._readable, lambda: None
        return _ConfigurationReloadReader(reader, lambda _: None)

    def _read(
        self, directory: Path, *, previous: Configuration | None = None, is_tolerant: bool = False
    ) -> ConfigurationReadResult:
        """Read files of the same content only once: that would take a third of the test's time."""
        files = previous.files if previous else {str(path): path.read_bytes() for path in directory.iterdir()}
        if (key := frozenset(files.items())) not in self._readings:
            self._readings[key] = configuration.read_cluster_config(
                directory, environ=self._environ, host=self.host, previous=previous, is_tolerant=is_tolerant
            )
        return self._readings[key]


def _spec_of(reading: ConfigurationReadResult) -> ClusterSpec:
    return replace(reading.spec, origin=reading.configuration)
