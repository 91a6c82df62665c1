"""The sockets of the DNS server: UDP, and TCP for long answers."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Container
from contextlib import ExitStack
from ipaddress import ip_address

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.adapters.dns.answers import Answers, Discovery
from quaestor_actors.core.location import Registration, join_address
from quaestor_actors.core.spec import DnsSpec
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.serving.ports import addresses_of, holder_of

QUESTIONS_AT_ONCE = 1000
"""The limit of questions by UDP that wait, such as for a dead name service. Further ones are dropped."""

CONNECTIONS = 100
"""The limit of open connections. Further ones are closed at once."""

IDLE_S = 10.0
"""A connection without a complete question for this long is closed."""


class DnsServer:
    """Listens, and answers. Call all methods on the loop."""

    def __init__(
        self,
        spec: DnsSpec,
        *,
        is_shared: bool,
        loop: LoopThread,
        discovery: Discovery,
        others: Container[Registration],
    ) -> None:
        """Take the settings; `start` listens.

        Args:
            spec: The address and the domain.
            is_shared: Other processes of this user may listen there, too. While one restarts, the others answer.
            loop: Runs everything.
            discovery: The balancer.
            others: The servers that speak no gRPC, and serve.
        """
        self._spec = spec
        self._is_shared = is_shared
        self._loop = loop
        self._discovery = discovery
        self._others = others
        self._answers: Answers | None = None
        self._listening: list[asyncio.Server | asyncio.DatagramTransport] = []

    async def start(self) -> None:
        """Listen on each address of the host.

        Raises:
            ConflictError: Another process uses the port; the message names it.
            OperationError: The host or the port cannot be used.
        """
        with ExitStack() as sockets:
            pairs = _bind(self._spec, sockets, is_shared=self._is_shared)
            first_host = pairs[0][0].getsockname()[0]
            answers = self._answers = Answers(
                self._discovery, others=self._others, domain=self._spec.domain, host=ip_address(first_host)
            )
            connections = _Connections(answers)
            for tcp, udp in pairs:
                self._listening.append(await asyncio.start_server(connections.serve, sock=tcp))
                transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
                    lambda: _Datagrams(answers, self._loop), sock=udp
                )
                self._listening.append(transport)
            sockets.pop_all()

    def open(self) -> None:
        """Answer all questions from now on: the balancer's first view is complete."""
        if self._answers is not None:
            self._answers.open()

    def has_address(self, registration: Registration) -> bool:
        """Return whether answers can name a location now."""
        return self._answers is not None and self._answers.has_address(registration.location)

    def close(self) -> None:
        """Stop listening. Questions under way end with the loop."""
        for each in self._listening:
            each.close()


class _Datagrams(asyncio.DatagramProtocol):
    """Questions by UDP."""

    def __init__(self, answers: Answers, loop: LoopThread) -> None:
        self._answers = answers
        self._loop = loop
        self._waiting = 0
        self._transport: asyncio.DatagramTransport

    def connection_made(self, transport: asyncio.DatagramTransport) -> None:  # type: ignore[override]
        self._transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        if self._waiting < QUESTIONS_AT_ONCE:
            self._waiting += 1
            self._loop.spawn(self._answer(data, addr))

    async def _answer(self, question: bytes, client: tuple[str, int]) -> None:
        try:
            answer = await self._answers.answer(question, is_udp=True)
        finally:
            self._waiting -= 1
        # The server may have been closed while the question waited.
        if answer is not None and not self._transport.is_closing():
            self._transport.sendto(answer, client)


class _Connections:
    """Questions by TCP: RFC 7766. Each message follows its length, in two bytes."""

    def __init__(self, answers: Answers) -> None:
        self._answers = answers
        self._open = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer the questions of one connection."""
        self._open += 1
        is_accepted = self._open <= CONNECTIONS
        try:
            while is_accepted:
                async with asyncio.timeout(IDLE_S):
                    length = int.from_bytes(await reader.readexactly(2), "big")
                    answer = await self._answers.answer(await reader.readexactly(length), is_udp=False)
                    if answer is None:
                        break
                    writer.write(len(answer).to_bytes(2, "big") + answer)
                    await writer.drain()
        except (asyncio.IncompleteReadError, OSError):
            # The client has gone, or is idle.
            pass
        finally:
            self._open -= 1
            writer.close()


def _bind(spec: DnsSpec, sockets: ExitStack, *, is_shared: bool) -> list[tuple[socket.socket, socket.socket]]:
    """Return a socket for TCP and one for UDP on each address of the host that this machine has."""
    where = join_address(spec.host, spec.port)
    pairs = []
    try:
        for family, address in addresses_of(spec.host):
            try:
                tcp, udp = (
                    sockets.enter_context(_bound(family, kind, address, spec.port, is_shared=is_shared))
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


def _bound(family: int, kind: socket.SocketKind, address: str, port: int, *, is_shared: bool) -> socket.socket:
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
        holder = holder_of(port, protocol="tcp" if kind is socket.SOCK_STREAM else "udp")
        raise ConflictError(
            f"the dns port {port} is taken by {holder}: end that process, or set another port in loadBalancerConfig"
        ) from error
    return bound
