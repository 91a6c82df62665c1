"""A drop-in replacement for the package QCluster, for which programs change only one import.

Its JSON files work unchanged.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from typing import Any

from quaestor_actors.cluster.control_socket import find_peers_directory
from quaestor_actors.cluster.errors import JoinError
from quaestor_actors.cluster.join_request import ETCD_VARIABLE, Etcd, build_join_request
from quaestor_actors.cluster.log import get_logger
from quaestor_actors.cluster.member import BaseCluster
from quaestor_actors.cluster.membership import GroupMembership
from quaestor_actors.cluster.peer import Peer
from quaestor_actors.cluster.qcluster_peers import read_other_peers, read_own_peer

JOIN_TIMEOUT_S = 10.0
LEADER_ELECTION_TIMEOUT_S = 2.0
_STANDALONE_ETCD_NAME = "the peers daemon's own"
"""The name that the peers daemon reports for the etcd that it runs for one machine."""


class QCluster(BaseCluster):
    """A group member with the interface of the package QCluster, whose configuration lists all peers.

    The peers do not connect to each other. By default, the group is named after the peer identifier that sorts first,
    so that identifier must be the same in every peer's configuration. The configured hosts and ports are what
    `get_leader_info` returns.
    """

    def __init__(
        self,
        identifier: str = "",
        listen_host: str = "localhost",
        listen_port: int | str = 0,
        peers: Iterable[Mapping[str, Any]] = (),
        *,
        metadata: Mapping[str, Any] | None = None,
        group: str | None = None,
        cookieFile: str | None = None,  # noqa: N803 - a key of the configuration, like those of QCluster
        etcd: Etcd | str | Sequence[str] | None = None,
    ) -> None:
        """Join the group.

        Args:
            identifier: the name of this peer.
            listen_host: its host, as the other peers name it.
            listen_port: its port, as the other peers name it.
            peers: the other peers: `host`, `port`, `identifier`, and `metadata` if they have any.
            metadata: this peer's metadata. What the others have for it in their configuration is added.
            group: a name for the group, which two groups with the same identifiers need.
            cookieFile: a secret that all machines share. With it, they keep an etcd together.
            etcd: see `Cluster`; peers on several machines need this, or `cookieFile`.

        Raises:
            IdentifierTakenError: another process has this identifier.
            JoinError: the configuration is wrong, or this process cannot join.
        """
        own = read_own_peer(identifier, listen_host, listen_port)
        self.listen_host, self.listen_port = own.host, own.port
        self._peers = read_other_peers(own, peers)
        has_etcd = bool(etcd or os.environ.get(ETCD_VARIABLE))
        hosts = None
        if cookieFile and not has_etcd:
            _reject_wildcard_host(own.host)
            hosts = [format_host_and_port(each.host, each.port) for each in (own, *self._peers.values())]
        if not (hosts or has_etcd or os.environ.get("QUAESTOR_MEMBER")):
            _check_peers_are_local(self._peers.values())
        name = group or f"qcluster {min((own.identifier, *self._peers))}"
        join_request = build_join_request(
            name,
            own.identifier,
            metadata=metadata,
            host=own.host,
            port=own.port,
            standby=False,
            leader=True,
            serves=None,
            etcd=etcd,
            hosts=hosts,
            this_host=format_host_and_port(own.host, own.port) if hosts else None,
            cookie_file=cookieFile,
            lease_s=5.0,
        )
        super().__init__(name, GroupMembership(join_request, directory=find_peers_directory(os.environ)))
        if not self._membership.wait_until(lambda: self._membership.has_joined, JOIN_TIMEOUT_S):
            get_logger().warning("no group yet, and no leader: %s", self.trouble or "etcd does not answer")
            return
        try:
            if self._membership.etcd == _STANDALONE_ETCD_NAME:
                # This process belongs to a cluster that has no etcd.
                _check_peers_are_local(self._peers.values())
            self._check_peer_ports_match()
        except JoinError:
            self._membership.leave(0.0, threading.get_ident())
            raise
        self._membership.wait_until(lambda: self._membership.get_leader() is not None, LEADER_ELECTION_TIMEOUT_S)

    def get_leader_info(self) -> Peer | None:
        """Return the leader, which may be this peer, or None if no member leads."""
        leader = super().get_leader_info()
        if leader is None or (configured := self._peers.get(leader.identifier)) is None:
            return leader
        found = copy(leader)
        found.host, found.port = configured.host, configured.port
        found.metadata = {**configured.metadata, **leader.metadata}
        return found

    def _check_peer_ports_match(self) -> None:
        """Raise `JoinError` if a member has joined with a port other than the configured one."""
        for peer in self.members():
            configured = self._peers.get(peer.identifier)
            if configured is not None and configured.port != peer.port:
                raise JoinError(
                    f"{peer.identifier} has joined {self.group!r} with port {peer.port}, and the configuration of "
                    f"{self.identifier} says {configured.port}: correct one of them or, if these are two groups, give "
                    "each a name with QCluster(..., group='NAME')"
                )


def format_host_and_port(host: str, port: int) -> str:
    """Return a host and a port as `HOST:PORT`."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _reject_wildcard_host(host: str) -> None:
    """Raise `JoinError` for an address such as 0.0.0.0, by which other peers cannot refer to this one."""
    if host in {"0.0.0.0", "::"}:  # noqa: S104 - nothing listens there
        raise JoinError(
            f"listen_host is {host}, which names no machine: with cookieFile, write the address that the other files "
            "have for this peer"
        )


def _check_peers_are_local(peers: Iterable[Peer]) -> None:
    """Raise `JoinError` if a peer is on another machine, which would elect a leader of its own."""
    for peer in peers:
        if not _is_this_machine(peer.host):
            raise JoinError(
                f"the peer {peer.identifier} is on another machine ({peer.host}), and each machine would have a leader "
                "of its own: add cookieFile, the same secret file on all machines, or name an etcd that all reach, "
                "with QCluster(..., etcd='HOST:2379') or in QUAESTOR_ETCD"
            )


def _is_this_machine(host: str) -> bool:
    """Return whether a host is this machine, by trying to bind a socket to its addresses."""
    try:
        found = socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM)
    except OSError:
        return False
    return any(_can_bind(family, address) for family, _, _, _, address in found)


def _can_bind(family: int, address: Any) -> bool:
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind(address)
    except OSError:
        return False
    return True
