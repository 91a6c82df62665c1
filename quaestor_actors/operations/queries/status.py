"""Fetches the output of `quaestor status`: members, disk errors, peer groups and orphaned members."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.queries.disks import describe_disk_errors
from quaestor_actors.operations.queries.host_records import RemoteLogFetcher
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.peers import fetch_daemon_status
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.operations.queries.restart_due import CODE_REPLACED, advise_restart, needs_restart_after_upgrade
from quaestor_actors.operations.views.fields import build_document
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.silences import format_silence_lines
from quaestor_actors.operations.views.status import (
    ClusterStatus,
    MemberRow,
    build_cluster_document,
    build_status_listing,
)
from quaestor_actors.operations.views.status_documents import SilenceDocument
from quaestor_actors.transport.running_clusters import find_all_orphans
from quaestor_actors.util.bounded import UnresponsiveError

if TYPE_CHECKING:
    from quaestor_actors.operations.views.canary import CanaryCohort
    from quaestor_actors.operations.views.peers import GroupDocument
    from quaestor_actors.operations.views.report_documents import OrphanDocument, StatusDocument


def fetch_status_listing(
    cluster: RunningCluster, status: ClusterStatus, *, width: int | None = None
) -> OutputListing[MemberRow]:
    """`status` may be a part of the whole. `width` limits the lines that compare canaries."""
    listing = build_status_listing(status)
    compared, canary = _compare_canaries(cluster, status, width)
    lines, groups = ((), []) if status.selectors else _describe_groups()
    orphan_lines, without_cluster = ((), []) if status.selectors else _describe_orphans()
    is_due = needs_restart_after_upgrade(cluster.directory)
    restart = (f"restart due: {CODE_REPLACED}; {advise_restart(cluster.directory)}",) if is_due else ()

    def build_status_document() -> StatusDocument:
        return {
            **build_cluster_document(status, listing.rows),
            "canary": canary,
            "groups": groups,
            "without_cluster": without_cluster,
            "restart_due": is_due,
            "silences": [build_document(SilenceDocument, each) for each in status.silences],
        }

    return replace(
        listing,
        header_lines=(
            *listing.header_lines,
            *format_silence_lines(status.silences, status.now),
            *describe_disk_errors(cluster.directory),
            *restart,
            *lines,
            *orphan_lines,
            *compared,
        ),
        document=build_status_document,
    )


def _compare_canaries(
    cluster: RunningCluster, status: ClusterStatus, width: int | None
) -> tuple[tuple[str, ...], list[CanaryCohort]]:
    """Return lines of text and data for JSON, like the two functions below."""
    trees = status.current_trees
    if not any(tree.change is not None and tree.change.canary for tree in trees.values()):
        return (), []
    # There is seldom a canary.
    from quaestor_actors.adapters.records.event_selection import ClusterEventReader
    from quaestor_actors.operations.views.canary import build_canary_cohorts, format_cohort_table

    agents = {name: tuple(each.agent for each in tree.agents if each.affected) for name, tree in trees.items()}
    since = {name: tree.change.at for name, tree in trees.items() if tree.change is not None and agents[name]}
    others = RemoteLogFetcher(cluster).fetch_events({name: agents[name] for name in since}, since)
    events = {name: reply.events for name, reply in others.items()}
    if (begun := since.get(status.own_host)) is not None:
        # `status` has a line for that.
        with suppress(UnresponsiveError):
            own = ClusterEventReader(require_log_directory(cluster.directory))
            events[status.own_host] = tuple(own.read_new_events(agents[status.own_host], since=begun))
    if not (found := build_canary_cohorts(trees, events, status.loads)):
        # It has just begun, or no agent has changed.
        return (), []
    return ("", *format_cohort_table(found, None if width is None else width - 1)), found


def _describe_groups() -> tuple[tuple[str, ...], list[GroupDocument]]:
    try:
        reply = fetch_daemon_status()
    except QuaestorError as error:
        return (f"groups: {error}",), []
    if reply is None:
        return (), []
    # Without a peers daemon, nothing more is imported.
    from quaestor_actors.operations.views.peers import GroupDocument, format_group_lines, parse_groups
    from quaestor_actors.operations.views.peers_etcd import parse_group_etcds

    groups, now = parse_groups(reply), time.time()
    return format_group_lines(groups, parse_group_etcds(reply), now), [
        build_document(GroupDocument, each, now) for each in groups
    ]


def _describe_orphans() -> tuple[tuple[str, ...], list[OrphanDocument]]:
    """These members still run after their cluster has stopped."""
    if not (left := find_all_orphans(os.environ)):
        return (), []
    # There are seldom any.
    from quaestor_actors.core.diagnosis.problems import describe_leftover_members

    lines = tuple(
        f"cluster {cluster} has stopped: {describe_leftover_members(members, cluster)}"
        for cluster, members in left.items()
    )
    return lines, [
        {"cluster": cluster, "member": member, "pid": pid}
        for cluster, members in left.items()
        for pid, member in members.items()
    ]
