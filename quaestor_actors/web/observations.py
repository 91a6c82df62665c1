"""Following one host through its observer, and what an observer finds beside its tree."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.observer import (
    LeaderView,
    ObservationReply,
    ObservationRequest,
    Surroundings,
    UsageReply,
    UsageRequest,
)
from quaestor_actors.actors.messages.status import StatusRequest
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.adapters.records import refused_configuration, runtime_directory
from quaestor_actors.errors import ConflictError, NotRunningError, QuaestorError
from quaestor_actors.operations.queries.disks import disk_lines
from quaestor_actors.operations.queries.hosts import THIS_HOST, ask_hosts
from quaestor_actors.operations.queries.peers import ask_groups
from quaestor_actors.operations.views.changes import refusal_lines
from quaestor_actors.operations.views.peers import GroupView, has_elections, in_order, why_no_leader
from quaestor_actors.operations.views.status import killed_launcher_line
from quaestor_actors.transport.running_clusters import launch_command
from quaestor_actors.web.observed_host import tree_after
from quaestor_actors.web.observer import LOADS_S, MEASURE_S
from quaestor_actors.web.overview import SeenHost

NEWS_S = MEASURE_S + LOADS_S + 1.0
"""An observer answers within this time, with a measurement if nothing has happened."""
POLL_S = 1.0
"""The time between two requests to a host that has no observer, or does not answer."""


class HostFollower:
    """Asks one host for its news, again and again."""

    def __init__(self, directory: Path, name: str, *, is_own: bool) -> None:
        """Take the cluster's runtime directory, and the name of the host; on one machine it is empty."""
        self._directory = directory
        self._asked = THIS_HOST if is_own else name
        self._request = ObservationRequest(request_id="")
        self._is_polled = False
        awaited = HostView(name=name, address="", state="here" if is_own else "awaited", since=time.time(), reason="")
        self._seen = SeenHost(view=awaited)

    def next(self) -> SeenHost:
        """Wait for news of the host, at most some seconds, and return its state."""
        if self._is_polled:
            time.sleep(POLL_S)
        try:
            self._seen = self._ask()
        except NotRunningError as error:
            self._seen = self._without_observer(replace(self._seen.view, is_current=False, reason=str(error)))
        return self._seen

    def _ask(self) -> SeenHost:
        hosts, answers = ask_hosts(
            self._directory, {self._asked: self._request}, timeout_s=NEWS_S, others_timeout_s=NEWS_S
        )
        view, reply = hosts[self._asked], answers.get(self._asked)
        if isinstance(reply, ObservationReply) and reply.observer:
            return self._with_news(view, reply)
        if view.state in {"here", "joined"} or self._seen.view.tree is None:
            # Every version answers this, and the last tree of a lost host comes with it.
            view = ask_hosts(self._directory, {self._asked: StatusRequest(request_id="")})[0][self._asked]
        return self._without_observer(view)

    def _with_news(self, view: HostView, reply: ObservationReply) -> SeenHost:
        seen, self._is_polled = self._seen, False
        self._request = replace(self._request, observer=reply.observer, number=reply.number)
        tree = tree_after(seen.view.tree, reply)
        return SeenHost(
            view=replace(view, name=seen.view.name, tree=tree, tree_at=time.time()),
            measurement=reply.measurement or seen.measurement,
            measurement_before=seen.measurement if reply.measurement else seen.measurement_before,
            surroundings=reply.surroundings or seen.surroundings,
        )

    def _without_observer(self, view: HostView) -> SeenHost:
        before, self._is_polled = self._seen.view, True
        self._request = ObservationRequest(request_id="")
        if not view.is_current and before.tree is not None:
            view = replace(view, tree=before.tree, tree_at=before.tree_at)
        return SeenHost(view=replace(view, name=before.name))


def ask_usage(directory: Path, member: str, host: str) -> UsageReply:
    """Return the last hour of a member on a host, or on `THIS_HOST`.

    Raises:
        ConflictError: there is no such member, or its host does not answer or keeps no such records.
        NotRunningError: this host's root has ended, or does not answer.
    """
    hosts, answers = ask_hosts(directory, {host: UsageRequest(request_id="", member=member)})
    reply = answers.get(host)
    if not isinstance(reply, UsageReply):
        raise ConflictError(f"host {host} sends no last hour: {hosts[host].reason}")
    if reply.refusal:
        raise ConflictError(reply.refusal)
    return reply


def surroundings_in(directory: Path) -> Surroundings:
    """Return the facts about this host that its tree does not know."""
    is_killed = runtime_directory.launcher_of(directory) is None
    warnings = [
        *([killed_launcher_line(launch_command(directory))] if is_killed else []),
        *refusal_lines(refused_configuration.read(directory)),
        *disk_lines(directory),
    ]
    try:
        groups = ask_groups()
    except QuaestorError as error:
        return Surroundings(warnings=(*warnings, f"groups: {error}"))
    return Surroundings(warnings=tuple(warnings), groups=tuple(map(_leader_of, groups)))


def _leader_of(group: GroupView) -> LeaderView:
    leader = group.leader
    return LeaderView(
        group=group.group,
        members=tuple(each.name for each in in_order(group)),
        leader="" if leader is None else leader.name,
        pid=leader.pid if leader is not None and leader.is_here else None,
        since=None if leader is None else leader.since,
        why=group.why if leader is not None else why_no_leader(group) if has_elections(group) else "",
    )
