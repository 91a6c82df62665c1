"""Fetches the peer groups that this user's services on this machine have joined."""

from __future__ import annotations

import time

from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.peers import fetch_daemon_status
from quaestor_actors.operations.views.listing import OutputListing
from quaestor_actors.operations.views.peers import PeerRow, build_peers_listing, parse_groups
from quaestor_actors.operations.views.peers_etcd import parse_group_etcds

NO_GROUP_JOINED_REMARK = "none of your services on this machine has joined a group"
HOW_TO_JOIN_GROUP_REMARK = "a Python service joins with quaestor_actors.cluster.Cluster('GROUP')"


def fetch_peers_listing(name: str | None) -> OutputListing[PeerRow]:
    """Fetch the listing that `quaestor peers` prints.

    Args:
        name: the name of a group, or None for all groups.

    Raises:
        NotRunningError: the peers daemon does not answer.
        OperationError: it belongs to another user.
        ConflictError: there is no such group.
    """
    answer = fetch_daemon_status() or {"stores": []}
    groups, stores = parse_groups(answer), parse_group_etcds(answer)
    names = list(dict.fromkeys(each.group for each in groups))
    wanted = None if name is None else match_name_ignoring_case(name, names)
    selected_groups = [each for each in groups if wanted in {None, each.group}]
    if name is not None and not selected_groups:
        there = f"there are {', '.join(names)}" if names else NO_GROUP_JOINED_REMARK
        raise ConflictError(f"there is no group {name!r} here; {there}")
    has_members = bool(selected_groups) or any(each.members_waiting_to_join for each in stores)
    return build_peers_listing(
        selected_groups,
        stores,
        now=time.time(),
        remarks=() if has_members else (NO_GROUP_JOINED_REMARK, HOW_TO_JOIN_GROUP_REMARK),
    )
