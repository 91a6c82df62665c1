"""The stream between the peers daemons of two hosts: many questions at once, and their answers in any order."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import grpc

from quaestor_actors.adapters.machine.boot_clock import read_boot_clock

if TYPE_CHECKING:
    from quaestor_actors.peers.link_protocol import AnswerFrame, GreetingFrame, QuestionFrame, QuestionName
    from quaestor_actors.util.json_types import JsonObject

MAX_UNSENT_BYTES = 16_000_000
"""The number of unsent bytes above which a host gets no further question."""
MAX_GREETING_DELAY_S = 2.0
"""The longest wait for the other host's first message, its clock time. A later one is too inexact."""
_CERTIFICATE_ERRORS = ("CERTIFICATE_VERIFY_FAILED", "CERTIFICATE_REQUIRED", "UNKNOWN_CA", "DECRYPT_ERROR")
"""The words in BoringSSL's errors about a certificate from another CA."""


class UnreachableError(Exception):
    """Another host does not answer; the text says why. It may have done what it was asked for."""


class ForeignCookieError(UnreachableError):
    """Another host has another cookie, so it was asked nothing."""


class StreamMessageWriter:
    """Queues messages for a gRPC stream, which accepts only one write at a time."""

    def __init__(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Take the write function of the stream, and start the writing task."""
        self.unsent_bytes = 0
        self._write = write
        self._unsent_messages: asyncio.Queue[bytes] = asyncio.Queue()
        self.task = asyncio.create_task(self._write_queued_messages())

    def send(self, message: GreetingFrame | QuestionFrame | AnswerFrame) -> None:
        """Send a message as soon as possible."""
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
    """The stream to another host. Once it has failed, it is of no more use."""

    def __init__(self, address: str, channel: grpc.aio.Channel, method: str) -> None:
        """Begin to connect.

        Args:
            address: the other host's address, for messages.
            channel: the channel to that host, which is closed at the end.
            method: the name of the stream.
        """
        self.is_closed = False
        self._address = address
        self._channel = channel
        self._clock_offset_s = 0.0
        """The seconds by which the other host's clock is ahead of this one, or slightly less than that."""
        self._writer: asyncio.Future[StreamMessageWriter] = asyncio.get_running_loop().create_future()
        self._pending_answers: dict[int, asyncio.Future[JsonObject]] = {}
        self._last_question_number = 0
        self._task = asyncio.create_task(self._run_stream(method))

    async def ask(self, name: QuestionName, message: Mapping[str, object], *, timeout_s: float) -> JsonObject:
        """Ask a question and return the answer. The other host gets the deadline, too.

        Raises:
            ForeignCookieError: the host has another cookie.
            UnreachableError: it does not answer.
        """
        until = read_boot_clock() + timeout_s
        writer = await asyncio.shield(self._writer)
        if writer.unsent_bytes > MAX_UNSENT_BYTES:
            raise UnreachableError(f"{self._address} does not read what it is sent")
        self._last_question_number += 1
        number, answer = self._last_question_number, asyncio.get_running_loop().create_future()
        self._pending_answers[number] = answer
        writer.send({"number": number, "name": name, "message": message, "until": until + self._clock_offset_s})
        try:
            found: JsonObject = await answer
            return found
        finally:
            del self._pending_answers[number]

    async def _run_stream(self, method: str) -> None:
        closing_error: Exception = UnreachableError(f"{self._address} has ended")
        try:
            await self._read_answers(self._channel.stream_stream(method)())
        except grpc.aio.AioRpcError as error:
            details = (error.details() or "").upper()
            if any(word in details for word in _CERTIFICATE_ERRORS):
                closing_error = ForeignCookieError(
                    f"{self._address} has another cookie: all hosts need the same cookie_file"
                )
            else:
                closing_error = UnreachableError(f"{self._address} does not answer: {error.code().name.lower()}")
        except UnreachableError as error:
            closing_error = error
        finally:
            self.is_closed = True
            awaited: list[asyncio.Future[Any]] = [self._writer, *self._pending_answers.values()]
            for each in awaited:
                if not each.done():
                    each.set_exception(closing_error)
            if self._writer.exception() is None:
                self._writer.result().task.cancel()
            await self._channel.close()

    async def _read_answers(self, stream: Any) -> None:
        """Read answers until the stream ends."""
        begun_at = read_boot_clock()
        greeting = await stream.read()
        now = read_boot_clock()
        if now > begun_at + MAX_GREETING_DELAY_S:
            raise UnreachableError(f"{self._address} was too slow")
        self._clock_offset_s = 0.0 if greeting is grpc.aio.EOF else json.loads(greeting)["clock"] - now
        self._writer.set_result(StreamMessageWriter(stream.write))
        while (data := await stream.read()) is not grpc.aio.EOF:
            found: AnswerFrame = json.loads(data)
            answer = self._pending_answers.get(found["number"])
            if answer is not None and not answer.done():
                answer.set_result(found["answer"])

    async def close(self) -> None:
        """End the stream."""
        self._task.cancel()
        with suppress(asyncio.CancelledError):
            await self._task
