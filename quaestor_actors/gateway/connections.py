"""The connections of callers: idle and stalled ones end, a burst of bodies is paced, and any header passes."""

from __future__ import annotations

import asyncio
import logging
import resource
import socket
import struct
from collections.abc import Awaitable, Callable
from typing import Any, cast

from aiohttp import web
from aiohttp.http import RawRequestMessage, StreamWriter
from multidict import CIMultiDict

from quaestor_actors.gateway.member_connection import BUFFER_BYTES, encode_lines, reset

IDLE_CONNECTION_S = 150.0
"""Until the head of the next request must be complete. Proxies in front keep their connections for up to 2 minutes."""
MIN_RESERVE, RESERVE_SHARE = 50, 0.1
"""Both together are the part of the limit of open files that is left for members and balancers."""
BUSY_SHARE = 0.9
"""Of the rest, for requests. A further caller must still get a connection, to be told so."""
READ_BYTES, TURN_BYTES, LEAST_READ_BYTES = 256_000, 1_000_000, 2_000
"""Of one read; of all reads in a turn of the event loop; and of each connection after that."""
READER_PATIENCE_S = 300.0
"""The longest that a caller may take no byte. One that reads slowly takes none until much of its buffer is empty."""

_TAKEN_BYTES = struct.Struct("=120xQ")
"""`tcpi_bytes_acked` in Linux's `tcp_info`."""

log = logging.getLogger(__name__)


class Connections(web.Server):
    def __init__(
        self, handle: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]], count_files: Callable[[], int]
    ) -> None:
        """`count_files` tells how many descriptors the requests have beside their connections."""
        super().__init__(
            self._run_handler,
            request_factory=self._make_own_request,
            handler_cancellation=True,
            access_log=None,
            auto_decompress=False,
            keepalive_timeout=IDLE_CONNECTION_S,
            read_bufsize=BUFFER_BYTES,
        )
        self._handle, self._count_files = handle, count_files
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._max_descriptors = (1 - RESERVE_SHARE) * limit - MIN_RESERVE
        self._turn = _Turn()
        self._busy: set[web.RequestHandler] = set()
        self._idle: dict[web.RequestHandler, None] = {}
        """The one that has been idle for the longest is first."""

    def make_protocol(self) -> asyncio.BaseProtocol:
        return _Reader(self(), self._turn)

    @property
    def is_busy(self) -> bool:
        """Whether any request has an answer of which the kernel lacks a part."""
        return bool(self._busy)

    def has_room(self, spare: int = 0) -> bool:
        """Return whether the requests may have one more descriptor, and so many are left."""
        self._close_surplus()
        return len(self._busy) + self._count_files() + spare < BUSY_SHARE * self._max_descriptors

    def connection_made(self, handler: web.RequestHandler, transport: asyncio.Transport) -> None:
        super().connection_made(handler, transport)
        self._close_surplus()
        self._idle[handler] = None

    def connection_lost(self, handler: web.RequestHandler, exc: BaseException | None = None) -> None:
        super().connection_lost(handler, exc)
        self._idle.pop(handler, None)

    def _close_surplus(self) -> None:
        while self._idle and len(self._idle) + len(self._busy) + self._count_files() > self._max_descriptors:
            del self._idle[oldest := next(iter(self._idle))]
            oldest.force_close()

    async def _run_handler(self, request: web.BaseRequest) -> web.StreamResponse:
        self._idle.pop(handler := request.protocol, None)
        self._busy.add(handler)
        if (task := asyncio.current_task()) is not None:
            # It also sends the answer.
            task.add_done_callback(lambda _: self._end_request(handler))
        return await self._handle(request)

    def _end_request(self, handler: web.RequestHandler) -> None:
        self._busy.discard(handler)
        if handler.transport is not None:
            self._idle[handler] = None

    def _make_own_request(
        self, message: RawRequestMessage, payload: Any, protocol: web.RequestHandler, _: Any, task: asyncio.Task[None]
    ) -> web.BaseRequest:
        loop = asyncio.get_running_loop()
        return web.BaseRequest(message, payload, protocol, _Writer(protocol, loop), task, loop)


class _Turn:
    def __init__(self) -> None:
        self.buffer, self.read_bytes = memoryview(bytearray(READ_BYTES)), 0

    def count(self, size: int) -> None:
        if not self.read_bytes:
            asyncio.get_running_loop().call_soon(setattr, self, "read_bytes", 0)
        self.read_bytes += size


class _Reader(asyncio.BufferedProtocol):
    """Stands before aiohttp's protocol. The loop would read all connections before any request could spool its body."""

    _transport: asyncio.Transport

    def __init__(self, handler: web.RequestHandler, turn: _Turn) -> None:
        self._handler, self._turn = handler, turn
        self._progress_check: asyncio.TimerHandle | None = None

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - asyncio's name
        return self._turn.buffer if self._turn.read_bytes < TURN_BYTES else self._turn.buffer[:LEAST_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        self._turn.count(nbytes)
        self._handler.data_received(bytes(self._turn.buffer[:nbytes]))
        if self._turn.read_bytes >= TURN_BYTES and self._transport.is_reading():
            self._transport.pause_reading()
            asyncio.get_running_loop().call_soon(self._resume)

    def _resume(self) -> None:
        if not self._transport.is_closing():
            self._transport.resume_reading()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        # An answer is then sent only when the kernel has all of it.
        self._transport.set_write_buffer_limits(0)
        self._handler.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_checks()
        self._handler.connection_lost(exc)

    def pause_writing(self) -> None:
        self._check_progress(-1)
        self._handler.pause_writing()

    def resume_writing(self) -> None:
        self._stop_checks()
        self._handler.resume_writing()

    def _check_progress(self, taken_before: int) -> None:
        """The time of a write says little: Linux wakes a writer only when a third of its buffer is free."""
        own = self._transport.get_extra_info("socket")
        (taken,) = _TAKEN_BYTES.unpack(own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TAKEN_BYTES.size))
        if taken > taken_before:
            self._progress_check = asyncio.get_running_loop().call_later(READER_PATIENCE_S, self._check_progress, taken)
        else:
            peer = self._transport.get_extra_info("peername")[0]
            log.warning("a cut answer for %s: its socket has taken no byte for %g s", peer, READER_PATIENCE_S)
            reset(self._transport)

    def _stop_checks(self) -> None:
        if self._progress_check is not None:
            self._progress_check.cancel()


class _Writer(StreamWriter):
    async def write_headers(self, status_line: str, headers: CIMultiDict[str]) -> None:
        """Keep the bytes that are not UTF-8, which aiohttp drops, such as those of a file's name in Latin-1."""
        if all(map(str.isascii, headers.values())) or self.transport is None or self.transport.is_closing():
            await super().write_headers(status_line, headers)
        else:
            # The parsers have let no line break into them.
            self.transport.write(encode_lines(status_line, *map(": ".join, headers.items())))
