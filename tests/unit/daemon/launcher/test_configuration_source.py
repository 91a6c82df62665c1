"""The launcher never waits for the process that reads its files, and reports files that cannot be read."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from support.launcher_turn import take_turn
from testbed.ports import free_port

from quaestor_actors.core.changes.request import ChangeOrigin, ChangeRequest
from quaestor_actors.core.configuration import matches_glob
from quaestor_actors.core.spec import BalancerSpec, ClusterSpec, XdsSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes import queue
from quaestor_actors.daemon.launcher.changes.queue import ChangeQueue, ReadResult
from quaestor_actors.daemon.launcher.changes.source import NO_SOURCE, ConfigurationSource, FileWatcher
from quaestor_actors.errors import ConfigError, ConfigFault, OperationError

RUNNING = ClusterSpec(name="demo")
FAULT = ConfigFault(file="quaestor.cluster.config.yml", line=1, column=1, path="port", message="no such key")


class Reading:
    """A reading that the test answers."""

    warnings = None

    def __init__(self) -> None:
        self._readable, self._writable = os.pipe()
        self._answer: ClusterSpec | Exception = RUNNING
        self.is_open = True

    def answer(self, answer: ClusterSpec | Exception) -> None:
        self._answer = answer
        os.write(self._writable, b"!")

    def fileno(self) -> int:
        return self._readable

    def wait_for_result(self) -> ClusterSpec:
        assert os.read(self._readable, 1)
        self.cancel()
        if isinstance(self._answer, Exception):
            raise self._answer
        return self._answer

    def cancel(self) -> None:
        if self.is_open:
            self.is_open = False
            os.close(self._readable)
            os.close(self._writable)


class Watch:
    """The watcher and the queue of a launcher."""

    def __init__(self, source: ConfigurationSource, running: ClusterSpec = RUNNING) -> None:
        self.running = running
        self.messages: list[str] = []
        self.requests: list[ChangeRequest] = []
        self.result = ReadResult()
        self.callbacks = Callbacks()
        self.watcher = FileWatcher(source, self.submit)
        self.queue = ChangeQueue(source, self.watcher, lambda: self.running, self.callbacks, self.messages.append)

    @property
    def refusal(self) -> str:
        return self.result.refusal

    def submit(self, request: ChangeRequest) -> None:
        self.requests.append(request)
        self.queue.submit(request, lambda result: setattr(self, "result", result))

    def signal(self) -> None:
        self.submit(ChangeRequest(origin=ChangeOrigin.SIGNAL, by="ann"))

    def finish(self) -> ClusterSpec | None:
        """Return the specification of a read that has ended since the last call."""
        before = self.result
        take_turn(self.callbacks)
        return None if self.result is before else self.result.spec


class Files:
    """A source whose readings the test answers."""

    def __init__(self) -> None:
        self.readings: list[Reading] = []
        self.failure: OperationError | None = None
        files = (Path("/nowhere/quaestor.cluster.config.yml"),)
        self.watch = Watch(ConfigurationSource(files=files, begin_reading=self._begin))
        self.messages = self.watch.messages

    def _begin(self, _former: object) -> Reading:
        if self.failure is not None:
            raise self.failure
        self.readings.append(Reading())
        return self.readings[-1]


@pytest.fixture
def files() -> Iterator[Files]:
    files = Files()
    yield files
    for reading in files.readings:
        reading.cancel()


def test__taken_port__refuses_the_change(files: Files) -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = int(holder.getsockname()[1])
        balancer = BalancerSpec(host_name="127.0.0.1", port=free_port())
        running = ClusterSpec(name="demo", balancer=balancer)
        changed = replace(running, balancer=replace(balancer, xds=XdsSpec(port=port)))
        for before, expected in ((changed, changed), (running, None)):
            files.watch.signal()
            files.readings[-1].answer(changed)
            files.watch.running = before
            assert files.watch.finish() == expected
    assert f"the xds port {port} is taken by" in files.watch.refusal


def test__new_specification__is_returned_once(files: Files) -> None:
    files.watch.signal()
    assert files.watch.callbacks.fds == (files.readings[0].fileno(),)
    assert files.watch.finish() is None
    files.readings[0].answer(RUNNING)
    assert files.watch.finish() == RUNNING
    assert files.messages == ["SIGHUP"]
    assert files.watch.callbacks.fds == ()
    assert files.watch.finish() is None


def test__reading_takes_too_long__is_given_up_and_reported(files: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue, "READ_TIMEOUT_S", 0.0)
    files.watch.signal()
    assert files.watch.finish() is None
    assert files.messages == ["SIGHUP, and could not be read within 0 s; everything continues as before"]
    assert not files.readings[0].is_open
    assert files.watch.finish() is None


def test__deadline_of_a_reading__wakes_the_launcher(files: Files, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue, "READ_TIMEOUT_S", -100.0)
    assert files.watch.callbacks.timeout_s is None
    files.watch.signal()
    assert files.watch.callbacks.timeout_s == 0


def test__files_change_while_they_are_read__are_read_again(files: Files) -> None:
    files.watch.signal()
    files.readings[0].answer(RUNNING)
    files.watch.signal()
    assert not files.readings[0].is_open
    assert files.watch.finish() is None
    assert files.watch.callbacks.fds == (files.readings[1].fileno(),)


def test__files_change_and_are_read_on_request__are_not_read_a_second_time(tmp_path: Path) -> None:
    file = tmp_path / "quaestor.cluster.config.yml"
    file.write_text("old")
    watch = Watch(ConfigurationSource(files=(file,), begin_reading=lambda _: Reading()))
    file.write_text("changed")
    watch.signal()
    assert (watch.watcher.poll_files(), len(watch.requests)) == (False, 1)
    file.write_text("changed once more")
    assert (watch.watcher.poll_files(), len(watch.requests)) == (True, 1)
    assert (watch.watcher.poll_files(), len(watch.requests)) == (False, 2)
    watch.queue.close()


@pytest.mark.parametrize("name", ["Quaestor.Cluster.config.yaml", "QUAESTOR.cluster.config.YML"])
def test__file_in_another_spelling__its_creation_and_saves_are_noticed(tmp_path: Path, name: str) -> None:
    (directory := tmp_path / "[conf]").mkdir()
    source = ConfigurationSource(files=(directory / "quaestor.cluster.config.yml",), begin_reading=lambda _: Reading())
    watch = Watch(source)
    assert any(matches_glob(str(directory / name), pattern) for pattern in watch.watcher.watched_patterns)
    for saved, text, is_change in ((name, "new", True), (name, "changed", True), (f"{name}~", "backup", False)):
        (directory / saved).write_text(text)
        watch.requests.clear()
        watch.watcher.poll_files()
        watch.watcher.poll_files()
        assert bool(watch.requests) == is_change
    watch.queue.close()


@pytest.mark.parametrize("error", [ConfigError((FAULT,)), OperationError("no answer")])
def test__unusable_files__are_reported(files: Files, error: Exception) -> None:
    files.watch.signal()
    files.readings[0].answer(error)
    assert files.watch.finish() is None
    assert files.messages == [f"SIGHUP, and cannot be used; everything continues as before:\n{error}"]
    assert files.watch.refusal == str(error)
    files.watch.signal()
    files.readings[1].answer(RUNNING)
    files.watch.finish()
    assert files.watch.refusal == ""


def test__another_name__is_refused(files: Files) -> None:
    files.watch.signal()
    files.readings[0].answer(ClusterSpec(name="other"))
    assert files.watch.finish() is None
    assert "cannot change from 'demo' to 'other'" in files.messages[0]


def test__reading_cannot_begin__is_reported(files: Files) -> None:
    files.failure = OperationError("no more processes")
    files.watch.signal()
    assert files.messages == ["SIGHUP, and cannot be used; everything continues as before:\nno more processes"]


def test__no_source__nothing_ever_changes() -> None:
    watch = Watch(NO_SOURCE)
    watch.watcher.poll_files()
    watch.watcher.poll_files()
    assert (watch.requests, watch.callbacks.timeout_s, watch.callbacks.fds) == ([], None, ())
    assert watch.watcher.watched_patterns == ()
