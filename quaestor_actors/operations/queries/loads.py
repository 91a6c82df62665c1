"""What the balancers know of the members: their loads, and how many calls they fail."""

from __future__ import annotations

from pathlib import Path

from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import ask_hosts, fetch_cluster_status, index_hosts_by_name
from quaestor_actors.operations.views.status import ClusterStatus, with_loads

BALANCER_TIMEOUT_S = 1.0
"""How long a command waits for a balancer that hangs."""


def fetch_status_with_loads(directory: Path) -> ClusterStatus:
    """Return the status of a running cluster on all its hosts, with what the balancers know.

    Raises:
        NotRunningError: the cluster has stopped, or does not answer.
    """
    return add_loads(directory, fetch_cluster_status(directory))


def add_loads(directory: Path, status: ClusterStatus) -> ClusterStatus:
    """Return a status with what the balancers know, or with the fact that they do not answer."""
    # A silent host has delayed the command once already.
    trees = {
        name: host.tree
        for name, host in index_hosts_by_name(status).items()
        if host.is_current and host.tree is not None
    }
    asks = {name: LoadsRequest(request_id="") for name, tree in trees.items() if tree.members}
    if not asks or not any(tree.balancer_address for tree in trees.values()):
        return status
    try:
        _, answers = ask_hosts(directory, asks, timeout_s=BALANCER_TIMEOUT_S)
    except NotRunningError:
        answers = {}
    replies = {name: reply for name, reply in answers.items() if isinstance(reply, LoadsReply)}
    is_complete = len(replies) == len(asks) and all(reply.is_complete for reply in replies.values())
    return with_loads(status, {name: reply.loads for name, reply in replies.items()}, is_complete=is_complete)
