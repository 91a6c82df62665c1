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

JOIN_TIMEOUT_S = 10.0
ELECTION_TIMEOUT_S = 2.0
_STANDALONE_ETCD_NAME = "the peers daemon's own"
"""The name that the peers daemon reports for the etcd that it runs for one machine."""
_HIGHEST_PORT = 65535
_EXAMPLE_PEER = '{"host": "localhost", "port": 7002, "identifier": "server_b"}'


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
        own = Peer(
            _parse_text("listen_host", listen_host),
            _parse_port("listen_port", listen_port),
            _parse_text("identifier", identifier),
            {},
        )
        self.listen_host, self.listen_port = own.host, own.port
        self._peers = _parse_peers(own, peers)
        has_etcd = bool(etcd or os.environ.get(ETCD_VARIABLE))
        hosts = None
        if cookieFile and not has_etcd:
            _reject_wildcard(own.host)
            hosts = [_format_address(each.host, each.port) for each in (own, *self._peers.values())]
        if not (hosts or has_etcd or os.environ.get("QUAESTOR_MEMBER")):
            _require_local(self._peers.values())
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
            this_host=_format_address(own.host, own.port) if hosts else None,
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
                _require_local(self._peers.values())
            self._check_ports()
        except JoinError:
            self._membership.leave(0.0, threading.get_ident())
            raise
        self._membership.wait_until(lambda: self._membership.get_leader() is not None, ELECTION_TIMEOUT_S)

    def get_leader_info(self) -> Peer | None:
        """Return the leader, which may be this peer, or None if no member leads."""
        leader = super().get_leader_info()
        if leader is None or (configured := self._peers.get(leader.identifier)) is None:
            return leader
        found = copy(leader)
        found.host, found.port = configured.host, configured.port
        found.metadata = {**configured.metadata, **leader.metadata}
        return found

    def _check_ports(self) -> None:
        for peer in self.members():
            configured = self._peers.get(peer.identifier)
            if configured is not None and configured.port != peer.port:
                raise JoinError(
                    f"{peer.identifier} has joined {self.group!r} with port {peer.port}, and the configuration of "
                    f"{self.identifier} says {configured.port}: correct one of them or, if these are two groups, give "
                    "each a name with QCluster(..., group='NAME')"
                )


def _parse_peers(own: Peer, peers: object) -> dict[str, Peer]:
    if not isinstance(peers, list | tuple):
        raise JoinError(f"peers is {peers!r}; write a list of objects such as {_EXAMPLE_PEER}")
    found: dict[str, Peer] = {}
    for number, document in enumerate(peers):
        place = f"peers[{number}]"
        peer = _parse_peer(place, document)
        if peer.identifier == own.identifier:
            raise JoinError(f"{place} is {own.identifier}, this peer itself: list only the others")
        if peer.identifier in found:
            raise JoinError(f"{place}.identifier is {peer.identifier}, as that of a peer before it: each needs its own")
        for other in (own, *found.values()):
            if (other.host, other.port) == (peer.host, peer.port):
                raise JoinError(
                    f"{place} is at {peer.host}:{peer.port}, like {other.identifier}: each needs its own port"
                )
        found[peer.identifier] = peer
    return found


def _parse_peer(place: str, document: object) -> Peer:
    if not isinstance(document, Mapping):
        raise JoinError(f"{place} is {document!r}; write an object such as {_EXAMPLE_PEER}")
    metadata = document.get("metadata") or {}
    if not isinstance(metadata, Mapping):
        raise JoinError(f'{place}.metadata is {metadata!r}; write an object such as {{"server_port": 8002}}')
    return Peer(
        _parse_text(f"{place}.host", document.get("host")),
        _parse_port(f"{place}.port", document.get("port")),
        _parse_text(f"{place}.identifier", document.get("identifier")),
        metadata,
    )


def _parse_text(name: str, value: object) -> str:
    if not isinstance(value, str) or not value:
        raise JoinError(f"{name} is {_describe_value(value)}; write a text, as in {_EXAMPLE_PEER}")
    return value


def _parse_port(name: str, value: object) -> int:
    # QCluster takes the digits of a text, too.
    number = int(value) if isinstance(value, str) and value.isdecimal() else value
    if not isinstance(number, int) or isinstance(number, bool) or not 0 < number <= _HIGHEST_PORT:
        raise JoinError(f"{name} is {_describe_value(value)}; write a number from 1 to {_HIGHEST_PORT}")
    return number


def _describe_value(value: object) -> str:
    return "missing" if value is None or value == "" else repr(value)


def _format_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _reject_wildcard(host: str) -> None:
    """Other peers cannot refer to this one by an address such as 0.0.0.0."""
    if host in {"0.0.0.0", "::"}:  # noqa: S104 - nothing listens there
        raise JoinError(
            f"listen_host is {host}, which names no machine: with cookieFile, write the address that the other files "
            "have for this peer"
        )


def _require_local(peers: Iterable[Peer]) -> None:
    for peer in peers:
        if not _is_this_machine(peer.host):
            raise JoinError(
                f"the peer {peer.identifier} is on another machine ({peer.host}), and each machine would have a leader "
                "of its own: add cookieFile, the same secret file on all machines, or name an etcd that all reach, "
                "with QCluster(..., etcd='HOST:2379') or in QUAESTOR_ETCD"
            )


def _is_this_machine(host: str) -> bool:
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
