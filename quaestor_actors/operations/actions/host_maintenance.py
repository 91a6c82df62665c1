"""What the commands that drain and rebalance hosts share: the polls, and the requests to a host."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from quaestor_actors.actors.messages.maintenance import DrainReply, DrainRequest
from quaestor_actors.core.hosts.near_names import format_name_list
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.advice import format_advised_command
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.waiting.command_run import CommandRun
from quaestor_actors.operations.waiting.drain_rules import HostsSnapshot

SLOW_REPLY_TIMEOUT_S = 5.0
"""The time for a reply that waits for a disk, or for members."""
SILENCE_TIMEOUT_S = 15.0
"""The time for which a command waits for a silent host. That covers a restart of its tree."""
CLIENT_UPDATE_DELAY_S = 1.0
"""The time that clients get to follow a change in discovery."""


def wait_for_hosts(
    cluster: RunningCluster, run: CommandRun, host: str, list_blockers: Callable[[HostsSnapshot], Iterable[str]]
) -> HostsSnapshot:
    """Poll until there is no blocker, and return the last poll. If this host or `host` stays silent, give up."""
    cluster.require_recent_launcher()
    hosts, answered_at = HostsSnapshot(host=host, views={}, agents={}), time.monotonic()

    def find_blocker() -> str:
        nonlocal hosts, answered_at
        try:
            hosts, answered_at = _fetch_snapshot(cluster, host), time.monotonic()
            return format_name_list(list(list_blockers(hosts)))
        except NotRunningError as error:
            if time.monotonic() > answered_at + SILENCE_TIMEOUT_S:
                raise
            return str(error)

    run.poll(find_blocker, when=f"after {run.timeout_s:g} s")
    return hosts


def send_drain_request(cluster: RunningCluster, host: str, request: DrainRequest) -> list[str]:
    """Return a blocker if the host does not confirm the request. A refusal is an `OperationError`."""
    views, answers = cluster.ask_hosts({host: request}, timeout_s=SLOW_REPLY_TIMEOUT_S)
    if host not in answers:
        return [f"{host}: {views[host].reason if host in views else 'is no longer listed'}"]
    if answers[host].refusal:
        raise OperationError(f"{host} {answers[host].refusal}")
    return []


def _fetch_snapshot(cluster: RunningCluster, host: str) -> HostsSnapshot:
    asked, answers = cluster.ask_hosts(DrainRequest(request_id=""))
    views = cluster.fetch_hosts()
    if host not in views or host not in asked:
        raise ConflictError(f"there is no host {host!r}; the hosts are {format_name_list(list(views))}")
    view = views[host]
    if host not in answers or not view.is_current:
        is_away = view.state in {HostConnectionState.LOST, HostConnectionState.AWAITED}
        remedy = f"; start it, or run `{format_advised_command('hosts', 'remove', host)}`" if is_away else ""
        raise NotRunningError(f"{host} is {view.state}: {view.reason or asked[host].reason}{remedy}")
    replies = {name: each for name, each in answers.items() if isinstance(each, DrainReply)}
    agents = {name: {agent.agent: agent for agent in each.agents} for name, each in replies.items()}
    announced = frozenset(name for name, each in replies.items() if each.is_announced)
    return HostsSnapshot(host=host, views=views, agents=agents, announced=announced)
