"""Fetches live updates from a host's `HostObserver`, and collects extra facts about this host."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

from quaestor_actors.actors.messages.observer import (
    HostFacts,
    LeaderView,
    ObservationReply,
    ObservationRequest,
    UsageReply,
    UsageRequest,
)
from quaestor_actors.actors.messages.status import StatusRequest, TreeDifference
from quaestor_actors.actors.messages.view import HostView
from quaestor_actors.actors.shifted_times import shift_times
from quaestor_actors.actors.tree_versions import TreeCopy
from quaestor_actors.adapters.records import refused_configuration, runtime_directory
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import ConflictError, NotRunningError, QuaestorError
from quaestor_actors.operations.queries.disks import describe_disk_errors
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.queries.peers import fetch_groups
from quaestor_actors.operations.views.changes import describe_config_errors
from quaestor_actors.operations.views.peers import GroupView, explain_missing_leader, has_elections, sort_peers
from quaestor_actors.operations.views.status import warn_launcher_killed
from quaestor_actors.transport.running_clusters import format_launch_command
from quaestor_actors.web.observer import LOADS_TIMEOUT_S, MEASURE_INTERVAL_S
from quaestor_actors.web.overview import HostStatusSnapshot

UPDATE_TIMEOUT_S = MEASURE_INTERVAL_S + LOADS_TIMEOUT_S + 1.0
"""If nothing has happened, an observer answers a long poll with its next measurement."""
POLL_INTERVAL_S = 1.0
"""The seconds between status polls of a host that has no observer or does not answer."""


class HostPoller:
    """Long-polls one host for its status and measurements."""

    def __init__(self, cluster: RunningCluster, name: str, *, is_own: bool) -> None:
        self._cluster = cluster
        self._host = LOCAL_HOST_PLACEHOLDER if is_own else name
        self._tree = TreeCopy()
        self._is_polling = False
        presence = HostConnectionState.HERE if is_own else HostConnectionState.AWAITED
        awaited = HostView(name=name, address="", state=presence.value, since=time.time(), reason="")
        self._latest = HostStatusSnapshot(view=awaited)

    def wait_for_update(self) -> HostStatusSnapshot:
        """Wait up to a few seconds for an update from the host, and return the host's latest state."""
        if self._is_polling:
            time.sleep(POLL_INTERVAL_S)
        try:
            self._latest = self._fetch()
        except NotRunningError as error:
            self._latest = self._fall_back(replace(self._latest.view, is_current=False, reason=str(error)))
        return self._latest

    def _fetch(self) -> HostStatusSnapshot:
        observer, number = self._tree.version
        request = ObservationRequest(request_id="", observer=observer, number=number)
        hosts, answers = self._cluster.ask_hosts({self._host: request}, timeout_s=UPDATE_TIMEOUT_S)
        view, reply = hosts[self._host], answers.get(self._host)
        if isinstance(reply, ObservationReply) and reply.difference is not None:
            return self._apply(view, reply, reply.difference)
        if view.state in {HostConnectionState.HERE, HostConnectionState.JOINED} or self._latest.view.tree is None:
            # A host without an observer answers this, and the last tree of a lost host comes with it.
            hosts, _ = self._cluster.ask_hosts({self._host: StatusRequest(request_id="")})
            view = hosts[self._host]
        return self._fall_back(view)

    def _apply(self, view: HostView, reply: ObservationReply, difference: TreeDifference) -> HostStatusSnapshot:
        previous, self._is_polling = self._latest, False
        self._tree = self._tree.apply(difference)
        tree = shift_times(self._tree.tree, -view.clock_lead_s)
        return HostStatusSnapshot(
            view=replace(view, name=previous.view.name, tree=tree, tree_at=time.time()),
            measurement=reply.measurement or previous.measurement,
            previous_measurement=previous.measurement if reply.measurement else previous.previous_measurement,
            facts=reply.surroundings or previous.facts,
        )

    def _fall_back(self, view: HostView) -> HostStatusSnapshot:
        before, self._is_polling = self._latest.view, True
        self._tree = TreeCopy()
        if not view.is_current and before.tree is not None:
            view = replace(view, tree=before.tree, tree_at=before.tree_at)
        return HostStatusSnapshot(view=replace(view, name=before.name))


def fetch_member_usage(cluster: RunningCluster, member: str, host: str) -> UsageReply:
    hosts, answers = cluster.ask_hosts({host: UsageRequest(request_id="", member=member)})
    reply = answers.get(host)
    if not isinstance(reply, UsageReply):
        raise ConflictError(f"host {host} sends no usage of members: {hosts[host].reason}")
    if reply.refusal:
        raise ConflictError(reply.refusal)
    return reply


def collect_host_facts(directory: Path) -> HostFacts:
    """Collect this host's warnings and peer groups, which the supervision tree does not report."""
    is_killed = runtime_directory.find_launcher_pid(directory) is None
    refusals = tuple(describe_config_errors(refused_configuration.read_configuration_refusal(directory)))
    warnings = (
        *([warn_launcher_killed(format_launch_command(directory))] if is_killed else []),
        *refusals,
        *describe_disk_errors(directory),
    )
    facts = HostFacts(warnings=warnings, configuration_warnings=refusals)
    try:
        groups = fetch_groups()
    except QuaestorError as error:
        return replace(facts, warnings=(*warnings, f"groups: {error}"))
    return replace(facts, groups=tuple(map(_describe_leader, groups)))


def _describe_leader(group: GroupView) -> LeaderView:
    leader = group.leader
    return LeaderView(
        group=group.group,
        members=tuple(each.name for each in sort_peers(group)),
        leader="" if leader is None else leader.name,
        pid=leader.pid if leader is not None and leader.is_local else None,
        since=None if leader is None else leader.since,
        why=group.why if leader is not None else explain_missing_leader(group) if has_elections(group) else "",
    )
