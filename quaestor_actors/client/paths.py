"""Has the kernel watch the path to each member, so that no call waits for a lost host, or is sent to one.

gRPC's own keepalive does not serve: a server disconnects a client that pings more than once in five minutes. TCP's is
answered by the member's kernel, however busy the member is. When it gives up, gRPC sees a lost connection. gRPC has no
option for it, so this module finds the sockets among the process's descriptors. Without `/proc` it does nothing.

Other sockets may lead to the same member, and must stay as they are. So the channel's own carry a mark: the last digits
of their TCP_USER_TIMEOUT, which gRPC takes from the timeout of its keepalive.
"""

from __future__ import annotations

import _socket
import os
import socket
import struct
import threading
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Any

from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.core.location import UNIX_SOCKET_PREFIX, is_loopback

KEEPALIVE_S = 1
SILENT_S = 2.0
"""After so long without a packet, a connection gets no further call."""
SILENT_RETRANSMITS = 2
"""The same, sooner, if it has sent something."""
LOST_S = 20
"""After so long, it ends with its calls."""
UNLISTED_LOST_S = 5
"""The same if the balancer does not offer the member either."""
SEARCH_DELAY_S = 0.05
"""One search serves all connections that are made meanwhile."""

_TCP_INFO = struct.Struct("=2xB49xII")
"""`tcpi_retransmits`, `tcpi_last_data_recv` and `tcpi_last_ack_recv` in Linux's `tcp_info`."""

_MARK_MS, _MARK_PERIOD_MS = 37, 100
_NEVER_MS = 2**31 - 1

_Peer = tuple[str, int]


def mark_sockets(location: ServiceLocation, options: Sequence[tuple[str, Any]]) -> Sequence[tuple[str, Any]]:
    """Return the options for a channel whose path can be watched. gRPC uses the first value of each."""
    if _is_local(location):
        return options
    given, key = dict(reversed(options)), "grpc.keepalive_timeout_ms"
    # gRPC sets the mark only if it has a time for pings. This one comes after 24 days.
    no_pings = ("grpc.keepalive_time_ms", _NEVER_MS - 1), ("grpc.http2.ping_timeout_ms", _NEVER_MS)
    has_pings = given.get("grpc.keepalive_time_ms", _NEVER_MS) != _NEVER_MS
    return (key, _mark(given.get(key, 1000 * LOST_S))), *(() if has_pings else no_pings), *options


class Paths:
    """Those to the members of one service. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._new: set[ServiceLocation] = set()
        self._sockets: dict[ServiceLocation, dict[int, _Peer]] = {}
        """By their descriptors, which other sockets may have by now."""
        self._unlisted: set[ServiceLocation] = set()

    def watch(self, location: ServiceLocation) -> None:
        """Call this for each new connection."""
        if _is_local(location):
            return
        with self._lock:
            if not self._new:
                search = threading.Timer(SEARCH_DELAY_S, self._search)
                search.daemon = True
                search.start()
            self._new.add(location)
            self._sockets.pop(location, None)

    def is_silent(self, location: ServiceLocation) -> bool:
        if not (sockets := self._sockets.get(location)):
            return False
        verdicts = []
        for descriptor, peer in sockets.items():
            with suppress(OSError):
                if (one := _Borrowed(descriptor)).read_peer() == peer:
                    info = one.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
                    retransmits, *silences_ms = _TCP_INFO.unpack(info)
                    verdicts.append(retransmits >= SILENT_RETRANSMITS or min(silences_ms) > 1000 * SILENT_S)
        return bool(verdicts) and all(verdicts)

    def set_listed(self, listed: Collection[ServiceLocation]) -> None:
        with self._lock:
            for location, sockets in list(self._sockets.items()):
                if location not in listed or location in self._unlisted:
                    limit_s = LOST_S if location in listed else UNLISTED_LOST_S
                    if not [each for each, peer in sockets.items() if _keep_alive(each, peer, limit_s)]:
                        del self._sockets[location]
            self._unlisted = {each for each in self._sockets if each not in listed}

    def _search(self) -> None:
        with self._lock:
            new, self._new = self._new, set()
        descriptors = defaultdict[_Peer, list[int]](list)
        with suppress(OSError):
            for descriptor in map(int, os.listdir("/proc/self/fd")):  # noqa: PTH208 - numbers, not paths
                with suppress(OSError):
                    descriptors[_Borrowed(descriptor).read_peer()].append(descriptor)
        for location in new:
            found = {each: peer for peer in _resolve(location) for each in descriptors[peer]}
            with self._lock:
                self._sockets[location] = {each: at for each, at in found.items() if _keep_alive(each, at, LOST_S)}
                self._unlisted.discard(location)


def _keep_alive(descriptor: int, peer: _Peer, limit_s: int) -> bool:
    """Return False if the socket is gone."""
    with suppress(OSError):
        if (one := _Borrowed(descriptor)).read_peer() == peer:
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_S)
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _mark(1000 * limit_s))
            one.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            return True
    return False


class _Borrowed(_socket.socket):
    """Not a duplicate, which would outlive gRPC's socket. Nor a `socket.socket`, which gevent makes non-blocking."""

    def __init__(self, descriptor: int) -> None:
        # With this type, Python leaves the blocking mode alone.
        super().__init__(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK, fileno=descriptor)

    __del__ = _socket.socket.detach

    def read_peer(self) -> _Peer:
        """Return no address unless the socket has the mark. Any but a TCP socket raises `OSError`."""
        if self.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) % _MARK_PERIOD_MS != _MARK_MS:
            return "", 0
        host, port, *_ = self.getpeername()
        # gRPC reaches IPv4 through IPv6 sockets.
        return host.removeprefix("::ffff:"), port


def _mark(timeout_ms: int) -> int:
    """Return a timeout that has the mark, and is nearly the same."""
    return min(timeout_ms, _NEVER_MS - _MARK_PERIOD_MS) // _MARK_PERIOD_MS * _MARK_PERIOD_MS + _MARK_MS


def _is_local(location: ServiceLocation) -> bool:
    return location.host_name.startswith(UNIX_SOCKET_PREFIX) or is_loopback(location.host_name)


def _resolve(location: ServiceLocation) -> list[_Peer]:
    try:
        found = socket.getaddrinfo(location.host_name, location.port, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return []
    return [(str(address[0]), location.port) for *_, address in found]
