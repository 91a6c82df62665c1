"""The gRPC stream between the peers daemons of two hosts.

Many requests may be in flight at once, and their responses come in any order.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import grpc

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock

if TYPE_CHECKING:
    from quaestor_actors.peers.link_protocol import GreetingFrame, LinkRequestName, RequestFrame, ResponseFrame
    from quaestor_actors.util.json_types import JsonObject

MAX_UNSENT_BYTES = 16_000_000
"""Above this, further requests to the host fail."""
MAX_GREETING_DELAY_S = 2.0
"""A stream's first message has the other host's clock. If it came later, that time would be too inexact."""
CLOSING_NUMBER = 0
"""The number of the response by which a host announces the end of a stream. No request has it."""
_CERTIFICATE_ERRORS = ("CERTIFICATE_VERIFY_FAILED", "CERTIFICATE_REQUIRED", "UNKNOWN_CA", "DECRYPT_ERROR")
"""The substrings by which gRPC's TLS errors show that a certificate comes from an unknown CA."""


class HostUnreachableError(Exception):
    """Another host does not answer a request, although it may have executed it."""


class NotConnectedError(HostUnreachableError):
    """The stream to another host has not opened, so the request was not sent."""


class ForeignCookieError(HostUnreachableError):
    """The other host has a different cookie, so the request was not sent."""


class FrameWriter:
    """Queues messages for a gRPC stream, which accepts only one write at a time."""

    def __init__(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        self.unsent_bytes = 0
        self._write = write
        self._unsent: asyncio.Queue[bytes] = asyncio.Queue()
        self.task = asyncio.create_task(self._run())

    def send(self, message: GreetingFrame | RequestFrame | ResponseFrame) -> None:
        data = json.dumps(message, separators=(",", ":")).encode()
        self.unsent_bytes += len(data)
        self._unsent.put_nowait(data)

    async def _run(self) -> None:
        # The reader of the stream notices its end, with the reason.
        with suppress(grpc.aio.AioRpcError, grpc.aio.BaseError, asyncio.InvalidStateError):
            while True:
                data = await self._unsent.get()
                await self._write(data)
                self.unsent_bytes -= len(data)


class HostStream:
    """The client side of the gRPC stream to another host. It cannot be reused after a failure."""

    def __init__(self, address: str, channel: grpc.aio.Channel, method: str) -> None:
        """Start connecting. The stream closes the channel at its end, and needs the address only for messages."""
        self.is_closed = False
        self.is_closing = False
        """Whether the stream only waits for its last responses, so that further requests need a new one."""
        self._address = address
        self._channel = channel
        self._clock_ahead_s = 0.0
        """The seconds by which the other host's clock is ahead of this one, or slightly less than that."""
        self._writer: asyncio.Future[FrameWriter] = asyncio.get_running_loop().create_future()
        self._pending: dict[int, asyncio.Future[JsonObject]] = {}
        self._unrepeatable: set[asyncio.Future[JsonObject]] = set()
        """The pending responses to requests without a key. Only they delay the end, as others are sent again."""
        self._last_number = 0
        self._task = asyncio.create_task(self._run(method))

    async def ask(self, name: LinkRequestName, message: Mapping[str, object], *, timeout_s: float) -> JsonObject:
        until = read_boot_clock() + timeout_s
        try:
            writer = await asyncio.shield(self._writer)
        except ForeignCookieError:
            raise
        except HostUnreachableError as error:
            raise NotConnectedError(str(error)) from error
        if self.is_closing or self.is_closed:
            raise NotConnectedError(f"{self._address} has ended")
        if writer.unsent_bytes > MAX_UNSENT_BYTES:
            raise HostUnreachableError(f"{self._address} does not read what it is sent")
        self._last_number += 1
        number, answer = self._last_number, asyncio.get_running_loop().create_future()
        self._pending[number] = answer
        if message.get("key") is None:
            self._unrepeatable.add(answer)
        writer.send({"number": number, "name": name, "message": message, "until": until + self._clock_ahead_s})
        try:
            found: JsonObject = await answer
            return found
        finally:
            del self._pending[number]
            self._unrepeatable.discard(answer)

    async def _run(self, method: str) -> None:
        closing_error: Exception = HostUnreachableError(f"{self._address} has ended")
        try:
            await self._read(self._channel.stream_stream(method)())
        except grpc.aio.AioRpcError as error:
            details = (error.details() or "").upper()
            if any(word in details for word in _CERTIFICATE_ERRORS):
                closing_error = ForeignCookieError(
                    f"{self._address} probably has another cookie: all hosts need the same cookie_file"
                )
            else:
                closing_error = HostUnreachableError(f"{self._address} does not answer: {error.code().name.lower()}")
        except HostUnreachableError as error:
            closing_error = error
        finally:
            self.is_closed = True
            awaited: list[asyncio.Future[Any]] = [self._writer, *self._pending.values()]
            for each in awaited:
                if not each.done():
                    each.set_exception(closing_error)
            if self._writer.exception() is None:
                self._writer.result().task.cancel()
            await self._channel.close()

    async def _read(self, stream: Any) -> None:
        begun_at = read_boot_clock()
        greeting = await stream.read()
        now = read_boot_clock()
        if now > begun_at + MAX_GREETING_DELAY_S:
            raise HostUnreachableError(f"{self._address} was too slow")
        if greeting is grpc.aio.EOF:
            return
        self._clock_ahead_s = json.loads(greeting)["clock"] - now
        self._writer.set_result(FrameWriter(stream.write))
        while (data := await stream.read()) is not grpc.aio.EOF:
            found: ResponseFrame = json.loads(data)
            answer = self._pending.get(found["number"])
            if answer is not None and not answer.done():
                answer.set_result(found["answer"])
            self.is_closing |= found["number"] == CLOSING_NUMBER
            if self.is_closing and all(each.done() for each in self._unrepeatable):
                return

    async def close(self, grace_s: float = 0.0) -> None:
        """Close the stream to the other host, after at most `grace_s` seconds for requests without a key."""
        self.is_closing = True
        if self._unrepeatable:
            await asyncio.wait(self._unrepeatable, timeout=grace_s)
        self._task.cancel()
        with suppress(asyncio.CancelledError):
            await self._task
