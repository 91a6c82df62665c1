"""Asking the hosts of a running cluster. A cluster on one machine is one host with an empty name.

So commands need not know how many hosts there are. Among several hosts, the root of this host passes requests on and
collects the answers. On one machine the command sends each request to the root itself: every version answers that.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from quaestor_actors.actors.messages.status import StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import HostView, TreeView
from quaestor_actors.adapters.records import refused_configuration, runtime_directory
from quaestor_actors.adapters.records.runtime_directory import SystemRecord
from quaestor_actors.core.crossing import Crossing
from quaestor_actors.errors import NotRunningError
from quaestor_actors.operations.remarks import remark
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.transport import settings
from quaestor_actors.transport.actor_system import Connection, attach
from quaestor_actors.transport.running_clusters import (
    cookie_of,
    find_own_cluster,
    is_alive,
    launch_command,
    record_of,
)

THIS_HOST = ""
"""The only host of a cluster on one machine; among several hosts the one on which the command runs."""

ANSWER_TIMEOUT_S = 3.0
REPLACEMENT_S = 3.0
"""How long a command waits for the successor of the actor that knows the other hosts."""
POLL_S = 0.1
LOOK_S = 0.25
"""How often a command that waits for a reply looks whether the actors have ended."""

Reply = TypeVar("Reply")

Way = Callable[[Any, float], Any]
"""Sends a request to the root, and returns the reply; None: there was none within so many seconds."""

_way: list[Way] = []
"""The one that this process has, if it is an actor of the cluster; else it opens an endpoint for each request."""


def ask_through(way: Way) -> None:
    """Send all further requests of this process through an actor of the cluster."""
    _way[:] = [way]


def running_cluster(name: str | None) -> Path:
    """Return the runtime directory of a running cluster of this user.

    Args:
        name: of the cluster; None: the only one that runs.

    Raises:
        NotRunningError: no cluster runs, or not the named one.
        OperationError: several clusters run, and the command names none.
    """
    return find_own_cluster(os.environ, name)


def own_host(directory: Path) -> str:
    """Return the name of this host in a running cluster; empty on one machine.

    Raises:
        NotRunningError: the cluster has ended.
    """
    return record_of(directory).host


@contextlib.contextmanager
def connected(directory: Path) -> Iterator[tuple[Connection, SystemRecord]]:
    """Open this process's own endpoint of a running cluster, and yield it with the record that names the root.

    Raises:
        NotRunningError: the cluster has ended.
    """
    record = record_of(directory)
    settings.configure(cookie=cookie_of(directory, record), interface=settings.Interface(address=record.address))
    connection = Connection(attach(record.admin_port))
    try:
        yield connection, record
    finally:
        connection.close()


def ask_root(
    directory: Path, request: Callable[[str], Any], reply_type: type[Reply], *, timeout_s: float = ANSWER_TIMEOUT_S
) -> Reply:
    """Send a request to the root actor of this host, and return its reply.

    Args:
        directory: the cluster's runtime directory.
        request: makes the request for a given id.
        reply_type: of the reply, which has the same id.
        timeout_s: how long the command waits for the reply.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    # As good as a UUID, and saves an import.
    request_id = os.urandom(16).hex()
    if _way:
        reply = _way[0](request(request_id), timeout_s)
        if isinstance(reply, reply_type):
            return reply
        raise _silent(directory, timeout_s)
    deadline = time.monotonic() + timeout_s
    with connected(directory) as (connection, record):
        connection.send(connection.address_of(record.root_address), request(request_id))
        while (left_s := deadline - time.monotonic()) > 0:
            reply = connection.receive(min(left_s, LOOK_S))
            if isinstance(reply, reply_type) and getattr(reply, "request_id", "") == request_id:
                return reply
            if reply is None and (record_of(directory) != record or not is_alive(directory)):
                raise NotRunningError(
                    f"the actors of {directory.name!r} have ended meanwhile, or were replaced; try again"
                )
    raise _silent(directory, timeout_s)


def _silent(directory: Path, timeout_s: float) -> NotRunningError:
    return NotRunningError(
        f"the cluster {directory.name!r} does not answer within {timeout_s:g} s; its log is in "
        f"{runtime_directory.logs_of(os.environ, directory)}"
    )


def ask_hosts(
    directory: Path,
    asks: Crossing | Mapping[str, Any],
    *,
    timeout_s: float = ANSWER_TIMEOUT_S,
    others_timeout_s: float | None = None,
) -> tuple[dict[str, HostView], dict[str, Any]]:
    """Send requests to hosts of a cluster.

    Args:
        directory: the cluster's runtime directory.
        asks: one request for all hosts; or requests by host, where `THIS_HOST` must be alone. This function sets the id
            of each request.
        timeout_s: how long the command waits for this host, if it sends the request itself.
        others_timeout_s: how long it waits for several hosts; None: a second.

    Returns:
        All hosts by name, in the order of the configuration, and the answers by host. The answer to a `StatusRequest`
        is in `HostView.tree`, where a host that does not answer has its last one.

    Raises:
        NotRunningError: this host's root has ended or does not answer, or does not know the others at the moment.
    """
    may_concern_others = isinstance(asks, Crossing) or THIS_HOST not in asks
    if may_concern_others and own_host(directory):
        return _ask_through_root(directory, asks, others_timeout_s)
    return _ask_this_host(directory, [asks] if isinstance(asks, Crossing) else list(asks.values()), timeout_s)


def _ask_this_host(
    directory: Path, requests: list[Any], timeout_s: float
) -> tuple[dict[str, HostView], dict[str, Any]]:
    """Send requests to the root of this host, and return the answers as those of a single host."""
    host, answers = _this_host(None), {}
    for request in requests:
        reply = _ask_own_root(directory, request, timeout_s)
        if isinstance(reply, StatusReply):
            host = _this_host(reply.tree)
        else:
            answers[THIS_HOST] = reply
    return {THIS_HOST: host}, answers


def _ask_own_root(directory: Path, request: Any, timeout_s: float) -> Crossing:
    return ask_root(
        directory, lambda request_id: replace(request, request_id=request_id), Crossing, timeout_s=timeout_s
    )


def _this_host(tree: TreeView | None) -> HostView:
    now = time.time()
    return HostView(
        name=THIS_HOST, address="", state="here", since=now, reason="", tree=tree, tree_at=now, is_current=True
    )


def _ask_through_root(
    directory: Path, asks: Crossing | Mapping[str, Any], patience_s: float | None
) -> tuple[dict[str, HostView], dict[str, Any]]:
    """Have the root of this host send the requests, and collect the answers."""
    # A cluster on one machine does not need this.
    from quaestor_actors.actors.messages.hosts import EVERY_HOST, PATIENCE_S, HostsReply, HostsRequest

    patience_s = PATIENCE_S if patience_s is None else patience_s
    timeout_s = patience_s + ANSWER_TIMEOUT_S - PATIENCE_S
    wanted = tuple(({EVERY_HOST: asks} if isinstance(asks, Crossing) else asks).items())
    give_up_at = time.monotonic() + REPLACEMENT_S
    while True:
        reply = ask_root(
            directory,
            lambda request_id: HostsRequest(request_id=request_id, asks=wanted, patience_s=patience_s),
            HostsReply,
            timeout_s=timeout_s,
        )
        if reply.hosts:
            return {host.name: host for host in reply.hosts}, dict(reply.answers)
        if time.monotonic() >= give_up_at:
            raise NotRunningError(
                f"the cluster {directory.name!r} does not know its other hosts at the moment, as the actor for them is "
                "being replaced; try again"
            )
        time.sleep(POLL_S)


def ask_status(directory: Path) -> dict[str, HostView]:
    """Return all hosts of a cluster by name, each with its present tree, or with its last one if it does not answer.

    Raises:
        NotRunningError: this host's root has ended, or does not answer.
    """
    hosts, _ = ask_hosts(directory, StatusRequest(request_id=""))
    if hosts[own_host(directory)].tree is None:
        raise NotRunningError(f"the cluster {directory.name!r} does not answer on this host")
    return hosts


def fetch_status(name: str | None) -> ClusterStatus:
    """Return the status of a running cluster, on all its hosts.

    Raises:
        NotRunningError: no such cluster runs, or it does not answer.
    """
    return fetch_status_in(running_cluster(name))


def fetch_status_in(directory: Path) -> ClusterStatus:
    """Return the status of the running cluster with this runtime directory, on all its hosts.

    If the root does not know the other hosts at the moment, the command reports that, and gets the status of this host.

    Raises:
        NotRunningError: the cluster has ended, or does not answer.
    """
    give_up_at = time.monotonic() + REPLACEMENT_S
    while True:
        try:
            return fetch_every_host(directory)
        except NotRunningError as error:
            # A launcher replaces actors that have ended within about a second.
            if time.monotonic() >= give_up_at or runtime_directory.launcher_of(directory) is None:
                status = without_others(directory, error)
                remark(f"this host alone answers, without the others ({error})")
                return status
        time.sleep(POLL_S)


def without_others(directory: Path, error: NotRunningError) -> ClusterStatus:
    """Return the status of this host after an error in asking every host; if there are no others, raise the error."""
    if not own_host(directory):
        raise error
    return fetch_here_in(directory)


def fetch_every_host(directory: Path) -> ClusterStatus:
    """Return the status of a cluster, on all its hosts.

    Raises:
        NotRunningError: this host's root has ended or does not answer, or does not know the others at the moment.
    """
    return _status(directory, ask_status(directory), own_host(directory))


def fetch_here(name: str | None) -> ClusterStatus:
    """Return the status of a running cluster on this host, whether there are others or not.

    Raises:
        NotRunningError: no such cluster runs, or it does not answer.
    """
    return fetch_here_in(running_cluster(name))


def fetch_here_in(directory: Path) -> ClusterStatus:
    """Return the status of the cluster with this runtime directory on this host; see `fetch_here`."""
    hosts, _ = ask_hosts(directory, {THIS_HOST: StatusRequest(request_id="")})
    return _status(directory, hosts, THIS_HOST)


def _status(directory: Path, hosts: Mapping[str, HostView], own: str) -> ClusterStatus:
    tree = hosts[own].tree
    assert tree is not None  # noqa: S101 - it has answered
    return ClusterStatus(
        tree=tree,
        launcher_pid=runtime_directory.launcher_of(directory),
        launch_command=launch_command(directory),
        now=time.time(),
        own_host=own,
        hosts=tuple(hosts.values()) if own else (),
        refused=refused_configuration.read(directory),
    )


def hosts_of(status: ClusterStatus) -> dict[str, HostView]:
    """Return the hosts of a status by name; on one machine there is one, with an empty name."""
    return {host.name: host for host in status.hosts} or {THIS_HOST: _this_host(status.tree)}


def why_not(host: HostView) -> str:
    """Return, for people, why a host cannot be reached."""
    state = "" if host.state == "joined" else f" is {host.state}"
    return f"{host.name}, which{state or ' is there'}: {host.reason}"
