"""Validates the peers in a configuration written for the package QCluster, and turns them into `Peer`s."""

from __future__ import annotations

from collections.abc import Mapping

from quaestor_actors.cluster.errors import JoinError
from quaestor_actors.cluster.peer import Peer

_HIGHEST_PORT = 65535
_EXAMPLE_PEER = '{"host": "localhost", "port": 7002, "identifier": "server_b"}'


def read_own_peer(identifier: object, host: object, port: object) -> Peer:
    """Validate and return this process's own peer from a QCluster configuration.

    Raises:
        JoinError: a value is missing or wrong.
    """
    return Peer(
        _parse_text("listen_host", host), _parse_port("listen_port", port), _parse_text("identifier", identifier), {}
    )


def read_other_peers(own: Peer, peers: object) -> dict[str, Peer]:
    """Validate the other peers of a QCluster configuration, and return them by identifier.

    Raises:
        JoinError: a value is missing or wrong, or a peer is there twice.
    """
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
