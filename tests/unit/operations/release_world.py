"""Three hosts with real files, launchers' parts and commands, in one process. Trials and etcd take no time."""

import json
import os
from dataclasses import replace
from types import SimpleNamespace

from support.launcher_turn import take_turn
from support.listings import host as build_host_view
from unit.daemon.launcher.test_changes import build_tracker

from quaestor_actors.actors.messages.configuration import ConfigurationRequest, RecordDeployRequest
from quaestor_actors.actors.messages.hosts import ForwardedRequest
from quaestor_actors.actors.messages.launcher import CatchUp, ConfigurationTrialEnded
from quaestor_actors.actors.messages.maintenance import HistoryRequest
from quaestor_actors.actors.messages.operator import ReloadRequest
from quaestor_actors.actors.messages.view import CoordinationView, TreeView
from quaestor_actors.actors.problems import find_release_differences
from quaestor_actors.cli.commands.host_by_host import ChangeOptions, run_rollout
from quaestor_actors.config import load_cluster
from quaestor_actors.core.changes.verdict import ChangeVerdict
from quaestor_actors.core.configuration import CLUSTER_FILE, parse_release_name
from quaestor_actors.core.hosts.grants import HostRelease
from quaestor_actors.core.hosts.releases import ReleaseRecord, declare_release
from quaestor_actors.daemon.launcher.callbacks import Callbacks
from quaestor_actors.daemon.launcher.changes.deploys import DeployHooks, Deploys
from quaestor_actors.daemon.launcher.changes.source import ConfigurationSource
from quaestor_actors.daemon.launcher.hosts.catch_up import ReleaseCatchUp
from quaestor_actors.daemon.launcher.hosts.services import build_history_reply
from quaestor_actors.operations.actions.release_rollout import plan_rollout
from quaestor_actors.operations.actions.trial import prepare_promotion


class Killed(BaseException):
    """The command has got SIGKILL."""


class Host:
    def __init__(self, folder, readable):
        self.folder, self.link, self._readable = folder, folder / "current", readable
        self.broken, self.deploy, self.deploys = set(), None, None
        self.environ = {"LEVEL": "info"}
        self.copy("v1")
        self.point("v1")
        self.boot()

    def copy(self, name, **settings):
        (self.folder / name).mkdir(parents=True, exist_ok=True)
        content = {
            "clusterConfig": {"name": "shop", "applyChanges": "manual", "logLevel": "{env:LEVEL}", **settings},
            "agents": [],
        }
        (self.folder / name / CLUSTER_FILE).write_text(json.dumps(content))

    def point(self, name):
        self.link.unlink(missing_ok=True)
        self.link.symlink_to(name)

    def _load(self, previous):
        loaded = load_cluster(self.link, environ=self.environ, previous=previous)
        return replace(loaded.spec, origin=loaded.configuration)

    def _begin_reading(self, previous):
        return SimpleNamespace(fileno=lambda: self._readable, wait_for_result=lambda: self._load(previous), warnings=())

    def boot(self):
        hooks, self.callbacks = DeployHooks(**dict.fromkeys(DeployHooks.__slots__, lambda *_: None)), Callbacks()
        source = ConfigurationSource(files=(self.link / CLUSTER_FILE,), begin_reading=self._begin_reading)
        self.deploys = Deploys(self._load(None), source, build_tracker(self.folder / "log"), hooks, self.callbacks)
        self.deploys.start(())

    def halt(self):
        if self.deploys is not None:
            self.deploys.source.writers.close()
        self.deploys = self.deploy = None

    @property
    def release(self):
        return self.deploys.spec.origin.release

    def answer(self, request):
        if isinstance(request, HistoryRequest):
            return build_history_reply(request, self.deploys.trials.store.read())
        if isinstance(request, ReloadRequest):
            return self.deploys.receive(ForwardedRequest(request=request, reply_to=None))
        replies = []
        self.deploys.answer(request, replies.append)
        take_turn(self.callbacks)
        return replies[0]

    def end_trial(self):
        if (change := self.deploys.trials.change) is not None:
            error = "Web/1 has ended" if parse_release_name(self.release) in self.broken else ""
            verdict = ChangeVerdict(number=change.number, error=error, is_canary=change.canary is not None)
            self.deploys.receive(ConfigurationTrialEnded(verdict=verdict))


class World:
    """Also stands for the `RunningCluster` of a command."""

    name, own_host = "shop", "a1"
    delay_s = 0
    """How long the hosts take for the next status."""

    def __init__(self, directory, *, has_etcd):
        self.directory, self._readable = directory, os.open(os.devnull, os.O_RDONLY)
        self.hosts = {name: Host(directory / name, self._readable) for name in ("a1", "a2", "a3")}
        self.etcd = ReleaseRecord() if has_etcd else None
        self._changes_left = None
        self.on_change = {}
        """What happens, once, when a host is sent its change and before it gets that."""
        self.unheard = set()
        """The hosts whose answers to changes get lost."""
        self.rest()

    def close(self):
        for each in self.hosts.values():
            each.halt()
        os.close(self._readable)

    @property
    def up(self):
        return {name: each for name, each in self.hosts.items() if each.deploys is not None}

    @property
    def running(self):
        return [parse_release_name(each.release) for each in self.up.values()]

    @property
    def differences(self):
        return find_release_differences({name: self._build_tree(name) for name in self.up})

    def ship(self, name, to="a1 a2 a3"):
        for each in to.split():
            self.hosts[each].copy(name)
        self.hosts[self.own_host].point(name)

    def run(self, command, *, hosts="all", killed_after=None, **more):
        """Run a command, which is killed when it has begun so many changes."""
        self._changes_left = killed_after
        request = ConfigurationRequest(request_id="", by="ann", goes_back=command == "rollback", **more)
        rollout = plan_rollout(
            self, hosts, request, prepare_promotion(self, on_any_host=True) if command == "promote" else None
        )
        run_rollout(rollout, ChangeOptions(command=command, yes=True, timeout_s=5))

    def rest(self):
        """End all trials, and let each host that is behind try to catch up."""
        self._advance()
        for name in self.etcd.behind & self.up.keys() if self.etcd else ():
            once = Callbacks()
            catch_up = ReleaseCatchUp(self.hosts[name].deploys, once, str)
            catch_up.follow(CatchUp(release=self.etcd.wanted, is_rollback=self.etcd.is_rollback))
            once.run_due()
            take_turn(self.hosts[name].callbacks)
        self._advance()

    def _advance(self):
        self._declare()
        for each in self.up.values():
            each.end_trial()
        self._declare()

    def _declare(self):
        before = None
        while before != self.etcd:
            before = self.etcd
            for name, each in self.up.items():
                trials = each.deploys.trials
                own = HostRelease(
                    release=each.release,
                    is_on_trial=bool(trials.change and trials.change.previous_spec),
                    is_rollback=trials.history.has_rolled_back,
                    deploy=each.deploy,
                )
                self.etcd = declare_release(self.etcd, name, own, listed={*self.hosts}, online={*self.up})

    def _build_tree(self, name):
        record, deploys = self.etcd, self.hosts[name].deploys
        view = record and CoordinationView(
            host=name,
            coordinator="",
            hosts=(),
            places=(),
            since=0.0,
            trouble="",
            release_number=record.number,
            releases=record.releases,
            behind=tuple(record.behind),
        )
        tree = TreeView(cluster="shop", actors=(), agents=(), members=(), balancer_address=None, coordination=view)
        release = self.hosts[name].release
        return replace(tree, change=deploys.trials.view, configuration=deploys.spec.digest, release=release)

    # What commands call

    def find_again(self):
        return self

    require_launcher = find_again

    def fetch_tree(self):
        return self._build_tree(self.own_host)

    def fetch_hosts(self, *, only_here=False, timeout_s=1, **_):
        self._advance()
        is_current, self.delay_s = self.delay_s < timeout_s, 0
        views = {name: build_host_view(name, "lost", reason="silent", is_current=False) for name in self.hosts}
        views |= {
            name: build_host_view(name, "joined", tree=self._build_tree(name), is_current=is_current)
            for name in self.up
        }
        return {"": views[self.own_host]} if only_here else views

    def ask_hosts(self, requests, **_):
        changed = {name for name, each in requests.items() if not getattr(each, "only_plans", True)}
        for name in changed & self.on_change.keys():
            self.on_change.pop(name)()
        answers = {name: self.hosts[name].answer(each) for name, each in requests.items() if name in self.up}
        answers = {name: each for name, each in answers.items() if name not in changed & self.unheard}
        self._declare()
        if self._changes_left and any(getattr(each, "number", 0) for each in answers.values()):
            self._changes_left -= 1
            if not self._changes_left:
                raise Killed
        return {name: build_host_view(name, "lost", reason="silent") for name in requests.keys() - answers}, answers

    def ask(self, request, _reply_type, **_):
        if isinstance(request, RecordDeployRequest):
            self.hosts[self.own_host].deploy = request.deploy
        else:
            self.hosts[self.own_host].deploys.receive(ForwardedRequest(request=request, reply_to=None))
