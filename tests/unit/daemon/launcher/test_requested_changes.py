"""The launcher reads a configuration that comes from another host before it writes the files."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

import pytest
from support.launcher_turn import take_turn
from thespian.actors import ActorAddress
from unit.daemon.launcher.test_changes import build_tracker

from quaestor_actors.actors.messages.configuration import (
    ConfigurationReply,
    ConfigurationRequest,
)
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.launcher import ConfigurationTrialEnded
from quaestor_actors.actors.messages.operator import ConfigurationAction, ReloadRequest
from quaestor_actors.config import load_cluster
from quaestor_actors.core.changes.verdict import ChangeVerdict
from quaestor_actors.core.configuration import Configuration
from quaestor_actors.core.spec import ClusterSpec
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes import queue
from quaestor_actors.daemon.launcher.changes.deploys import DeployHooks, Deploys
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.errors import ConfigError, ConfigFault

FILE, BALANCER_FILE = "quaestor.cluster.config.yml", "quaestor.loadbalancer.config.yml"
RUNNING = ClusterSpec(name="demo")
FAULT = ConfigFault(file=FILE, line=1, column=1, path="port", message="no such key")


class Launcher:
    """The launcher's files, and readings that have ended already."""

    warnings = None

    def __init__(self, folder: Path) -> None:
        self.file, self.balancer_file = folder / "quaestor.cluster.config.yaml", folder / BALANCER_FILE
        self.file.write_bytes(b"old")
        self.answer: ClusterSpec | ConfigError = RUNNING
        self.read: list[Configuration | None] = []
        self.loads = False
        """Whether the answer comes from the real loader."""
        self.said: list[str] = []
        files = (self.file, folder / FILE, self.balancer_file)
        self.sent: list[object] = []
        ignored = dict.fromkeys(DeployHooks.__slots__, lambda *_: None)
        hooks = DeployHooks(**ignored | {"send": self.sent.append, "say": self.said.append})
        trials = build_tracker(folder.with_name(f"{folder.name}-logs"))
        source, self.callbacks = ConfigurationSource(files=files, begin_reading=self._begin), Callbacks()
        self.deploys = Deploys(RUNNING, source, trials, hooks, self.callbacks)

    def _begin(self, configuration: Configuration | None) -> Launcher:
        self.read.append(configuration)
        if self.loads:
            loaded = load_cluster(self.file.parent, environ={}, previous=configuration)
            self.answer = replace(loaded.spec, origin=loaded.configuration)
        self._readable, writable = os.pipe()
        os.close(writable)
        return self

    def fileno(self) -> int:
        return self._readable

    def wait_for_result(self) -> ClusterSpec:
        os.close(self._readable)
        if isinstance(self.answer, ConfigError):
            raise self.answer
        return self.answer

    def cancel(self) -> None:
        os.close(self._readable)

    def decide(self, step: ConfigurationAction, number: int) -> None:
        request = ReloadRequest(request_id="", step=step, by="bob", entry=number)
        self.deploys.receive(ForwardedRequest(request=request, reply_to=None))

    def ask(self, *files: tuple[str, bytes], **more) -> ConfigurationReply:
        request = ConfigurationRequest(request_id="", by="ann on a1", files=files, **more)
        self.deploys.receive(ForwardedRequest(request=request, reply_to=ActorAddress(None)))
        take_turn(self.callbacks)
        return self.sent[-1].reply


@pytest.fixture
def launcher(tmp_path: Path) -> Launcher:
    return Launcher(tmp_path)


def test__files_come__are_read_and_written_under_the_names_that_they_have_here(launcher: Launcher) -> None:
    launcher.balancer_file.write_bytes(b"balancer")
    assert launcher.ask((FILE, b"new")).refusal == ""
    (read,) = launcher.read
    assert read is not None
    # The file that did not come counts as it is.
    assert read.files == {str(launcher.file): b"new", str(launcher.balancer_file): b"balancer"}
    assert read.digest == ""
    assert launcher.file.read_bytes() == b"new"
    assert launcher.said == ["apply by ann on a1"]


def test__files_with_faults__and_plans__change_no_file(launcher: Launcher) -> None:
    assert launcher.ask((FILE, b"new"), (BALANCER_FILE, b"new"), only_plans=True).plan.actions == ()
    assert launcher.said == []
    launcher.answer = ConfigError((FAULT,))
    assert launcher.ask((FILE, b"new")).refusal == str(FAULT)
    launcher.answer = ClusterSpec(name="demo", host="other")
    assert "cannot change" in launcher.ask((FILE, b"new")).refusal
    assert (launcher.file.read_bytes(), launcher.balancer_file.exists()) == (b"old", False)


def test__no_files_come__those_on_the_disk_are_read(launcher: Launcher) -> None:
    assert launcher.ask().refusal == ""
    assert launcher.read == [None]


@pytest.mark.parametrize("name", ["/etc/a.yml", "../quaestor.cluster.config.yml", "a/../../b.yml", ""])
def test__file_outside_the_folder_comes__is_refused(launcher: Launcher, name: str) -> None:
    assert "come from another host" in launcher.ask((FILE, b"new"), (name, b"new")).refusal
    assert launcher.file.read_bytes() == b"old"


INCLUDING = (FILE, b"clusterConfig: {name: demo}\ninclude: conf.d/*.yml")
INCLUDED = ("conf.d/a.yml", b"agents: {a: {executablePath: /bin/sh}}")


@pytest.mark.parametrize("name", ["quaestor.config.yml", "cookie", "conf.d/a.txt"])
def test__file_comes_that_is_not_included__is_refused(launcher, name):
    launcher.loads = True
    assert launcher.ask(INCLUDING, (name, b"new")).refusal.endswith(f"come from another host, not {name}")
    assert list(launcher.file.parent.iterdir()) == [launcher.file]


def test__included_files_come__are_written__unless_this_host_has_further_ones(launcher):
    launcher.loads = True
    assert launcher.ask(INCLUDING, INCLUDED, digest="of another plan").is_outdated
    assert list(launcher.file.parent.iterdir()) == [launcher.file]
    launcher.ask(INCLUDING, INCLUDED, digest=launcher.ask(INCLUDING, INCLUDED, only_plans=True).plan.digest)
    assert [agent.agent_type for agent in launcher.deploys.spec.agents] == ["a"]
    written = launcher.file.parent / INCLUDED[0]
    assert written.read_bytes() == INCLUDED[1]
    refusal = launcher.ask(INCLUDING, ("conf.d/b.yml", b"")).refusal
    assert refusal == f"it includes {written}, which the carried files lack; remove it there, or add it to them"
    assert list(written.parent.iterdir()) == [written]


@pytest.mark.parametrize(
    ("meanwhile", "reads"), [("nothing", 1), ("edit", 2), ("new file", 2), ("open file", 2), ("long wait", 2)]
)
def test__confirmed_plan__is_read_again_only_if_something_may_have_changed(launcher, monkeypatch, meanwhile, reads):
    launcher.loads = True
    launcher.file.write_bytes(INCLUDING[1])
    (included := launcher.file.parent / "conf.d").mkdir()
    if meanwhile == "long wait":
        monkeypatch.setattr(queue, "PLAN_LIFETIME_S", 0.0)
    digest = launcher.ask(only_plans=True).plan.digest
    if meanwhile == "edit":
        launcher.file.write_bytes(INCLUDING[1] + b"\n" + INCLUDED[1])
    if meanwhile == "new file":
        (included / "a.yml").write_bytes(INCLUDED[1])
    with launcher.file.open("a" if meanwhile == "open file" else "r"):
        reply = launcher.ask(digest=digest)
    assert (len(launcher.read), reply.is_outdated) == (reads, meanwhile in {"edit", "new file"})


@pytest.mark.parametrize(
    ("step", "result"), [(ConfigurationAction.PROMOTE, "on_trial"), (ConfigurationAction.ABORT, "aborted")]
)
def test__decision__counts_only_for_the_configuration_that_it_names(launcher, step, result):
    launcher.loads = True
    launcher.deploys.receive(
        ConfigurationTrialEnded(verdict=ChangeVerdict(number=launcher.ask(INCLUDING, INCLUDED).number))
    )
    number = launcher.ask(INCLUDING, (INCLUDED[0], INCLUDED[1].replace(b"a:", b"b:")), canary="1").number
    before = launcher.deploys.trials.view
    launcher.decide(step, number - 1)
    assert (launcher.deploys.trials.view, before.canary) == (before, "1")
    launcher.decide(step, number)
    assert (launcher.deploys.trials.view.result, launcher.deploys.trials.view.canary) == (result, "")
