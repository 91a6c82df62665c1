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
"""The number of unsent bytes on a stream above which further requests to that host fail."""
MAX_GREETING_DELAY_S = 2.0
"""The seconds to wait for a stream's first message, which has the other host's clock time.

A later message would give too inexact a time.
"""
CLOSING_NUMBER = 0
"""The number of the response by which a host announces the end of a stream. No request has it."""
_CERTIFICATE_ERRORS = ("CERTIFICATE_VERIFY_FAILED", "CERTIFICATE_REQUIRED", "UNKNOWN_CA", "DECRYPT_ERROR")
"""The substrings by which gRPC's TLS errors show that a certificate comes from an unknown CA."""


class HostUnreachableError(Exception):
    """Another host does not answer a request, although it may have executed it.

    The message says why.
    """


class NotConnectedError(HostUnreachableError):
    """The stream to another host has not opened, so the request was not sent."""


class ForeignCookieError(HostUnreachableError):
    """The other host has a different cookie, so the request was not sent."""


class StreamMessageWriter:
    """Queues messages for a gRPC stream, which accepts only one write at a time."""

    def __init__(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Store the write function of the stream, and start the task that writes."""
        self.unsent_bytes = 0
        self._write = write
        self._unsent_messages: asyncio.Queue[bytes] = asyncio.Queue()
        self.task = asyncio.create_task(self._write_queued_messages())

    def send(self, message: GreetingFrame | RequestFrame | ResponseFrame) -> None:
        """Queue a message to be written to the stream."""
        data = json.dumps(message, separators=(",", ":")).encode()
        self.unsent_bytes += len(data)
        self._unsent_messages.put_nowait(data)

    async def _write_queued_messages(self) -> None:
        # The reader of the stream notices its end, with the reason.
        with suppress(grpc.aio.AioRpcError, grpc.aio.BaseError, asyncio.InvalidStateError):
            while True:
                data = await self._unsent_messages.get()
                await self._write(data)
                self.unsent_bytes -= len(data)


class HostStream:
    """The client side of the gRPC stream to another host. It cannot be reused after a failure."""

    def __init__(self, address: str, channel: grpc.aio.Channel, method: str) -> None:
        """Start connecting to the other host.

        Args:
            address: the other host's address, for messages.
            channel: the channel to that host, which is closed at the end.
            method: the name of the stream.
        """
        self.is_closed = False
        self.is_closing = False
        """Whether the stream only waits for its last responses, so that further requests need a new one."""
        self._address = address
        self._channel = channel
        self._remote_clock_ahead_s = 0.0
        """The seconds by which the other host's clock is ahead of this one, or slightly less than that."""
        self._writer: asyncio.Future[StreamMessageWriter] = asyncio.get_running_loop().create_future()
        self._pending_responses: dict[int, asyncio.Future[JsonObject]] = {}
        self._unrepeatable: set[asyncio.Future[JsonObject]] = set()
        """The pending responses to requests without a key. Only they delay the end, as others are sent again."""
        self._last_request_number = 0
        self._task = asyncio.create_task(self._run_stream(method))

    async def ask(self, name: LinkRequestName, message: Mapping[str, object], *, timeout_s: float) -> JsonObject:
        """Send a request with its deadline to the other host, and return the response.

        Raises:
            ForeignCookieError: the host has another cookie.
            HostUnreachableError: it does not answer.
        """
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
        self._last_request_number += 1
        number, answer = self._last_request_number, asyncio.get_running_loop().create_future()
        self._pending_responses[number] = answer
        if message.get("key") is None:
            self._unrepeatable.add(answer)
        writer.send({"number": number, "name": name, "message": message, "until": until + self._remote_clock_ahead_s})
        try:
            found: JsonObject = await answer
            return found
        finally:
            del self._pending_responses[number]
            self._unrepeatable.discard(answer)

    async def _run_stream(self, method: str) -> None:
        closing_error: Exception = HostUnreachableError(f"{self._address} has ended")
        try:
            await self._read_responses(self._channel.stream_stream(method)())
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
            awaited: list[asyncio.Future[Any]] = [self._writer, *self._pending_responses.values()]
            for each in awaited:
                if not each.done():
                    each.set_exception(closing_error)
            if self._writer.exception() is None:
                self._writer.result().task.cancel()
            await self._channel.close()

    async def _read_responses(self, stream: Any) -> None:
        """Read the greeting, and then pass each response to its waiting request until the stream ends."""
        begun_at = read_boot_clock()
        greeting = await stream.read()
        now = read_boot_clock()
        if now > begun_at + MAX_GREETING_DELAY_S:
            raise HostUnreachableError(f"{self._address} was too slow")
        if greeting is grpc.aio.EOF:
            return
        self._remote_clock_ahead_s = json.loads(greeting)["clock"] - now
        self._writer.set_result(StreamMessageWriter(stream.write))
        while (data := await stream.read()) is not grpc.aio.EOF:
            found: ResponseFrame = json.loads(data)
            answer = self._pending_responses.get(found["number"])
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
