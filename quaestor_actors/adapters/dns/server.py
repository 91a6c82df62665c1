"""Listens for DNS queries over UDP and TCP, and passes them to the `DnsResponder` for their answers."""

from __future__ import annotations

import asyncio
import errno
import socket
import struct
from collections.abc import Container
from contextlib import ExitStack, suppress
from ipaddress import ip_address

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.dns.answers import DnsResponder, LocationSource
from quaestor_actors.core.location import Registration, join_address
from quaestor_actors.core.spec import DnsSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util.ports import holder_of, resolve_addresses

MAX_PENDING_UDP_QUERIES = 1000
"""Queries may wait for a dead name service, for example. Further ones are dropped."""

MAX_TCP_CONNECTIONS = 100
"""Further connections are closed at once."""

IDLE_TIMEOUT_S = 10.0
"""After so long without a complete query, a TCP connection is closed."""

_MAX_DATAGRAM_BYTES = 65_535
_IN_PKTINFO = struct.Struct("i4s4s")
_IN6_PKTINFO = struct.Struct("16sI")
_ANCILLARY_BYTES = socket.CMSG_SPACE(_IN6_PKTINFO.size)

_AncillaryData = tuple[int, int, bytes]


async def start_dns_server(
    spec: DnsSpec,
    listeners: ExitStack,
    *,
    is_shared: bool,
    loop: LoopThread,
    discovery: LocationSource,
    non_grpc_servers: Container[Registration],
) -> DnsResponder:
    """Listen for UDP and TCP on each address of the host, and return the responder that answers.

    Closing `listeners`, on the loop, stops listening. Queries that are under way end with the loop.
    With `is_shared`, other processes of this user may listen there, too. While one restarts, the others answer.

    Raises:
        ConflictError: Another process uses the port; the message names it.
        OperationError: The host or the port cannot be used.
    """
    with ExitStack() as sockets:
        pairs = _bind_all(spec, sockets, is_shared=is_shared)
        first_host = ip_address(pairs[0][0].getsockname()[0])
        responder = DnsResponder(discovery, non_grpc_servers=non_grpc_servers, domain=spec.domain, host=first_host)
        connections = _TcpHandler(responder)
        for tcp, udp in pairs:
            listeners.callback((await asyncio.start_server(connections.serve, sock=tcp)).close)
            listeners.callback(_UdpListener(udp, responder, loop).close)
        sockets.pop_all()
    return responder


class _UdpListener:
    """Receives and answers DNS queries over UDP.

    Resolvers drop an answer that does not come from the address that they have asked. On a socket for all addresses,
    only the ancillary data of a datagram tell and set that address, and asyncio's transports have none.
    """

    def __init__(self, udp: socket.socket, responder: DnsResponder, loop: LoopThread) -> None:
        self._socket = udp
        self._responder = responder
        self._loop = loop
        self._unanswered = 0
        udp.settimeout(0)
        if udp.family == socket.AF_INET:
            udp.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
        else:
            udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        asyncio.get_running_loop().add_reader(udp, self._receive)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket)
        self._socket.close()

    def _receive(self) -> None:
        try:
            question, destination, _, client = self._socket.recvmsg(_MAX_DATAGRAM_BYTES, _ANCILLARY_BYTES)
        except OSError:
            # Such as a datagram with a wrong checksum.
            return
        if self._unanswered < MAX_PENDING_UDP_QUERIES:
            self._unanswered += 1
            self._loop.spawn(self._answer(question, client, [_build_source(*each) for each in destination]))

    async def _answer(self, question: bytes, client: tuple[str, int], source: list[_AncillaryData]) -> None:
        try:
            answer = await self._responder.answer(question, is_udp=True)
        finally:
            self._unanswered -= 1
        if answer is not None:
            # The server may have been closed meanwhile, or its buffer be full. The client asks again.
            with suppress(OSError):
                self._socket.sendmsg([answer], source, 0, client)


def _build_source(level: int, kind: int, destination: bytes) -> _AncillaryData:
    """Send an answer from the address at which the query arrived; see ip(7) and ipv6(7).

    The route chooses the interface, except for a link-local address, which is only valid on its own.
    """
    if level == socket.IPPROTO_IP:
        _, address, _ = _IN_PKTINFO.unpack(destination)
        return level, kind, _IN_PKTINFO.pack(0, address, b"")
    address, interface = _IN6_PKTINFO.unpack(destination)
    return level, kind, _IN6_PKTINFO.pack(address, interface if ip_address(address).is_link_local else 0)


class _TcpHandler:
    """Answers queries over TCP, where each message follows its length in two bytes (RFC 7766)."""

    def __init__(self, responder: DnsResponder) -> None:
        self._responder = responder
        self._open_connections = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._open_connections += 1
        is_accepted = self._open_connections <= MAX_TCP_CONNECTIONS
        try:
            while is_accepted:
                async with asyncio.timeout(IDLE_TIMEOUT_S):
                    length = int.from_bytes(await reader.readexactly(2), "big")
                    answer = await self._responder.answer(await reader.readexactly(length), is_udp=False)
                    if answer is None:
                        break
                    writer.write(len(answer).to_bytes(2, "big") + answer)
                    await writer.drain()
        except asyncio.IncompleteReadError, OSError:
            # The client has gone, or is idle.
            pass
        finally:
            self._open_connections -= 1
            writer.close()


def _bind_all(spec: DnsSpec, sockets: ExitStack, *, is_shared: bool) -> list[tuple[socket.socket, socket.socket]]:
    """Return a bound TCP socket and a bound UDP socket for each local address of the configured host."""
    where = join_address(spec.host, spec.port)
    pairs = []
    try:
        for family, address in resolve_addresses(spec.host):
            try:
                tcp, udp = (
                    sockets.enter_context(_bind(family, kind, address, spec.port, is_shared=is_shared))
                    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM)
                )
            except OSError as error:
                # `localhost` has two addresses, also on a machine without IPv6.
                if error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
                    raise
            else:
                pairs.append((tcp, udp))
    except OSError as error:
        raise OperationError(f"DNS cannot listen on {where}: {error.strerror}") from error
    if not pairs:
        raise OperationError(f"DNS cannot listen on {where}: this machine has no such address")
    return pairs


def _bind(family: int, kind: socket.SocketKind, address: str, port: int, *, is_shared: bool) -> socket.socket:
    bound = socket.socket(family, kind)
    try:
        # For UDP, because others may use the same port on all addresses: 5353 is also that of multicast DNS, such as of
        # Avahi and of browsers. What is sent to this very address arrives here.
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if is_shared:
            bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bound.bind((address, port))
        if kind is socket.SOCK_STREAM:
            # Of two servers, the second one fails only here.
            bound.listen()
    except OSError as error:
        bound.close()
        if error.errno != errno.EADDRINUSE:
            raise
        holder = holder_of(port, host_name=address, protocol="tcp" if kind is socket.SOCK_STREAM else "udp")
        raise ConflictError(
            f"the dns port {port} is taken by {holder}: end that process, or set another port in loadBalancerConfig"
        ) from error
    return bound
