"""Sends one request to a member as it is, and reads the answer, which httptools parses.

Each request has a connection of its own. A kept one could be closed because of the previous request, and the next may
then not be repeated. It would also block a server with one thread.

aiohttp's client adds headers and repeats requests by itself, and would take a third of the gateway's time.
"""

from __future__ import annotations

import asyncio
import errno
import math
import re
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Callable
from contextlib import closing, suppress
from http import HTTPStatus
from time import monotonic
from typing import Self, cast

import httptools
from aiohttp import hdrs
from multidict import CIMultiDict

from quaestor_actors.client.paths import LOST_S
from quaestor_actors.client.service_location import ServiceLocation

BUFFER_BYTES = 65_536
CONNECT_TIMEOUT_S = 2.0
MAX_HEAD_BYTES = 100_000
KEPT_BYTES = 32_000
PATH_CHECK_S = 2.0
EXIT_S = 1.0
"""A process that ends has closed its port within so long after its connections."""

_KEEP_ALIVE_OPTIONS = (socket.TCP_KEEPIDLE, 5), (socket.TCP_KEEPINTVL, 5), (socket.TCP_KEEPCNT, 3)
"""They find a lost host within `LOST_S`, unless something is still to be sent."""
_TCP_INFO = struct.Struct("=2xBB52xI")
"""`tcpi_retransmits`, `tcpi_probes` and `tcpi_last_ack_recv` in Linux's `tcp_info`."""
_LAST_EVENT, _ENDING_BYTES = re.compile(rb"\ndata: ?\[DONE\]"), 32
_END_OF_HEAD = re.compile(rb"\n\r?\n")
_BLANKS_BEFORE_COLON = re.compile(rb"(\n[^\s:]+)[ \t]+(?=:)")
"""RFC 9112, section 5.1, has a proxy remove them."""
_WITHOUT_BODY = HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED
_CUT_OFF = "the connection has ended before the answer"


class BrokenAnswerError(Exception):
    """The connection has ended before the answer was complete, or the answer is not HTTP."""


class MemberConnection(asyncio.Protocol):
    """Call `open`, `send`, `read_head`, and then `read` until the answer `is_complete`."""

    transport: asyncio.Transport

    def __init__(self, method: str) -> None:
        self.status, self.reason, self.headers = 0, "", CIMultiDict[str]()
        self.trailers: list[tuple[str, str]] = []
        self.is_complete = self.has_hung_up = False
        self.is_path_lost = False
        """The connection has ended without a word of the member, which may therefore still work."""
        self.sent_at = math.inf
        """When the last byte of the request was written."""
        self._may_be_complete = False
        """The member has closed the connection, and nothing else marks the end of the body."""
        self.on_closed: Callable[[], object] = lambda: None
        """Hears of that at once. `read` first finds out whether the member lives."""
        self.beginning = b""
        """The first `KEPT_BYTES` of the body."""
        self._ending = b"\n"
        self._method, self._parser = method, httptools.HttpResponseParser(self)
        self._parser.set_dangerous_leniencies(lenient_optional_cr_before_lf=True)
        self._head, self._head_bytes, self._unread, self._failure = b"", 0, bytearray(), ""
        self._path_check: asyncio.TimerHandle | None = None
        self._has_news, self._has_room = asyncio.Event(), asyncio.Event()
        self._has_room.set()
        self._upload: asyncio.Task[None] | None = None
        self._spare: socket.socket | None = None
        """A member may answer and hang up before it has read the body. The failed write then closes the transport."""

    @classmethod
    async def open(cls, method: str, location: ServiceLocation, tls: ssl.SSLContext | None) -> Self:
        """After an `OSError`, the member has received nothing."""
        loop, name = asyncio.get_running_loop(), location.host_name

        async def connect(host: str) -> Self:
            _, connection = await loop.create_connection(
                lambda: cls(method), host, location.port, ssl=tls, server_hostname=name if tls else None
            )
            return connection

        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            if name == "localhost":
                # The loop would ask the name service on another thread.
                with suppress(ConnectionRefusedError):
                    return await connect("127.0.0.1")
            return await connect(name)

    def send(self, target: str, fields: CIMultiDict[str], body: bytes | AsyncIterator[bytes]) -> None:
        """A stream is sent while the answer is read. If it raises an `OSError`, the connection ends."""
        is_chunked = not isinstance(body, bytes) and hdrs.CONTENT_LENGTH not in fields
        lines = [f"{self._method} {target} HTTP/1.1", *map(": ".join, fields.items()), "Connection: close"]
        if is_chunked:
            lines.append("Transfer-Encoding: chunked")
        head = encode_lines(*lines)
        if self.transport.is_closing():
            return
        is_long = not isinstance(body, bytes) or len(body) > BUFFER_BYTES
        if is_long and self.transport.get_extra_info("ssl_object") is None:
            self._spare = self.transport.get_extra_info("socket").dup()
        self.transport.write(head + body if isinstance(body, bytes) else head)
        if isinstance(body, bytes):
            self.sent_at = monotonic()
        else:
            self._upload = asyncio.create_task(self._send_stream(body, is_chunked=is_chunked))
        self._path_check = asyncio.get_running_loop().call_later(PATH_CHECK_S, self._watch_path)

    async def read_head(self) -> None:
        while not self.status:
            await self._await_news()

    async def read(self) -> bytes:
        """Return what has come of the body. It is empty only at the end."""
        while not self._unread and not self.is_complete:
            if self._may_be_complete and await _listens(*self._peer[:2]):
                self.is_complete = True
            else:
                await self._await_news()
        piece, self._unread = bytes(self._unread), bytearray()
        if len(piece) > BUFFER_BYTES and not self.transport.is_closing():
            self.transport.resume_reading()
        return piece

    def hang_up(self) -> None:
        """Close only the sending side. The member's own end of the connection then shows that it has stopped."""
        self.has_hung_up = True
        if self._upload is not None:
            self._upload.cancel()
        if self.transport.is_closing():
            return
        if self.transport.can_write_eof():
            self.transport.write_eof()
        else:
            # With TLS, the transport can only close both sides.
            with suppress(OSError), self.transport.get_extra_info("socket").dup() as own:
                own.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        if self._upload is not None:
            self._upload.cancel()
        if self._path_check is not None:
            self._path_check.cancel()
        if self.is_complete:
            self.transport.abort()
        else:
            reset(self.transport)

    @property
    def says_done(self) -> bool:
        """Whether the last event of an OpenAI stream has come. Clients leave then, before the end of the body."""
        return _LAST_EVENT.search(self._ending) is not None

    @property
    def ends_with_connection(self) -> bool:
        """Whether nothing else marks the end of the body."""
        codings = self.headers.get(hdrs.TRANSFER_ENCODING, "")
        return hdrs.CONTENT_LENGTH not in self.headers and not codings.lower().endswith("chunked")

    async def _await_news(self) -> None:
        if self._failure:
            raise BrokenAnswerError(self._failure)
        self._has_news.clear()
        await self._has_news.wait()

    async def _send_stream(self, body: AsyncIterator[bytes], *, is_chunked: bool) -> None:
        try:
            async for piece in body:
                if self.transport.is_closing():
                    return
                self.transport.write(b"%x\r\n%b\r\n" % (len(piece), piece) if is_chunked else piece)
                await self._has_room.wait()
        except OSError:
            self._fail("the request is incomplete")
        else:
            self.sent_at = monotonic()
            if is_chunked and not self.transport.is_closing():
                self.transport.write(b"0\r\n\r\n")

    def _watch_path(self) -> None:
        """Most requests are done by now, and need none of this."""
        if not self.transport.is_closing():
            own = self.transport.get_extra_info("socket")
            own.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in _KEEP_ALIVE_OPTIONS:
                own.setsockopt(socket.IPPROTO_TCP, option, value)
            self._check_path()

    def _check_path(self) -> None:
        """TCP repeats unsent data for a quarter of an hour. TCP_USER_TIMEOUT would also cut off a late reader."""
        if not self.transport.is_closing():
            own = self.transport.get_extra_info("socket")
            info = own.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            retransmits, probes, silence_ms = _TCP_INFO.unpack(info)
            if max(retransmits, probes) > 1 and silence_ms >= 1000 * LOST_S:
                self.is_path_lost = True
                self._fail(f"its host has not answered for {LOST_S} s")
            self._path_check = asyncio.get_running_loop().call_later(PATH_CHECK_S, self._check_path)

    def _feed(self, data: bytes) -> None:
        """The parser gets each head as a whole, so that it can be mended."""
        while not self.status:
            self._head += data
            if (end := _END_OF_HEAD.search(self._head, max(0, len(self._head) - len(data) - 2))) is None:
                return
            head, data, self._head = self._head[: end.end()], self._head[end.end() :], b""
            self._parser.feed_data(_BLANKS_BEFORE_COLON.sub(rb"\1", head))
        if data:
            self._parser.feed_data(data)

    def _fail(self, reason: str) -> None:
        self._failure = self._failure or reason
        self._has_news.set()
        reset(self.transport)

    # Called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        self._peer = transport.get_extra_info("peername")

    def data_received(self, data: bytes) -> None:
        try:
            self._feed(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self._fail(f"its answer is not HTTP/1: {error}")
        self._head_bytes += len(data)
        if not self.status and self._head_bytes > MAX_HEAD_BYTES:
            self._fail(f"its headers have more than {MAX_HEAD_BYTES} bytes")
        if len(self._unread) > BUFFER_BYTES and not self.transport.is_closing():
            self.transport.pause_reading()
        self._has_news.set()

    def eof_received(self) -> None:
        """Look for a reset, which uvloop 0.22 takes for an ordinary end if it comes together with the last data."""
        own = None if self.transport.is_closing() else self.transport.get_extra_info("socket")
        if own is not None and own.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNRESET:
            self._failure = self._failure or _CUT_OFF

    def connection_lost(self, exc: Exception | None) -> None:
        if self._spare is not None:
            with self._spare, suppress(OSError):
                while exc is not None and not self.is_complete and (data := self._spare.recv(BUFFER_BYTES)):
                    self.data_received(data)
        self._may_be_complete = exc is None and not self._failure and bool(self.status) and self.ends_with_connection
        self.is_path_lost |= isinstance(exc, OSError) and exc.errno in {errno.ETIMEDOUT, errno.EHOSTUNREACH}
        self._failure = self._failure or _CUT_OFF
        self._has_news.set()
        if self._may_be_complete:
            self.on_closed()

    def pause_writing(self) -> None:
        self._has_room.clear()

    def resume_writing(self) -> None:
        self._has_room.set()

    # Called by the parser. It goes on after an interim answer, and also names trailers and what follows the answer

    def on_status(self, text: bytes) -> None:
        if not self.status:
            self.reason += text.decode(errors="replace")

    def on_header(self, name: bytes, value: bytes) -> None:
        field = name.decode(), value.decode(errors="surrogateescape").rstrip(" \t")
        if not self.status:
            self.headers.add(*field)
        elif not self.is_complete:
            self.trailers.append(field)

    def on_headers_complete(self) -> None:
        if self.status:
            return
        if (status := self._parser.get_status_code()) < HTTPStatus.OK:
            self.reason, self.headers = "", CIMultiDict()
        else:
            self.status, self.is_complete = status, self._method == hdrs.METH_HEAD or status in _WITHOUT_BODY

    def on_body(self, piece: bytes) -> None:
        if not self.is_complete:
            self._unread += piece
            self.beginning += piece[: KEPT_BYTES - len(self.beginning)]
            self._ending = (self._ending + piece[-_ENDING_BYTES:])[-_ENDING_BYTES:]

    def on_message_complete(self) -> None:
        self.is_complete = bool(self.status)


async def _listens(host: str, port: int) -> bool:
    """Return whether a member has outlived a connection. A dying one may still take the next, and then resets it."""
    for _ in range(2):
        try:
            async with asyncio.timeout(EXIT_S):
                reader, writer = await asyncio.open_connection(host, port)
                with closing(writer):
                    writer.write_eof()
                    await reader.read(1)
        except TimeoutError:
            pass
        except ConnectionResetError, BrokenPipeError:
            continue
        except OSError:
            return False
        break
    return True


def encode_lines(*lines: str) -> bytes:
    """Keep the bytes that are not UTF-8, and end with an empty line."""
    return "\r\n".join([*lines, "\r\n"]).encode(errors="surrogateescape")


def set_resetting(transport: asyncio.Transport | None, *, resets: bool) -> None:
    """Say whether the end of a connection gives the other side an error, also if this process is killed."""
    if transport is not None and not transport.is_closing():
        linger = struct.pack("ii", resets, 0)
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)


def reset(transport: asyncio.Transport | None) -> None:
    """End a connection so that the other side gets an error, and not what looks like the end of a body."""
    if transport is not None:
        set_resetting(transport, resets=True)
        transport.abort()
