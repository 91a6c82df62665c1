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
from quaestor_actors.actors.tree_versions import TreeCopy
from quaestor_actors.adapters.records import refused_configuration, runtime_directory
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import ConflictError, NotRunningError, QuaestorError
from quaestor_actors.operations.queries.disks import describe_disk_errors
from quaestor_actors.operations.queries.hosts import LOCAL_HOST_PLACEHOLDER, RunningCluster
from quaestor_actors.operations.queries.peers import fetch_groups
from quaestor_actors.operations.views.changes import format_config_error_lines
from quaestor_actors.operations.views.peers import GroupView, explain_missing_leader, has_elections, sort_peers
from quaestor_actors.operations.views.status import format_launcher_killed_warning
from quaestor_actors.transport.running_clusters import format_launch_command
from quaestor_actors.web.observer import BALANCER_LOADS_TIMEOUT_S, MEASURE_INTERVAL_S
from quaestor_actors.web.overview import HostStatusSnapshot

HOST_UPDATE_TIMEOUT_S = MEASURE_INTERVAL_S + BALANCER_LOADS_TIMEOUT_S + 1.0
"""The seconds to wait for a host's observer to answer a long poll.

If nothing has happened, the observer answers with its next measurement.
"""
POLL_INTERVAL_S = 1.0
"""The seconds between status polls of a host that has no observer or does not answer."""


class HostUpdatePoller:
    """The client that long-polls one host for updates of its status and measurements."""

    def __init__(self, cluster: RunningCluster, name: str, *, is_own: bool) -> None:
        """Create a poller for the named host of a cluster. The name is empty in a single-host cluster."""
        self._cluster = cluster
        self._polled_host_name = LOCAL_HOST_PLACEHOLDER if is_own else name
        self._observed_tree = TreeCopy()
        self._uses_periodic_status_polls = False
        presence = HostConnectionState.HERE if is_own else HostConnectionState.AWAITED
        awaited = HostView(name=name, address="", state=presence.value, since=time.time(), reason="")
        self._latest_host_snapshot = HostStatusSnapshot(view=awaited)

    def wait_for_update(self) -> HostStatusSnapshot:
        """Wait up to a few seconds for an update from the host, and return the host's latest state."""
        if self._uses_periodic_status_polls:
            time.sleep(POLL_INTERVAL_S)
        try:
            self._latest_host_snapshot = self._fetch_update()
        except NotRunningError as error:
            self._latest_host_snapshot = self._switch_to_periodic_status_polls(
                replace(self._latest_host_snapshot.view, is_current=False, reason=str(error))
            )
        return self._latest_host_snapshot

    def _fetch_update(self) -> HostStatusSnapshot:
        observer, number = self._observed_tree.version
        request = ObservationRequest(request_id="", observer=observer, number=number, takes_differences=True)
        hosts, answers = self._cluster.ask_hosts({self._polled_host_name: request}, timeout_s=HOST_UPDATE_TIMEOUT_S)
        view, reply = hosts[self._polled_host_name], answers.get(self._polled_host_name)
        if isinstance(reply, ObservationReply) and reply.difference is not None:
            return self._apply_update(view, reply, reply.difference)
        if (
            view.state in {HostConnectionState.HERE, HostConnectionState.JOINED}
            or self._latest_host_snapshot.view.tree is None
        ):
            # Every version answers this, and the last tree of a lost host comes with it.
            hosts, _ = self._cluster.ask_hosts({self._polled_host_name: StatusRequest(request_id="")})
            view = hosts[self._polled_host_name]
        return self._switch_to_periodic_status_polls(view)

    def _apply_update(self, view: HostView, reply: ObservationReply, difference: TreeDifference) -> HostStatusSnapshot:
        previous, self._uses_periodic_status_polls = self._latest_host_snapshot, False
        self._observed_tree = self._observed_tree.apply(difference)
        return HostStatusSnapshot(
            view=replace(view, name=previous.view.name, tree=self._observed_tree.tree, tree_at=time.time()),
            usage_measurement=reply.measurement or previous.usage_measurement,
            previous_usage_measurement=previous.usage_measurement
            if reply.measurement
            else previous.previous_usage_measurement,
            host_facts=reply.surroundings or previous.host_facts,
        )

    def _switch_to_periodic_status_polls(self, view: HostView) -> HostStatusSnapshot:
        before, self._uses_periodic_status_polls = self._latest_host_snapshot.view, True
        self._observed_tree = TreeCopy()
        if not view.is_current and before.tree is not None:
            view = replace(view, tree=before.tree, tree_at=before.tree_at)
        return HostStatusSnapshot(view=replace(view, name=before.name))


def fetch_member_usage(cluster: RunningCluster, member: str, host: str) -> UsageReply:
    """Fetch a member's resource usage over the last hour from the named host or from `LOCAL_HOST_PLACEHOLDER`.

    Raises:
        ConflictError: there is no such member, or its host does not answer or keeps no such records.
        NotRunningError: this host's root has ended, or does not answer.
    """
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
    refusals = tuple(format_config_error_lines(refused_configuration.read_configuration_refusal(directory)))
    warnings = (
        *([format_launcher_killed_warning(format_launch_command(directory))] if is_killed else []),
        *refusals,
        *describe_disk_errors(directory),
    )
    facts = HostFacts(warnings=warnings, configuration_warnings=refusals)
    try:
        groups = fetch_groups()
    except QuaestorError as error:
        return replace(facts, warnings=(*warnings, f"groups: {error}"))
    return replace(facts, groups=tuple(map(_build_leader_view, groups)))


def _build_leader_view(group: GroupView) -> LeaderView:
    leader = group.leader
    return LeaderView(
        group=group.group,
        members=tuple(each.name for each in sort_peers(group)),
        leader="" if leader is None else leader.name,
        pid=leader.pid if leader is not None and leader.is_local else None,
        since=None if leader is None else leader.since,
        why=group.leader_change_reason
        if leader is not None
        else explain_missing_leader(group)
        if has_elections(group)
        else "",
    )
