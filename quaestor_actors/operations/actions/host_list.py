"""Has all reachable hosts change their list of hosts, for the commands that admit and remove one."""

from __future__ import annotations

import time
from collections.abc import Iterable
from dataclasses import field
from functools import partial
from typing import Any

from quaestor_actors.actors.messages.hosts import LauncherRequest
from quaestor_actors.actors.messages.maintenance import HostListReply, HostListRequest
from quaestor_actors.actors.messages.view import ConfigurationView, HostView
from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.core.hosts.list_edit import HostListEdit
from quaestor_actors.core.states import ConfigurationOutcome, HostConnectionState
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.operations.queries.etcd_members import fetch_etcd_voters
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.util.data_classes import dataclass

REPLY_TIMEOUT_S = 30.0
"""The seconds within which a launcher answers a request that changes no configuration."""
RETURN_TIMEOUT_S = 5.0
"""The seconds for which a silent host is waited for. Its tree, or that of this host, may just be restarting."""


def is_reachable(host: HostView) -> bool:
    return host.state in {HostConnectionState.HERE, HostConnectionState.JOINED}


def fetch_settled_hosts(cluster: RunningCluster, run: CommandRun) -> dict[str, HostView]:
    """Return the hosts, once no restart and no trial is under way. An interrupted command may have begun one."""
    hosts: dict[str, HostView] = {}

    def find_blocker() -> str:
        nonlocal hosts
        hosts = cluster.fetch_hosts()
        for host in hosts.values():
            if not host.is_current:
                if is_reachable(host) or 0 <= time.time() - host.since < RETURN_TIMEOUT_S:
                    return f"{host.name}: {host.reason}"
            elif (change := host.tree.change if host.tree else None) and _is_on_trial(change):
                return f"configuration {change.number} is on trial on {host.name or 'this host'}"
        return ""

    run.wait(cluster, find_blocker)
    return hosts


def _is_on_trial(change: ConfigurationView) -> bool:
    return change.result == ConfigurationOutcome.TRIAL and change.former is not None


def describe_operator(cluster: RunningCluster) -> str:
    return "@".join(filter(None, (find_user_name(), cluster.own_host)))


def ask_launcher(
    cluster: RunningCluster, host: str, request: LauncherRequest, *, timeout_s: float = REPLY_TIMEOUT_S
) -> Any:
    """A refusal is a `ConflictError`, and silence an `OperationError`."""
    key = LOCAL_HOST_PLACEHOLDER if host == cluster.own_host else host
    views, answers = cluster.ask_hosts({key: request}, timeout_s=timeout_s)
    if key not in answers:
        raise OperationError(f"{host}: {views[key].reason if key in views else 'it is no longer listed'}")
    if answers[key].refusal:
        raise ConflictError(f"{host or 'this host'}: {answers[key].refusal}")
    return answers[key]


def explain_unready_etcd(cluster: RunningCluster, hosts: Iterable[HostView], host: str | None = None) -> str:
    """Return "" once the cluster's etcd serves, with a vote on `host` if one is named; else what is missing."""
    voters = fetch_etcd_voters(cluster.directory, hosts)
    if not voters or any(each.is_serving and host in {None, each.host} for each in voters):
        return ""
    return f"the etcd of {host} does not vote yet" if host else "etcd does not serve yet"


@dataclass(frozen=True, slots=True, kw_only=True)
class HostListChange:
    """An edit for all hosts but the one that it is about."""

    cluster: RunningCluster
    edit: HostListEdit
    subject: str
    """The name of the host that comes or goes."""
    run: CommandRun
    own_name: str = ""
    """The name that this machine gets, if it has none yet."""
    _done: set[str] = field(default_factory=set)

    def check(self) -> dict[str, HostListReply]:
        """Return what each reachable host would do, and raise an error if one cannot make the edit."""
        try:
            return {name: self._send(name, only_plans=True) for name in self._list_pending()}
        except (ConflictError, OperationError) as error:
            raise ConflictError(f"{error}\nnothing was changed") from error

    def apply(self) -> None:
        """Make the edit, and report the files. This host comes last, so that its list shows an unfinished edit."""
        # Hosts may come back meanwhile.
        while pending := self._list_pending():
            name = pending[0]
            is_own = name == self.cluster.own_host
            self.run.show_progress(f"{name or 'this host'} changes its list of hosts")
            try:
                reply = self._send(name, only_plans=False)
            except (ConflictError, OperationError) as error:
                raise OperationError(f"{error}; the change is unfinished, and the same command continues it") from error
            for file in reply.written:
                self.run.report(f"{name or self.own_name or 'this host'}: wrote {file}")
            self._done.add(name)
            if is_own:
                self.run.wait(self.cluster, partial(self._explain_old_list, reply.number))
                self._done.add(self.cluster.own_host)
        for name in sorted(self.cluster.fetch_hosts().keys() - self._done - {self.subject}):
            self.run.report(f"{name}: cannot be reached; it makes the change when it is back")

    def _list_pending(self) -> list[str]:
        hosts = sorted(self.cluster.fetch_hosts().values(), key=lambda each: each.state == HostConnectionState.HERE)
        return [each.name for each in hosts if is_reachable(each) and each.name not in {self.subject, *self._done}]

    def _explain_old_list(self, number: int) -> str:
        """Return why the configuration with this number is not in force here yet, or ""."""
        hosts = self.cluster.fetch_hosts()
        tree = next(each.tree for each in hosts.values() if each.state == HostConnectionState.HERE)
        if tree is not None and (change := tree.change) is not None and change.number == number:
            if change.result == ConfigurationOutcome.TRIAL:
                return change.step or f"configuration {number} is on trial"
            if change.result != ConfigurationOutcome.GOOD:
                raise ConflictError(
                    f"the new list has failed on this host: {change.reason}; it stays in the files. Correct the "
                    "cause, run `quaestor apply`, and run this command again"
                )
        is_listed = self.subject in hosts
        return "" if is_listed == bool(self.edit.added) else "the actors of this host still have the previous list"

    def _send(self, host: str, *, only_plans: bool) -> HostListReply:
        by = describe_operator(self.cluster)
        request = HostListRequest(request_id="", edit=self.edit, by=by, only_plans=only_plans, own_name=self.own_name)
        timeout_s = REPLY_TIMEOUT_S if only_plans else self.run.left_s
        reply: HostListReply = ask_launcher(self.cluster, host, request, timeout_s=timeout_s)
        return reply
