"""Reads the body of a request into a spool, from its first byte on. Unread bytes would hide a hang-up."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from http import HTTPStatus
from time import monotonic

from aiohttp import hdrs, web

from quaestor_actors.core.spec import BYTES_PER_MEGABYTE
from quaestor_actors.gateway.digest import Digest
from quaestor_actors.gateway.refusals import Refusal, refuse_without_room
from quaestor_actors.gateway.spool import Room, Spool

CALLER_PATIENCE_S = 30.0
"""The longest pause of a caller, while it sends a body."""
MIN_BYTES_PER_S = 1_000
"""Slower uploads use up that patience."""
CHUNKED_WAIT_S = 0.05
"""For the end of a body without a length. A document has usually come by then, and a dialogue hardly suffers."""
MAX_FULL_SPOOLS = 100
"""Each has some hundred kB in memory, with the buffers of its connection."""


class Upload:
    """Call `receive`, then `open` for each try, and `close`."""

    def __init__(self, request: web.BaseRequest, room: Room, on_fault: Callable[[], object]) -> None:
        self._request, self._room, self._on_fault = request, room, on_fault
        self._max_bytes: int | None = None
        self.spool, self._size, self._patience_s = Spool(room), 0, CALLER_PATIENCE_S
        self._is_ready, self._is_opened = asyncio.Event(), False
        self._reader: asyncio.Task[None] | None = None
        self._digest = Digest(request)
        self.boundary = self._digest.form_boundary
        """None unless the body is a multipart form."""
        self._is_document = request.content_length is not None or self.boundary is not None
        self.input = b""
        """The digest of the request, once its body is complete."""
        self.fault: Refusal | None = None

    @property
    def size(self) -> int | None:
        """That of the body, unless it has no length and is still incomplete."""
        return self._size if self.input or not self._request.body_exists else self._request.content_length

    @property
    def can_repeat(self) -> bool:
        return self.spool.is_whole and self.fault is None

    @property
    def waited_s(self) -> float:
        """For how long members have waited for the caller's next piece."""
        return self.spool.reader_waits.measure_s()

    async def receive(self, max_bytes: int | None, room: Room) -> None:
        """Wait for a form, or a body of known length, as far as there is room. Any other may be a dialogue.

        If the body has been searched for its model, a second call applies the limits of its service.
        """
        request, self._max_bytes, self._room = self._request, max_bytes, room
        check_size(request.content_length or self._size, max_bytes)
        if not self.spool.move_to(room):
            raise refuse_without_room()
        if self._reader is not None or self.spool.has_ended:
            self._check_room()
            return
        if request.content.is_eof():
            self._append(request.content.read_nowait())
            self._end()
            return
        self._reader = asyncio.create_task(self._read())
        with suppress(TimeoutError):
            await asyncio.wait_for(self._is_ready.wait(), None if self._is_document else CHUNKED_WAIT_S)

    async def wait_for_end(self) -> None:
        """After `receive`, wait for any kind of body, as far as there is room."""
        size, self._is_document = self._size, True
        if not self._is_ready.is_set():
            # The read that is under way has no limit.
            with suppress(TimeoutError):
                await asyncio.wait_for(self._is_ready.wait(), CALLER_PATIENCE_S)
            if self._size == size and not self._is_ready.is_set():
                raise _refuse_slow_body()
            await self._is_ready.wait()

    def open(self, *, may_repeat: bool) -> bytes | AsyncIterator[bytes]:
        self.spool.rewind()
        self.spool.keeps, self._is_opened = may_repeat, True
        is_chunked = self._request.body_exists and self._request.content_length is None
        return self._stream() if is_chunked or (body := self.spool.whole_in_memory) is None else body

    def close(self) -> None:
        if self._reader is not None:
            self._reader.cancel()
        self.spool.clear()
        # It refers to the exchange, which refers to this.
        self._on_fault = lambda: None

    async def _read(self) -> None:
        request, content = self._request, self._request.content
        try:
            if request.headers.get(hdrs.EXPECT, "").lower() == "100-continue" and request.version.minor:
                await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            while not content.at_eof():
                if self.spool.is_full:
                    self._is_ready.set()
                    await self.spool.wait_for_room()
                # A dialogue may pause for as long as it waits in the queue.
                reading = content.readany()
                self._append(await (self._read_in_time(reading) if self._is_document else reading))
        except Refusal as refusal:
            self._fail(refusal)
        except OSError, web.RequestPayloadError:
            self._fail(Refusal(HTTPStatus.BAD_REQUEST, "incomplete_body", "the body is incomplete"))
        else:
            self._end()

    def _end(self) -> None:
        self.input = self._digest.finish()
        self.spool.end()
        self._is_ready.set()

    async def _stream(self) -> AsyncIterator[bytes]:
        read = self.spool.read
        try:
            while piece := await (read() if self._is_document else self._read_in_time(read())):
                yield piece
        except Refusal as refusal:
            self._fail(refusal)
            raise ConnectionResetError from refusal

    async def _read_in_time(self, reading: Awaitable[bytes]) -> bytes:
        began = monotonic()
        try:
            async with asyncio.timeout(self._patience_s):
                piece = await reading
        except TimeoutError:
            raise _refuse_slow_body() from None
        earned_s = len(piece) / MIN_BYTES_PER_S - (monotonic() - began)
        self._patience_s = min(self._patience_s + earned_s, CALLER_PATIENCE_S)
        return piece

    def _append(self, piece: bytes) -> None:
        self._size += len(piece)
        check_size(self._size, self._max_bytes)
        self.spool.append(piece)
        self._digest.add(piece)
        self._check_room()

    def _check_room(self) -> None:
        # One that a member reads already has nothing to wait for.
        if self.spool.is_full and self._room.full_spools > MAX_FULL_SPOOLS and not self._is_opened:
            raise refuse_without_room()

    def _fail(self, refusal: Refusal) -> None:
        self.fault = self.fault or refusal
        self.spool.end(is_broken=True)
        self._on_fault()


def check_size(size: int, limit: int | None) -> None:
    if limit is not None and size > limit:
        text = f"the body is larger than maxBodyMegabytes ({limit // BYTES_PER_MEGABYTE})"
        raise Refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "body_too_large", text)


def _refuse_slow_body() -> Refusal:
    return Refusal(HTTPStatus.REQUEST_TIMEOUT, "slow_caller", "the body comes too slowly")
