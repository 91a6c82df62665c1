"""Asks this host's root actor to stop its cluster."""

from __future__ import annotations

import os
import time
from pathlib import Path

from quaestor_actors.actors.messages.operator import EndReply, EndRequest
from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import TreeView
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import ROOT_REPLY_TIMEOUT_S, connect_to_cluster
from quaestor_actors.util.data_classes import dataclass

POLL_INTERVAL_S = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class ShutdownRequestResult:
    """The root actor's answer to a request to stop the cluster."""

    tree: TreeView
    is_shutdown_accepted: bool
    """Whether the cluster has accepted the request and is now stopping.

    It is False if the cluster runs an earlier version of quaestor, which does not know the request.
    """


def request_shutdown(directory: Path, *, with_members: bool, force: bool) -> ShutdownRequestResult:
    """Ask this host's root actor to stop its cluster.

    Args:
        directory: the cluster's runtime directory.
        with_members: every member stops with it, whatever `clusterShutdownAction` says.
        force: members get no time to exit by themselves.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    request_id = os.urandom(16).hex()
    deadline = time.monotonic() + ROOT_REPLY_TIMEOUT_S
    with connect_to_cluster(directory) as (connection, record):
        root = connection.parse_address(record.root_address)
        # Every version answers the second request. The answers come in the order of the requests.
        connection.send_without_waiting(
            root, EndRequest(request_id=request_id, stops_all_members=with_members, force=force)
        )
        has_ended = connection.send_without_waiting(root, StatusRequest(request_id=request_id))
        is_understood = False
        while (left_s := deadline - time.monotonic()) > 0 and not has_ended():
            match connection.receive(min(left_s, POLL_INTERVAL_S)):
                case EndReply():
                    is_understood = True
                case StatusReply(tree=tree):
                    return ShutdownRequestResult(tree=tree, is_shutdown_accepted=is_understood)
    raise NotRunningError(f"the root actor of {directory.name!r} does not answer")
