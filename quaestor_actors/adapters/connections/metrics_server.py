"""A small HTTP server for the Prometheus metrics page, which is rendered anew for each request.

Clients may be slow, or send anything. So each request has a deadline and a largest size, the number of connections is
limited, and all of them are on a thread of their own.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from quaestor_actors.adapters.connections.event_loop import LoopThread
from quaestor_actors.core.location import join_address
from quaestor_actors.errors import ConflictError, OperationError
from quaestor_actors.util.ports import describe_port_conflict, is_taken

METRICS_PATH = "/metrics"
REQUEST_DEADLINE_S = 5.0
"""From the connection to the last byte of the answer."""
MAX_CONNECTIONS = 16
"""Further connections are closed without an answer."""
MAX_REQUEST_BYTES = 16_384

PageRenderer = Callable[[], Awaitable[str]]
"""A function that returns the text of the metrics page, or raises TimeoutError if that takes too long."""


class MetricsServer:
    """Answers `GET /metrics`. Call its methods on the loop; only the constructor works on any thread."""

    def __init__(self, *, host: str, port: int, content_type: str, page: PageRenderer) -> None:
        self._host = host
        self._port = port
        self._content_type = content_type
        self._render_page = page
        self._server: asyncio.Server | None = None
        self._connections = 0

    async def start(self) -> None:
        """Raises `ConflictError` if the port is taken, and `OperationError` if the address cannot be used."""
        where = join_address(self._host, self._port)
        if is_taken(self._host, self._port):
            raise ConflictError(describe_port_conflict("the metrics'", "metrics", self._host, self._port))
        try:
            self._server = await asyncio.start_server(
                self._on_connection, self._host, self._port, limit=MAX_REQUEST_BYTES, reuse_address=True
            )
        except OSError as error:
            raise OperationError(
                f"the metrics cannot be had at {where}: {error.strerror}; set another host or port of metrics"
            ) from error

    async def close(self) -> None:
        """Stop listening. Requests that are under way end with the loop."""
        if self._server is not None:
            self._server.close()

    async def _on_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            if self._connections <= MAX_CONNECTIONS:
                async with asyncio.timeout(REQUEST_DEADLINE_S):
                    await self._serve(reader, writer)
        except TimeoutError, OSError:
            # The client is too slow, or has gone.
            writer.transport.abort()
        finally:
            self._connections -= 1
            writer.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            head = await reader.readuntil(b"\r\n\r\n")
        except asyncio.IncompleteReadError:
            return
        except asyncio.LimitOverrunError:
            writer.write(_format("431 Request Header Fields Too Large", "the request is too long\n"))
        else:
            writer.write(await self._respond(head))
        await writer.drain()
        writer.write_eof()
        # Closing with bytes unread would reset the connection, and the answer with it.
        with contextlib.suppress(ConnectionError):
            while await reader.read(MAX_REQUEST_BYTES):
                pass

    async def _respond(self, head: bytes) -> bytes:
        match head.split(b"\r\n", 1)[0].split(b" "):
            case [b"GET" | b"HEAD" as method, target, version] if version.startswith(b"HTTP/1."):
                if target.split(b"?", 1)[0] != METRICS_PATH.encode():
                    return _format("404 Not Found", f"the metrics are at {METRICS_PATH}\n")
                try:
                    page = await self._render_page()
                except TimeoutError:
                    return _format("503 Service Unavailable", "the cluster does not answer at the moment\n")
                return _format("200 OK", page, content_type=self._content_type, with_body=method == b"GET")
            case [_, _, version] if version.startswith(b"HTTP/1."):
                return _format("405 Method Not Allowed", "only GET\n", extra_headers="Allow: GET, HEAD\r\n")
            case _:
                return _format("400 Bad Request", "this is no HTTP\n")


def _format(
    status: str,
    body: str,
    *,
    content_type: str = "text/plain; charset=utf-8",
    extra_headers: str = "",
    with_body: bool = True,
) -> bytes:
    content = body.encode()
    head = (
        f"HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {len(content)}\r\n"
        f"{extra_headers}Connection: close\r\n\r\n"
    )
    return head.encode("ascii") + (content if with_body else b"")


def start_server(loop: LoopThread, server: MetricsServer) -> None:
    """Start a server on its loop, from another thread. Raises what `MetricsServer.start` raises."""
    loop.call(server.start()).result(REQUEST_DEADLINE_S)


def stop_server(loop: LoopThread, server: MetricsServer) -> None:
    loop.call(server.close()).result(REQUEST_DEADLINE_S)
