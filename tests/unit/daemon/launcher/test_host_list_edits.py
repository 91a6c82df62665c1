"""A launcher edits the list of hosts in its files, and puts that edit alone in force."""

from __future__ import annotations

import os
import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.launcher_turn import take_turn
from unit.daemon.launcher.test_changes import build_tracker

from quaestor_actors.actors.messages.configuration import ConfigurationRequest
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.launcher import ConfigurationTrialEnded
from quaestor_actors.actors.messages.maintenance import HostListRequest
from quaestor_actors.actors.messages.operator import ReloadRequest
from quaestor_actors.config import load_cluster
from quaestor_actors.core.agent.adoption import upgrade_etcd_fingerprint
from quaestor_actors.core.agent.launch import build_launch_spec
from quaestor_actors.core.agent.state import AgentState
from quaestor_actors.core.changes.host_list import have_same_hosts
from quaestor_actors.core.changes.scaling import scale_agent
from quaestor_actors.core.changes.verdict import ChangeVerdict, try_parse_canary
from quaestor_actors.core.hosts.list_edit import HostListEdit, ListedHost
from quaestor_actors.core.member.state import Member
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import DeployHooks, Deploys
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.daemon.launcher.hosts.list_edits import ListEditor
from quaestor_actors.daemon.launcher.hosts.list_sync import ListSync
from quaestor_actors.operations.queries.configuration import read_cluster_config

TEXT = """\
clusterConfig:
  name: demo
  cookieFile: cookie
  etcd: {dataDirectory: data}
  hosts:
    a1: {address: 127.0.0.1}
    a2: {address: 127.0.0.2}
    a3: {address: 127.0.0.3}
agents:
  Web: {executablePath: /bin/sh, commandLineArguments: one, probe: none}
"""
ADD = HostListEdit(added=(ListedHost(name="a4", address="127.0.0.4"),))


class Launcher:
    def __init__(self, directory, readable):
        self.file = directory / "quaestor.cluster.config.yml"
        self.file.write_text(TEXT)
        (directory / "cookie").touch(mode=0o600)
        (directory / "cookie").write_bytes(os.urandom(32))

        def load(previous):
            loaded = load_cluster(directory, environ={}, previous=previous, host="a1")
            return replace(loaded.spec, origin=loaded.configuration)

        def begin(previous):
            return SimpleNamespace(
                fileno=readable.fileno, wait_for_result=lambda: load(previous), cancel=list, warnings=None
            )

        source = ConfigurationSource(files=(self.file,), begin_reading=begin)
        hooks = DeployHooks(**dict.fromkeys(DeployHooks.__slots__, lambda *_: None))
        self.callbacks = Callbacks()
        self.deploys = Deploys(load(None), source, build_tracker(directory / "logs"), hooks, self.callbacks)
        self.deploys.start(())
        self.editor, self.replies = ListEditor(self.deploys, self.callbacks, str), []
        self.judge()

    def tick(self):
        take_turn(self.callbacks)

    def judge(self, error=""):
        verdict = ChangeVerdict(number=self.deploys.trials.change.number, error=error)
        self.deploys.receive(ConfigurationTrialEnded(verdict=verdict))
        self.editor.advance()
        self.tick()

    def edit(self, edit, **more):
        self.editor.submit(HostListRequest(request_id="", edit=edit, **more), self.replies.append)
        self.tick()

    def deploy(self, **more):
        self.file.write_text(TEXT.replace(" one,", " two,"))
        self.deploys.receive(ForwardedRequest(request=ReloadRequest(request_id="", **more), reply_to=None))
        self.tick()

    @property
    def hosts(self):
        return " ".join(host.name for host in self.deploys.running_spec.hosts)


@pytest.fixture
def launcher(tmp_path):
    (tmp_path / "logs").mkdir()
    with (tmp_path / "readable").open("w+") as readable:
        yield Launcher(tmp_path, readable)


def test__edit__keeps_scaling_and_leaves_other_edits_unapplied(launcher):
    launcher.deploys.edit_specs(lambda spec: scale_agent(spec, "Web", 3))
    launcher.file.write_text(TEXT.replace(" one,", " two,"))
    launcher.edit(ADD)
    assert launcher.replies == []
    launcher.judge()
    (reply,) = launcher.replies
    assert (reply.refusal, reply.written, reply.number) == ("", (str(launcher.file),), 2)
    assert [each.subject for each in reply.plan.actions if each.verb != "change"] == ["registry"]
    web = launcher.deploys.spec.agents[-1]
    assert (launcher.hosts, web.process_count, web.arguments) == ("a1 a2 a3 a4", 3, "one")
    assert " two," in launcher.file.read_text()
    launcher.edit(ADD)
    assert (launcher.replies[1].refusal, launcher.replies[1].written, launcher.replies[1].number) == ("", (), 0)


def test__dry_run__changes_nothing(launcher):
    launcher.edit(ADD, only_plans=True)
    assert (launcher.replies[0].written, launcher.hosts) == ((str(launcher.file),), "a1 a2 a3")
    assert launcher.file.read_text() == TEXT


def test__removed_host__stays_until_the_commit(launcher):
    launcher.edit(HostListEdit(removed=("a2",)))
    assert "a2" in launcher.hosts
    launcher.judge()
    assert launcher.hosts == "a1 a3"


def test__edit_during_a_canary__is_refused(launcher):
    launcher.deploy(canary=try_parse_canary("1"))
    launcher.edit(ADD)
    assert "configuration 2 is on trial" in launcher.replies[0].refusal


def test__edit_during_a_trial__waits_and_does_not_deploy_the_failed_files_again(launcher):
    launcher.deploy()
    launcher.edit(ADD)
    assert launcher.replies == []
    launcher.judge("it crashed")
    assert "correct them first" in launcher.replies[0].refusal
    assert "a4" not in launcher.file.read_text()


def test__etcd_of_the_last_release__is_not_outdated(launcher):
    agent = launcher.deploys.spec.agents[0]
    launch = build_launch_spec(agent, 1)
    assert launch.hash_all_settings() != launch.fingerprint
    for recorded, expected in ((launch.hash_all_settings(), launch.fingerprint), ("other", "other")):
        state = AgentState(members={"etcd": Member(member_id="etcd", fingerprint=recorded)})
        assert upgrade_etcd_fingerprint(state, agent).members["etcd"].fingerprint == expected


def test__edit_of_a_command__outlives_a_rollback_and_the_next_release(launcher, tmp_path, monkeypatch):
    monkeypatch.setenv("QUAESTOR_LOG_DIR", str(tmp_path))
    (tmp_path / "demo").mkdir()
    sync = ListSync(launcher.deploys, launcher.editor, tmp_path / "demo", launcher.callbacks, id, str)
    launcher.deploy()
    launcher.judge()
    for edit in ADD, HostListEdit(removed=("a2",)):
        sync.edit(HostListRequest(request_id="", edit=edit), id)
        launcher.tick()
        launcher.judge()
    launcher.deploys.answer(ConfigurationRequest(request_id="", goes_back=True), id)
    launcher.tick()
    launcher.judge()
    assert (launcher.hosts, launcher.deploys.trials.view.how) == ("a1 a3 a4", "rollback to 1")

    launcher.file.write_text(TEXT)
    (tmp_path / "current").symlink_to(tmp_path)
    assert read_cluster_config(tmp_path / "current", host="a4").spec.digest == launcher.deploys.spec.digest
    assert [each.name for each in read_cluster_config(tmp_path, host="a1").spec.hosts] == ["a1", "a2", "a3"]


def test__link_leads_to_a_release_that_is_not_in_force__that_is_neither_written_nor_started(tmp_path):
    (tmp_path / "v1" / "logs").mkdir(parents=True)
    (link := tmp_path / "current").symlink_to("v1")
    with (tmp_path / "readable").open("w+") as readable:
        launcher = Launcher(link, readable)
        shutil.copytree(link, tmp_path / "v2")
        link.unlink()
        link.symlink_to("v2")
        launcher.edit(ADD)
    assert [file.parent.name for file in tmp_path.glob("v?/*.yml") if "a4" in file.read_text()] == ["v1"]
    # A start takes files with other hosts even if they were not applied.
    spec = launcher.deploys.spec
    assert have_same_hosts(spec, replace(spec, hosts=spec.hosts[::-1]))
