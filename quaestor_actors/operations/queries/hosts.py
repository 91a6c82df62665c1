"""Sends a command's requests to the hosts of a running cluster, and collects their replies.

A cluster on one machine counts as one host with an empty name, so callers need not know how many hosts there are.

With several hosts, this host's root actor forwards the requests and collects the replies. With one host, each request
goes straight to the root actor.
"""

from __future__ import annotations

import contextlib
import os
import time
import weakref
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from quaestor_actors.actors.messages.status import StatusDifferenceReply, StatusReply, StatusRequest
from quaestor_actors.actors.messages.view import HostView, TreeView
from quaestor_actors.actors.tree_versions import TreeCopy, apply_hosts_reply, list_versions
from quaestor_actors.adapters.records import refused_configuration, runtime_directory
from quaestor_actors.adapters.records.runtime_directory import ActorSystemRecord
from quaestor_actors.core.states import HostConnectionState
from quaestor_actors.core.wire_message import WireMessage
from quaestor_actors.errors import ConflictError, NotRunningError, OperationError
from quaestor_actors.operations.remarks import emit_remark
from quaestor_actors.operations.retries import poll_until
from quaestor_actors.operations.views.status import ClusterStatus
from quaestor_actors.transport import settings
from quaestor_actors.transport.actor_system import ActorSystemConnection, attach_to_actor_system
from quaestor_actors.transport.running_clusters import (
    ClusterCookies,
    find_cluster_of_user,
    format_launch_command,
    is_cluster_alive,
    require_system_record,
)

if TYPE_CHECKING:
    from quaestor_actors.operations.views.hosts import HostRow
    from quaestor_actors.operations.views.listing import OutputListing

LOCAL_HOST_PLACEHOLDER = ""
"""Stands for the host on which the command runs. On a single machine it is the only host."""

ROOT_REPLY_TIMEOUT_S = 3.0
ACTOR_RESTART_TIMEOUT_S = 3.0
"""The seconds that a command waits for the restart of the actor that tracks the other hosts."""
RETRY_PAUSE_S = 0.1
ALIVE_CHECK_S = 0.25
"""The seconds between two checks whether the actors have exited, while a command waits for a reply."""

ReplyT = TypeVar("ReplyT")

RootSender = Callable[[Any, float], Any]
"""Sends a request to the root and returns the reply, or None after the given seconds."""


def find_running_cluster(name: str | None) -> RunningCluster:
    """Return the user's cluster of this name, or the only one. Raise a `NotRunningError` if it does not run."""
    return RunningCluster(find_cluster_of_user(os.environ, name))


@contextlib.contextmanager
def connect_to_cluster(directory: Path) -> Iterator[tuple[ActorSystemConnection, ActorSystemRecord]]:
    """Yield a connection, and the record that has the root's address."""
    record = require_system_record(directory)
    settings.configure_transport(
        cookie=ClusterCookies(directory, record), interface=settings.NetworkInterface(address=record.address)
    )
    connection = ActorSystemConnection(attach_to_actor_system(record.admin_port))
    try:
        yield connection, record
    finally:
        connection.close()


class RunningCluster:
    """A cluster on this machine, as a command or the API reaches it.

    By default it has a connection of its own, which serves one thread. The first request connects. The connection lasts
    as long as this object, or until the actors are replaced or a request fails. An actor of the cluster must not
    connect, so it passes a `sender`, and its threads may then share this object.

    Each request raises `NotRunningError` if the cluster has stopped, or its root does not answer.
    """

    def __init__(self, directory: Path, sender: RootSender | None = None) -> None:
        self.directory, self.name = directory, directory.name
        self._sender = sender
        self._link: tuple[ActorSystemConnection, ActorSystemRecord] | None = None
        self._closing = contextlib.ExitStack()
        weakref.finalize(self, self._closing.close)

    @property
    def record(self) -> ActorSystemRecord:
        """How the actors are reached now. The launcher writes a new record whenever it replaces them."""
        return require_system_record(self.directory)

    @property
    def own_host(self) -> str:
        """This host's name, or an empty string if it is the only host."""
        return self.record.host

    def find_again(self) -> RunningCluster:
        """Return this cluster if it still runs, or runs again. Otherwise raise as `find_running_cluster` does."""
        self.directory = find_cluster_of_user(os.environ, self.name)
        return self

    def require_launcher(self) -> None:
        """Raise an `OperationError` if the launcher was killed. Only a launcher changes the configuration."""
        if runtime_directory.find_launcher_pid(self.directory) is None:
            raise OperationError(
                f"the launcher of {self.name!r} was killed, so no change can be applied; start it again with: "
                f"{format_launch_command(self.directory)}"
            )

    def require_recent_launcher(self, since: tuple[int, int] = (0, 3)) -> None:
        """Raise a `ConflictError` if a version before `since` has launched the cluster. It would ignore the request."""
        if (record := runtime_directory.read_system_record(self.directory)) is None or record.boot is not None:
            return
        # Records name no version, but 0.2 has added the log directory, and 0.3 the boot.
        version = (0, 1) if record.log_directory is None else (0, 2)
        if version < since:
            raise ConflictError(
                f"the cluster {self.name!r} was launched by an earlier version of quaestor, which cannot take this "
                "command; nothing was done. Launch it again with this version"
            )

    def ask(self, request: Any, reply_type: type[ReplyT], *, timeout_s: float = ROOT_REPLY_TIMEOUT_S) -> ReplyT:
        """Give a request an id, send it to the root actor of this host, and return its reply."""
        # As good as a UUID, and saves an import.
        request = replace(request, request_id=os.urandom(16).hex())
        send = self._sender or self._send
        if isinstance(reply := send(request, timeout_s), reply_type):
            return reply
        raise NotRunningError(
            f"the cluster {self.name!r} does not answer within {timeout_s:g} s; its log is in "
            f"{runtime_directory.find_log_directory(os.environ, self.directory)}"
        )

    def _send(self, request: Any, timeout_s: float) -> Any:
        deadline = time.monotonic() + timeout_s
        # Only an answer shows that the connection is fit for the next request.
        link, self._link = self._link, None
        if link is None or link[1] != self.record or not runtime_directory.find_running_actor_system(self.directory):
            self._closing.close()
            link = self._closing.enter_context(connect_to_cluster(self.directory))
        connection, record = link
        connection.send(connection.parse_address(record.root_address), request)
        while (left_s := deadline - time.monotonic()) > 0:
            reply = connection.receive(min(left_s, ALIVE_CHECK_S))
            if getattr(reply, "request_id", "") == request.request_id:
                self._link = link
                return reply
            if reply is None and (self.record != record or not is_cluster_alive(self.directory)):
                raise NotRunningError(f"the actors of {self.name!r} have ended meanwhile, or were replaced; try again")
        return None

    def ask_hosts(
        self, requests: WireMessage | Mapping[str, Any], *, timeout_s: float | None = None
    ) -> tuple[dict[str, HostView], dict[str, Any]]:
        """Send requests to the hosts, and return the hosts' views and their replies.

        Args:
            requests: one request for all hosts; or requests by host, where `LOCAL_HOST_PLACEHOLDER` must be alone.
            timeout_s: the time for the answers. None is one second for several hosts, and `ROOT_REPLY_TIMEOUT_S` for
                this one alone.

        Returns:
            All hosts by name, in the order of the configuration, and the answers by host. The answer to a
            `StatusRequest` is in `HostView.tree`, where a host that does not answer has its last one.

        Raises:
            NotRunningError: also if this host does not know the others at the moment.
        """
        if (isinstance(requests, WireMessage) or LOCAL_HOST_PLACEHOLDER not in requests) and self.own_host:
            return self._ask_others(requests, timeout_s)
        tree, answers, timeout_s = None, {}, timeout_s or ROOT_REPLY_TIMEOUT_S
        for request in [requests] if isinstance(requests, WireMessage) else requests.values():
            if isinstance(request, StatusRequest):
                tree = self.fetch_tree(wait_s=request.wait_s)
            else:
                answers[LOCAL_HOST_PLACEHOLDER] = self.ask(request, WireMessage, timeout_s=timeout_s)
        state, now = HostConnectionState.HERE.value, time.time()
        here = HostView(name="", address="", state=state, since=now, reason="", tree=tree, tree_at=now, is_current=True)
        return {LOCAL_HOST_PLACEHOLDER: here}, answers

    def _ask_others(
        self, requests: WireMessage | Mapping[str, Any], timeout_s: float | None
    ) -> tuple[dict[str, HostView], dict[str, Any]]:
        # A cluster on one machine does not need this.
        from quaestor_actors.actors.messages.hosts import (
            ALL_HOSTS_WILDCARD,
            HOST_REPLY_TIMEOUT_S,
            HostsReply,
            HostsRequest,
        )

        timeout_s = HOST_REPLY_TIMEOUT_S if timeout_s is None else timeout_s
        asks = tuple(({ALL_HOSTS_WILDCARD: requests} if isinstance(requests, WireMessage) else requests).items())
        last = _get_last_trees(self.directory)
        known = last.from_hosts_actor
        request = HostsRequest(request_id="", asks=asks, patience_s=timeout_s, known_versions=list_versions(known))
        for _ in poll_until(time.monotonic() + ACTOR_RESTART_TIMEOUT_S, pause_s=RETRY_PAUSE_S):
            reply = self.ask(request, HostsReply, timeout_s=timeout_s + ROOT_REPLY_TIMEOUT_S - HOST_REPLY_TIMEOUT_S)
            if reply.hosts:
                copies, hosts = apply_hosts_reply(known, reply)
                last.from_hosts_actor = copies or last.from_hosts_actor
                return {host.name: host for host in hosts}, dict(reply.answers)
        raise NotRunningError(
            f"the cluster {self.name!r} cannot ask its other hosts while the actor that tracks them is "
            "being replaced; try again"
        )

    def fetch_tree(self, *, wait_s: float = 0.0) -> TreeView:
        """Return the tree of this host, as soon as it differs from the last one, or after `wait_s`."""
        last = _get_last_trees(self.directory)
        known = last.from_root
        reply = self.ask(StatusRequest(request_id="", known_version=known.version, wait_s=wait_s), WireMessage)
        assert isinstance(reply, StatusReply | StatusDifferenceReply)  # noqa: S101 - it has the request's id
        last.from_root = copy = known.apply_reply(reply)
        assert copy.tree is not None  # noqa: S101 - the reply builds on the version in the request
        return copy.tree

    def fetch_hosts(
        self, *, only_here: bool = False, wait_s: float = 0.0, timeout_s: float | None = None
    ) -> dict[str, HostView]:
        """Return all hosts by name, each with its current or last known tree.

        With `only_here`, return this one alone, as `LOCAL_HOST_PLACEHOLDER`. `wait_s` is the time to wait for a change,
        which must be well below `timeout_s`, the time for an answer.
        """
        request = StatusRequest(request_id="", wait_s=wait_s)
        hosts, _ = self.ask_hosts({LOCAL_HOST_PLACEHOLDER: request} if only_here else request, timeout_s=timeout_s)
        if LOCAL_HOST_PLACEHOLDER not in hosts and hosts[self.own_host].tree is None:
            raise NotRunningError(f"the cluster {self.name!r} does not answer on this host")
        return hosts

    def fetch_status(self) -> ClusterStatus:
        """Return the status of all hosts. If the others cannot be asked now, say so, and return that of this one."""
        for _ in poll_until(time.monotonic() + ACTOR_RESTART_TIMEOUT_S, pause_s=RETRY_PAUSE_S):
            try:
                return self.build_status(self.fetch_hosts())
            except NotRunningError as error:
                outage = error
            # A launcher replaces actors that have ended within about a second.
            if runtime_directory.find_launcher_pid(self.directory) is None:
                break
        if not self.own_host:
            raise outage
        status = self.build_status(self.fetch_hosts(only_here=True))
        emit_remark(f"only this host is shown ({outage})")
        return status

    def build_status(self, hosts: Mapping[str, HostView]) -> ClusterStatus:
        """Add what the runtime directory tells to an answer of `fetch_hosts`."""
        own = LOCAL_HOST_PLACEHOLDER if LOCAL_HOST_PLACEHOLDER in hosts else self.own_host
        tree = hosts[own].tree
        assert tree is not None  # noqa: S101 - it has answered
        return ClusterStatus(
            tree=tree,
            launcher_pid=runtime_directory.find_launcher_pid(self.directory),
            launch_command=format_launch_command(self.directory),
            now=time.time(),
            own_host=own,
            hosts=tuple(hosts.values()) if own else (),
            config_errors=refused_configuration.read_configuration_refusal(self.directory),
        )


class _LastTrees:
    """The last trees that this process has got from a cluster, so that the next request fetches only differences.

    Threads share them, so each is replaced and never changed.
    """

    def __init__(self) -> None:
        self.from_root = TreeCopy()
        self.from_hosts_actor: Mapping[str, TreeCopy] = {}


@lru_cache(maxsize=1)
def _get_last_trees(_directory: Path) -> _LastTrees:
    return _LastTrees()


def explain_unreachable_host(host: HostView) -> str:
    """Return a part of a sentence, which begins with the host's name."""
    state = "" if host.state == HostConnectionState.JOINED else f" is {host.state}"
    return f"{host.name}, which{state or ' is there'}: {host.reason}"


def fetch_hosts_listing(cluster: RunningCluster) -> OutputListing[HostRow]:
    # Only `quaestor hosts` needs this.
    from quaestor_actors.operations.views.hosts import build_hosts_listing

    if cluster.own_host:
        return build_hosts_listing(cluster.build_status(cluster.fetch_hosts()))
    # A single machine lists no hosts, so its cluster need not be asked.
    tree = TreeView(cluster=cluster.name, actors=(), agents=(), members=(), balancer_address=None)
    return build_hosts_listing(ClusterStatus(tree=tree, launcher_pid=None, now=0.0))
