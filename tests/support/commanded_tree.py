"""A cluster in this process for the commands: real actors, and one clock for both.

Their own code runs as it is. In the place of their connection to another process is one to actors in this one. The
launcher is played, too: it reads the configuration when it is asked to, and keeps what was scaled. Like one of 0.1.0,
it keeps no history, until a test calls `note_configuration`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.simple_tree import SimpleTree, simple_tree

from quaestor_actors.actors.messages.configuration import ConfigurationReply, ConfigurationRequest
from quaestor_actors.actors.messages.launcher import AgentScaled, ReloadRequested, UpdateConfigurationView
from quaestor_actors.actors.messages.operator import PlanReply, PlanRequest
from quaestor_actors.actors.messages.view import ConfigurationView
from quaestor_actors.adapters.machine.proc_stat import read_start_ticks
from quaestor_actors.adapters.records import runtime_directory
from quaestor_actors.adapters.records.runtime_directory import (
    ACTOR_SYSTEM_FILE_NAME,
    ActorSystemRecord,
    serialize_system_record,
)
from quaestor_actors.cli.commands import apply, host_by_host, plan, wait
from quaestor_actors.cli.terminal import following
from quaestor_actors.core.changes.scaling import scale_agent_if_possible
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.errors import ConfigError
from quaestor_actors.operations.actions import trial
from quaestor_actors.operations.queries import hosts
from quaestor_actors.operations.queries.configuration import ConfigurationReadResult, read_cluster_config
from quaestor_actors.operations.queries.history import load_cluster_history, require_history_entry
from quaestor_actors.util.atomic_file import write_atomically

LAUNCHER_PID = 2**22 + 1
"""No process can have it. Commands take on the environment and the directory of a launcher that exists."""


class ReadHere:
    """A `ConfigurationReader` without a child process: pytest's own has threads, and must not be forked."""

    def __init__(self, read: Callable[[Path | None], ConfigurationReadResult], directory: Path | None) -> None:
        self._reading = read(directory)

    def wait_for_result(self, *, allow_missing: bool = False) -> ConfigurationReadResult:  # noqa: ARG002 - nothing is missing
        """Return what was read."""
        return self._reading


class CommandedTree:
    """The stand-in for `transport.actor_system.ActorSystemConnection`."""

    def __init__(self, tree: SimpleTree) -> None:
        self.tree = tree
        self.happens: list[Callable[[], None]] = []
        """What happens before the next requests, one thing before each of them."""
        self.asked: list[str] = []
        """The classes of all requests."""
        self._received = 0
        """How many of the tree's messages the present connection has passed, or returned."""
        self._replies: list[ConfigurationReply] = []
        """Those of the launcher that were not received yet."""
        self._number = 0
        """That of the configuration in force."""
        self._launched = 0
        """How many of them the launcher has seen."""

    def send(self, _address: Any, message: Any) -> None:
        """Send the root a message."""
        self.asked.append(type(message).__name__)
        if self.happens:
            self.happens.pop(0)()
        self._received = self._launched = len(self.tree.heard)
        if isinstance(message, ConfigurationRequest):
            self._replies.append(self._answer(message))
            return
        self.tree.send(self.tree.root, message)
        self.tree.settle()
        self._play_launcher()

    def note_configuration(self, how: str = "apply") -> None:
        """Show the present configuration as the next good one."""
        self._number += 1
        view = ConfigurationView(
            number=self._number, result="good", reason="", at=0.0, by="anna", how=how, former=self._number
        )
        self.tree.send(self.tree.root, UpdateConfigurationView(view=view))
        self.tree.settle()

    def take_files(self, how: str, entry: int = 0) -> None:
        """Put the files in force without a trial, or an entry of the history."""
        self.tree.reload(self._read(entry))
        self.note_configuration(how)

    def _read(self, entry: int = 0) -> ClusterSpec:
        former = (
            require_history_entry(load_cluster_history(self.tree.spec.name)[1], entry).configuration if entry else None
        )
        reading = read_cluster_config(self.tree.directory, previous=former)
        return replace(reading.spec, origin=reading.configuration)

    def _answer(self, request: ConfigurationRequest) -> ConfigurationReply:
        reply = ConfigurationReply(request_id=request.request_id)
        try:
            self.tree.send(self.tree.root, PlanRequest(request_id="", spec=self._read(request.entry)))
        except ConfigError as error:
            return replace(reply, refusal=str(error))
        self.tree.settle()
        planned = next(each.plan for each in reversed(self.tree.heard) if isinstance(each, PlanReply))
        if request.only_plans:
            return replace(reply, plan=planned)
        if request.digest not in {"", planned.digest}:
            return replace(reply, refusal="the plan has changed", is_outdated=True)
        if planned.actions:
            self.take_files("apply", request.entry)
        return replace(reply, number=self._number)

    def receive(self, timeout_s: float) -> Any:
        """Return the next message; None if there is none in time."""
        if self._replies:
            return self._replies.pop()
        if self._received == len(self.tree.heard):
            self.tree.pass_time(timeout_s)
            self._play_launcher()
        if self._received == len(self.tree.heard):
            return None
        self._received += 1
        message = self.tree.heard[self._received - 1]
        if isinstance(message, PlanReply) and not self._number:
            return replace(message, plan=replace(message.plan, digest=""))
        return message

    def _play_launcher(self) -> None:
        for each in self.tree.heard[self._launched :]:
            if isinstance(each, ReloadRequested):
                self.tree.reload(self._read())
            elif isinstance(each, AgentScaled):
                self.tree.spec = scale_agent_if_possible(self.tree.spec, each.agent, each.count)
        self._launched = len(self.tree.heard)

    def parse_address(self, _text: str) -> None:
        """Return nothing: there is one root, and `send` knows it."""

    def close(self) -> None:
        """There is nothing to close."""


@contextmanager
def commanded_tree(directory: Path, spec: ClusterSpec, monkeypatch: pytest.MonkeyPatch) -> Iterator[CommandedTree]:
    """Run a cluster that commands find, until the block ends; its launcher reads the files of the directory."""
    with simple_tree(directory, spec) as tree:
        tree.settle()
        commanded = CommandedTree(tree)
        _publish(directory / "run", spec.name, configuration=directory / "quaestor.cluster.config.yml")
        monkeypatch.setenv("QUAESTOR_RUNTIME_DIR", str(directory / "run"))
        monkeypatch.setattr(hosts, "attach_to_actor_system", lambda _port: None)
        monkeypatch.setattr(hosts, "ActorSystemConnection", lambda _system: commanded)
        # This process holds the lock, and a process cannot see its own locks.
        monkeypatch.setattr(runtime_directory, "find_launcher_pid", lambda _directory: LAUNCHER_PID)
        time = SimpleNamespace(monotonic=tree.clock.now, time=tree.clock.wall_clock, sleep=tree.pass_time)
        for module in (host_by_host, hosts, following, trial, wait):
            monkeypatch.setattr(module, "time", time)
        for module in (apply, plan):
            monkeypatch.setattr(module, "ConfigurationReader", ReadHere)
        yield commanded


def _publish(base: Path, name: str, *, configuration: Path) -> None:
    directory = runtime_directory.make_private_directory(runtime_directory.make_private_directory(base) / name)
    (directory / runtime_directory.ACTOR_SYSTEM_PID_FILE_NAME).write_text(
        f"{os.getpid()} {read_start_ticks(os.getpid())}"
    )
    record = ActorSystemRecord(admin_port=1, root_address="127.0.0.1:1", configuration=str(configuration))
    write_atomically(directory / ACTOR_SYSTEM_FILE_NAME, serialize_system_record(record))
    cookie = directory / "cookie"
    cookie.write_bytes(bytes(range(32)))
    cookie.chmod(0o600)
