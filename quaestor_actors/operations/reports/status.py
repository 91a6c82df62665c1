"""The members of a cluster, with what else its operator should see: disks, groups, members without their cluster."""

from __future__ import annotations

import os
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

from quaestor_actors.errors import QuaestorError
from quaestor_actors.operations.queries.disks import disk_lines
from quaestor_actors.operations.queries.hosts import hosts_of
from quaestor_actors.operations.queries.peers import ask_shown
from quaestor_actors.operations.queries.restart_due import REPLACED, describe_restart, is_restart_due
from quaestor_actors.operations.views.listing import ShownList, document_of
from quaestor_actors.operations.views.status import ClusterStatus, status_listing
from quaestor_actors.transport.running_clusters import left_beside


def status_list(directory: Path, shown: ClusterStatus, *, width: int | None = None) -> ShownList[Any]:
    """Return the list of `quaestor status`.

    Args:
        directory: the cluster's runtime directory.
        shown: its status, or a part of that.
        width: of the terminal, for the lines that compare canaries; None: they are as long as they need.
    """
    listing = status_listing(shown)
    compared, canary = _canary(directory, shown, width)
    lines, documents = ((), []) if shown.selectors else _groups()
    notes, without_cluster = ((), []) if shown.selectors else _left_members()
    is_due = is_restart_due(directory)
    restart = (f"restart due: {REPLACED}; {describe_restart(directory)}",) if is_due else ()
    return replace(
        listing,
        head=(*listing.head, *disk_lines(directory), *restart, *lines, *notes, *compared),
        document=lambda: {
            **document_of(listing),
            "canary": canary,
            "groups": documents,
            "without_cluster": without_cluster,
            "restart_due": is_due,
        },
    )


def _canary(directory: Path, shown: ClusterStatus, width: int | None) -> tuple[tuple[str, ...], list[dict[str, Any]]]:
    """Return the lines that compare canaries with the other members, and the same as plain data."""
    trees = (host.tree for host in hosts_of(shown).values() if host.is_current)
    if not any(tree is not None and tree.change is not None and tree.change.canary for tree in trees):
        return (), []
    # There is seldom a canary.
    from quaestor_actors.operations.queries.canary import compare
    from quaestor_actors.operations.views.canary import side_documents, side_lines

    if not (found := compare(directory, shown)):
        # It has just begun, or no agent has changed.
        return (), []
    return ("", *side_lines(found, None if width is None else width - 1)), side_documents(found)


def _groups() -> tuple[tuple[str, ...], list[dict[str, Any]]]:
    """Return the lines about the groups that services here have joined, and the same as plain data."""
    try:
        shown = ask_shown()
    except QuaestorError as error:
        return (f"groups: {error}",), []
    if shown is None:
        return (), []
    # Without a peers daemon, nothing more is imported.
    from quaestor_actors.operations.views.peers import group_document, group_lines, groups_of
    from quaestor_actors.operations.views.peers_etcd import stores_of

    groups, now = groups_of(shown), time.time()
    return group_lines(groups, stores_of(shown), now), [group_document(each, now) for each in groups]


def _left_members() -> tuple[tuple[str, ...], list[dict[str, Any]]]:
    """Return the lines about members that run on although their cluster has ended, and the same as plain data."""
    if not (left := left_beside(os.environ)):
        return (), []
    # There are seldom any.
    from quaestor_actors.core.diagnosis.problems import run_on

    lines = tuple(f"cluster {cluster} has stopped: {run_on(members, cluster)}" for cluster, members in left.items())
    return lines, [
        {"cluster": cluster, "member": member, "pid": pid}
        for cluster, members in left.items()
        for pid, member in members.items()
    ]
