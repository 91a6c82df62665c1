"""Fetches the members' loads and call failure rates from the balancers."""

from __future__ import annotations

from dataclasses import replace

from quaestor_actors.actors.messages.loads import LoadsReply, LoadsRequest
from quaestor_actors.actors.services import merge_services, name_host
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.views.status import ClusterStatus, with_member_loads

REPLY_TIMEOUT_S = 1.0


def fetch_status_with_loads(cluster: RunningCluster) -> ClusterStatus:
    return add_member_loads(cluster, cluster.fetch_status())


def add_member_loads(cluster: RunningCluster, status: ClusterStatus, *, with_holders: bool = False) -> ClusterStatus:
    """Ask the balancers for the members' loads, and return the cluster status with these and the services.

    If a balancer does not answer, the result is flagged as incomplete.
    """
    # A silent host has delayed the command once already.
    trees = status.current_trees
    request = LoadsRequest(request_id="", needs_holders=with_holders)
    asks = {name: request for name, tree in trees.items() if tree.members or tree.balancer_address}
    if not asks or not any(tree.balancer_address for tree in trees.values()):
        return status
    try:
        _, answers = cluster.ask_hosts(asks, timeout_s=REPLY_TIMEOUT_S)
    except NotRunningError:
        answers = {}
    replies = {name: reply for name, reply in answers.items() if isinstance(reply, LoadsReply)}
    is_complete = len(replies) == len(asks) and all(reply.is_complete for reply in replies.values())
    queues = [each for reply in replies.values() for each in reply.queues]
    reports = [each for name, reply in replies.items() for each in name_host(reply.services, name)]
    # If no balancer has answered, a service that none names may still have members.
    agents = [agent for tree in trees.values() for agent in tree.agents if is_complete or reports]
    status = replace(status, queues=queues, services=merge_services(reports, queues, agents))
    return with_member_loads(status, {name: reply.loads for name, reply in replies.items()}, is_complete=is_complete)
