"""Queries this user's peers daemon for its groups, and asks it to hand over a group's leadership."""

from __future__ import annotations

import os
import socket
import time
from typing import TYPE_CHECKING

from quaestor_actors.adapters.machine.user_name import find_user_name
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.exit_codes import TimedOutError
from quaestor_actors.util.peers_directory import CONTROL_SOCKET_NAME, find_peers_directory

if TYPE_CHECKING:
    from quaestor_actors.cluster.protocol import FailureKind, MessageFromDaemon, MessageToDaemon
    from quaestor_actors.cluster.snapshot import DaemonSnapshot
    from quaestor_actors.operations.views.listing import OutputListing
    from quaestor_actors.operations.views.peers import GroupView, PeerRow

REPLY_TIMEOUT_S = 3.0
HAND_OVER_TIMEOUT_S = 15.0
"""The peers daemon itself gives up earlier."""
NO_GROUP_REMARK = "none of your services on this machine has joined a group"
HOW_TO_JOIN_REMARK = "a Python service joins with quaestor_actors.cluster.Cluster('GROUP')"

_HAND_OVER_ERRORS: dict[FailureKind, type[OperationError]] = {
    "timeout": TimedOutError,
    "etcd": OperationError,
}
"""Any other kind of failure is a conflict."""


def get_daemon_directory() -> str:
    return find_peers_directory(os.environ)


def fetch_daemon_status() -> DaemonSnapshot | None:
    """Return the status of the peers daemon, or None if no daemon runs.

    None also means that no service on this machine has joined a group.

    Raises:
        NotRunningError: it does not answer.
        OperationError: it belongs to another user.
    """
    answer = _ask_daemon({"show": {}}, REPLY_TIMEOUT_S)
    return None if answer is None else answer["shown"]


def fetch_groups() -> tuple[GroupView, ...]:
    daemon_status = fetch_daemon_status()
    if daemon_status is None:
        return ()
    # `quaestor status` does not need this import while no daemon runs.
    from quaestor_actors.operations.views.peers import parse_groups

    return parse_groups(daemon_status)


def fetch_peers_listing(name: str | None) -> OutputListing[PeerRow]:
    """List one group, or all with None."""
    from quaestor_actors.core.hosts.selector import match_name_ignoring_case
    from quaestor_actors.operations.views.peers import build_peers_listing, parse_groups
    from quaestor_actors.operations.views.peers_etcd import parse_group_etcds

    answer = fetch_daemon_status() or {"stores": []}
    groups, stores = parse_groups(answer), parse_group_etcds(answer)
    names = list(dict.fromkeys(each.group for each in groups))
    wanted = None if name is None else match_name_ignoring_case(name, names)
    selected = [each for each in groups if wanted in {None, each.group}]
    if name is not None and not selected:
        there = f"there are {', '.join(names)}" if names else NO_GROUP_REMARK
        raise ConflictError(f"there is no group {name!r} here; {there}")
    has_members = bool(selected) or any(each.waiting for each in stores)
    remarks = () if has_members else (NO_GROUP_REMARK, HOW_TO_JOIN_REMARK)
    return build_peers_listing(selected, stores, now=time.time(), remarks=remarks)


def hand_over(group: str, to: str | None) -> str | None:
    """Hand a group's leadership to a member, or the next in line. Return the new leader, or None if no daemon runs.

    Raises:
        ConflictError: the group has no leader, or no such member that may lead.
        TimedOutError: the leader has not ended its work in time.
        NotRunningError: the daemon does not answer.
        OperationError: etcd does not answer.
    """
    answer = _ask_daemon({"hand_over": {"group": group, "to": to, "by": _format_requester()}}, HAND_OVER_TIMEOUT_S)
    if answer is None or "handed" in answer:
        return None if answer is None else answer["handed"]["to"]
    kind, reason = answer["failed"]["kind"], answer["failed"]["reason"]
    if (error := _HAND_OVER_ERRORS.get(kind)) is not None:
        raise error(reason)
    raise ConflictError(f"{reason} (`quaestor peers` shows the groups here)")


def _ask_daemon(question: MessageToDaemon, timeout_s: float) -> MessageFromDaemon | None:
    place = get_daemon_directory()
    try:
        os.lstat(f"{place}/{CONTROL_SOCKET_NAME}")
        # `quaestor status` does not need this import while no daemon runs.
        from quaestor_actors.cluster import control_socket

        answer = control_socket.ask_daemon(place, question, timeout_s=timeout_s)
    except FileNotFoundError, NotADirectoryError:
        return None
    except TimeoutError as error:
        raise NotRunningError(
            f"the peers daemon does not answer within {timeout_s:g} s; its log is {place}/daemon.log"
        ) from error
    except PermissionError as error:
        raise OperationError(f"the peers daemon in {place} is closed to this user: ask as its owner") from error
    if answer is not None and "refused" in answer:
        raise OperationError(answer["refused"]["reason"])
    return answer


def _format_requester() -> str:
    """Return the current user as `user@host`, to record who requested a hand-over."""
    return f"{find_user_name()}@{socket.gethostname()}"
