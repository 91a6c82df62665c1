"""Fetches the output of `quaestor status`: members, disk errors, peer groups and orphaned members."""

from __future__ import annotations

import os
import time
from dataclasses import replace
from typing import TYPE_CHECKING

from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.queries.disks import describe_disk_errors
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.peers import fetch_daemon_status
from quaestor_actors.operations.queries.restart_due import (
    CODE_REPLACED_MESSAGE,
    describe_how_to_restart,
    needs_restart_after_upgrade,
)
from quaestor_actors.operations.views.fields import (
    build_document,
)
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

if TYPE_CHECKING:
    from quaestor_actors.operations.views.canary import CanaryCohort
    from quaestor_actors.operations.views.peers import GroupDocument
    from quaestor_actors.operations.views.report_documents import OrphanDocument, StatusDocument


def fetch_status_listing(
    cluster: RunningCluster, status: ClusterStatus, *, width: int | None = None
) -> OutputListing[MemberRow]:
    """Fetch the listing that `quaestor status` prints.

    Args:
        cluster: the running cluster.
        status: its status, or a part of that.
        width: the terminal's width for the lines that compare canaries, or None for no limit.
    """
    listing = build_status_listing(status)
    compared, canary = _compare_canary_with_other_members(cluster, status, width)
    lines, groups = ((), []) if status.selectors else _describe_peer_groups()
    orphan_lines, without_cluster = ((), []) if status.selectors else _describe_orphans()
    is_due = needs_restart_after_upgrade(cluster.directory)
    restart = (f"restart due: {CODE_REPLACED_MESSAGE}; {describe_how_to_restart(cluster.directory)}",) if is_due else ()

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


def _compare_canary_with_other_members(
    cluster: RunningCluster, status: ClusterStatus, width: int | None
) -> tuple[tuple[str, ...], list[CanaryCohort]]:
    """Compare the canary members with the other members, and return text lines and JSON data."""
    if not any(tree.change is not None and tree.change.canary for tree in status.current_trees.values()):
        return (), []
    # There is seldom a canary.
    from quaestor_actors.operations.queries.canary import compare_canary_members
    from quaestor_actors.operations.views.canary import format_cohort_table

    if not (found := compare_canary_members(cluster, status)):
        # It has just begun, or no agent has changed.
        return (), []
    return ("", *format_cohort_table(found, None if width is None else width - 1)), found


def _describe_peer_groups() -> tuple[tuple[str, ...], list[GroupDocument]]:
    """Describe the peer groups that local services have joined, as text lines and JSON data."""
    try:
        reply = fetch_daemon_status()
    except QuaestorError as error:
        return (f"groups: {error}",), []
    if reply is None:
        return (), []
    # Without a peers daemon, nothing more is imported.
    from quaestor_actors.operations.views.peers import GroupDocument, format_group_status_lines, parse_groups
    from quaestor_actors.operations.views.peers_etcd import parse_group_etcds

    groups, now = parse_groups(reply), time.time()
    return format_group_status_lines(groups, parse_group_etcds(reply), now), [
        build_document(GroupDocument, each, now) for each in groups
    ]


def _describe_orphans() -> tuple[tuple[str, ...], list[OrphanDocument]]:
    """Describe the members that still run after their cluster has stopped, as text lines and JSON data."""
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
