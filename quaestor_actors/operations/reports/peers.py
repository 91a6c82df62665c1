"""The groups that services of this user have joined here."""

from __future__ import annotations

import time

from quaestor_actors.core.hosts.selector import spelled
from quaestor_actors.errors import ConflictError
from quaestor_actors.operations.queries.peers import ask_shown
from quaestor_actors.operations.views.listing import ShownList
from quaestor_actors.operations.views.peers import PeerRow, groups_of, peers_listing
from quaestor_actors.operations.views.peers_etcd import stores_of

NO_MEMBER = "no service of this user here has joined a group"
HOW = "a Python service joins with quaestor_actors.cluster.Cluster('GROUP')"


def peers_list(name: str | None) -> ShownList[PeerRow]:
    """Return the list of `quaestor peers`.

    Args:
        name: of a group; None: all groups.

    Raises:
        NotRunningError: the peers daemon does not answer.
        OperationError: it belongs to another user.
        ConflictError: there is no such group.
    """
    answer = ask_shown() or {"stores": []}
    groups, stores = groups_of(answer), stores_of(answer)
    names = list(dict.fromkeys(each.group for each in groups))
    wanted = None if name is None else spelled(name, names)
    shown = [each for each in groups if wanted in {None, each.group}]
    if name is not None and not shown:
        there = f"there are {', '.join(names)}" if names else NO_MEMBER
        raise ConflictError(f"there is no group {name!r} here; {there}")
    has_members = bool(shown) or any(each.waiting for each in stores)
    return peers_listing(shown, stores, now=time.time(), notes=() if has_members else (NO_MEMBER, HOW))
