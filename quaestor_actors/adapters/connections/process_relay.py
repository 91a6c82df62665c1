"""Relays connections to one particular process among several that share a port with SO_REUSEPORT.

The kernel gives each new connection to one of the processes, and a client cannot choose. So the relay connects again
and again until the right process has accepted, and then passes on everything. The others see connections that end at
once.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections import deque
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from contextlib import closing, suppress
from types import TracebackType
from typing import Self

from quaestor_actors.adapters.machine.tcp_sockets import ListeningSocket, find_peer_inode, list_listening_sockets
from quaestor_actors.adapters.members.sockets import find_open_sockets
from quaestor_actors.core.process_id import ProcessId
from quaestor_actors.util.backoff import grow_delay

RECONNECT_DELAY_S = 0.005
"""The first delay after the relay has reached the wrong process.

Later it is a 25th of the time since the first connection, so that the others have little work if the right process
never accepts.
"""

ACCEPT_TIMEOUT_S = 0.02
"""How long the first attempt waits for any process to accept it.

Each later attempt may wait as long as all earlier ones together. The wait starts short because a wrong process may
hang, and grows because the right one may be busy.
"""

FIRST_POLL_S = 0.0005

CHUNK_BYTES = 65_536

_LOOPBACK_HOSTS = frozenset({"localhost", "127.0.0.1", "::1"})


class ProcessRelay:
    """A TCP proxy to one process on a shared port, for an `async with` block on one asyncio loop.

    Only this machine can use it, at all its addresses. So clients keep the host name of the process, and can verify its
    certificate.
    """

    def __init__(self, process: ProcessId, host_name: str, port: int) -> None:
        self.port = 0
        """The port on which the relay itself listens."""
        self._process = process
        self._host_name = host_name
        self._shared_port = port
        self._listeners: list[ListeningSocket] = []
        """The sockets that listened on the shared port at the last check."""
        self._addresses: list[str] = []
        """The addresses at which the target process listens on the shared port."""
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        is_dual = socket.has_dualstack_ipv6()
        family = socket.AF_INET6 if is_dual else socket.AF_INET
        own = socket.create_server(("", 0), family=family, dualstack_ipv6=is_dual)
        if self._host_name in _LOOPBACK_HOSTS:
            # Other machines would get no answer anyway. Before Linux 5.7, only root may refuse them here.
            with suppress(PermissionError):
                own.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        self.port = own.getsockname()[1]
        self._server = await asyncio.start_server(self._accept, sock=own)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # asyncio takes three iterations of its loop to set up an accepted connection, and loses it if the server
        # closes.
        asyncio.get_running_loop().remove_reader(self._server.sockets[0])
        try:
            for _ in range(3):
                await asyncio.sleep(0)
        finally:
            self._server.close()
            for task in self._tasks:
                task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def hide_port(self, text: str) -> str:
        """Replace the relay's port by the shared port in a message for users."""
        return text.replace(str(self.port), str(self._shared_port))

    async def explain_unreachable(self) -> str | None:
        """Return why the target process cannot be reached, or None if it listens on the shared port."""
        try:
            found = list_listening_sockets(self._shared_port)
            if found != self._listeners:
                own = await self._find_open_sockets(each.inode for each in found)
                self._listeners = found
                self._addresses = [each.address for each in found if each.inode in own]
        except OSError as error:
            # Another user's process, or a service manager that forbids netlink.
            cause = error.strerror if error.filename is None else f"{error.filename}: {error.strerror}"
            return f"the port is in use, and the cluster cannot see by which process: {cause}"
        if self._addresses:
            return None
        if found:
            return f"pid {self._process.pid} does not listen, while another process does"
        return os.strerror(errno.ECONNREFUSED)

    async def _find_open_sockets(self, inodes: Iterable[int]) -> AbstractSet[int]:
        # On a thread, because a machine may have thousands of processes, and a process thousands of connections.
        return await asyncio.to_thread(find_open_sockets, self._process, frozenset(inodes))

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._relay(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        # Also if the task is cancelled before it has begun.
        task.add_done_callback(lambda _: writer.close())

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            connection = await self._connect(writer.get_extra_info("socket"))
            if connection is not None:
                server_reader, server_writer = await asyncio.open_connection(sock=connection)
                with closing(server_writer):
                    await asyncio.gather(_forward(reader, server_writer), _forward(server_reader, writer))

    async def _connect(self, client: socket.socket) -> socket.socket | None:
        """Reconnect to the shared port until the target process accepts, and return that connection.

        Return None if the process does not listen, or the client has gone.
        """
        loop = asyncio.get_running_loop()
        began = loop.time()
        # The first one is that of the client's choice.
        addresses = deque([client.getsockname()[0], *self._addresses])
        # Clients on other machines are not allowed here, and count as gone.
        while addresses and find_peer_inode(client) is not None and await self.explain_unreachable() is None:
            family = socket.AF_INET6 if ":" in addresses[0] else socket.AF_INET
            with socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection:
                try:
                    async with asyncio.timeout(max(ACCEPT_TIMEOUT_S, loop.time() - began)):
                        await loop.sock_connect(connection, (addresses[0], self._shared_port))
                        inode = await _await_accept(connection)
                except ConnectionRefusedError:
                    addresses.popleft()
                    continue
                except OSError:
                    # It took too long, or another process has ended.
                    inode = None
                if inode is not None and await self._find_open_sockets([inode]):
                    return socket.socket(fileno=connection.detach())
            addresses.rotate()
            await asyncio.sleep(max(RECONNECT_DELAY_S, (loop.time() - began) / 25))
        return None


async def _await_accept(connection: socket.socket) -> int:
    """Wait until a process has accepted the connection, and return the inode of that process's socket."""
    delay_s = FIRST_POLL_S
    while (inode := find_peer_inode(connection)) is None:
        await asyncio.sleep(delay_s)
        delay_s = grow_delay(delay_s)
    return inode


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while piece := await reader.read(CHUNK_BYTES):
            writer.write(piece)
            await writer.drain()
        writer.write_eof()
        return
    # The connection broke.
    writer.transport.abort()
