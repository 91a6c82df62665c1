"""One try of a stored request. The store takes the place of its caller, and keeps no member waiting.

A body that is not large is in memory before the member gets it. An answer waits for the disk in memory, and then in a
spool.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from http import HTTPStatus
from typing import BinaryIO

from aiohttp import hdrs
from multidict import CIMultiDict

from quaestor_actors.adapters.records.stored_files import PIECE_BYTES, AnswerHead, NewFile, RequestHead, encode_head
from quaestor_actors.core.stored_requests import Outcome, Part, StoredRequest
from quaestor_actors.gateway import headers
from quaestor_actors.gateway.exchange import BaseExchange, Shared
from quaestor_actors.gateway.member_connection import MemberConnection
from quaestor_actors.gateway.refusals import Refusal
from quaestor_actors.gateway.spool import Spool, Waits
from quaestor_actors.gateway.store import TICK_S, Store

MAX_READ_BYTES = 8_000_000
"""A larger body is read while it is sent. The kernel usually still has it from its check."""
MAX_UNWRITTEN_BYTES = 50_000_000
"""So much of an answer waits in memory."""


class StoredBody:
    fault, can_repeat = None, True
    head: RequestHead

    def __init__(self, store: Store, request: StoredRequest) -> None:
        self._store, self.request, self._waits = store, request, Waits()
        self._offsets = range(request.file_bytes - request.size, request.file_bytes, PIECE_BYTES)
        self._file: BinaryIO | None = None
        self._whole = b""

    @property
    def is_held(self) -> bool:
        return self._file is not None

    @property
    def waited_s(self) -> float:
        return self._waits.measure_s()

    async def hold(self) -> bool:
        """Lock and check the request's file. Return False if a gateway has it, or raise a `DamagedFileError`."""
        await self._store.disk.reading.run(self._hold, size=self.request.size)
        return self.is_held

    def open(self, *, may_repeat: bool) -> bytes | AsyncIterator[bytes]:  # noqa: ARG002 - a file can always be read again
        return self._stream(self._file) if self._file and self.request.size > MAX_READ_BYTES else self._whole

    def close(self) -> None:
        if self._file is not None:
            self._file.close()

    def _hold(self) -> None:
        if (held := self._store.files.hold(self.request)) is not None:
            self._file, self.head = held
            if self.request.size <= MAX_READ_BYTES:
                self._whole = os.pread(self._file.fileno(), self.request.size, self._offsets.start)

    async def _stream(self, file: BinaryIO) -> AsyncIterator[bytes]:
        for offset in self._offsets:
            with self._waits:
                piece = await self._store.disk.reading.run(os.pread, file.fileno(), PIECE_BYTES, offset)
            yield piece


class StoredExchange(BaseExchange):
    """Its caller leaves when the store wants no answer. Call `store_answer` at the end."""

    upload: StoredBody

    def __init__(self, shared: Shared, store: Store, request: StoredRequest, body: StoredBody) -> None:
        fields = CIMultiDict(body.head.fields)
        if request.size:
            fields[hdrs.CONTENT_LENGTH] = str(request.size)
        # Any client may fetch the answer.
        fields[hdrs.ACCEPT_ENCODING] = "identity"
        super().__init__(shared, body.head.method, fields, body.head.target, request.id)
        self.caller, self.upload, self.may_repeat = request.caller, body, request.is_safe and request.attempts == 1
        self._store, self._file = store, NewFile(store.files, request.name, Part.ANSWER)
        self._outcome: Outcome | None = None
        self._taking: asyncio.Task[None] | None = None

    @property
    def has_response(self) -> bool:
        return self._outcome is not None

    @property
    def _is_wanted(self) -> bool:
        return self.has_caller and self._outcome is not None and not self._outcome.code

    async def relay(self, member: MemberConnection, on_piece: Callable[[], None] = lambda: None) -> None:
        fields = list_fields(headers.build_response_headers(member.headers))
        self._outcome = Outcome(status=member.status)
        self._file.append(encode_head(AnswerHead(reason=member.reason, fields=fields)))
        self._taking = asyncio.create_task(self._take(spool := self._open_spool()))
        await self._fill(spool, member, on_piece)
        self._outcome = replace(self._outcome, trailers=tuple(member.trailers))

    def refuse(self, refusal: Refusal) -> None:
        if refusal.status is HTTPStatus.REQUEST_TIMEOUT:
            # The slow caller is the disk.
            self._give_up(self._store.explain_delay().text)
            return
        if refusal.detail:
            self._log(str(refusal.status.value), refusal.detail)
        self._outcome = refusal.outcome

    def leave(self) -> None:
        if self._answer is not None:
            self._answer.clear()
        super().leave()

    async def store_answer(self) -> Outcome | None:
        """Return how the request has ended, when the disk has its answer. That may wait for room."""
        if self._taking is None or self._answer is None:
            return self._outcome
        self._answer.end()
        try:
            await self._taking
            await self._catch_up(max_unwritten=0)
            if self._is_wanted:
                await self._store.disk.accepted.run(self._file.sync, size=self._file.size)
        except OSError as error:
            self._give_up(self._store.explain_lack(error).text)
        finally:
            self._answer.clear()
            self._file.close()
        return self._file.complete(self._outcome) if self._outcome and self._is_wanted else self._outcome

    def find_promise(self) -> str | None:
        return self.upload.head.promised

    def build_fields(self) -> CIMultiDict[str]:
        return CIMultiDict(self.headers.items())

    async def _take(self, spool: Spool) -> None:
        file, writing = self._file, None
        try:
            while self._is_wanted and (piece := await spool.read()):
                file.append(piece)
                if file.size > self.shared.spec.max_stored_bytes:
                    self._give_up("the response is larger than maxStoredMegabytes")
                elif file.unwritten >= PIECE_BYTES and (writing is None or writing.done()):
                    writing = asyncio.create_task(self._write())
                await self._catch_up(max_unwritten=MAX_UNWRITTEN_BYTES)
        finally:
            if writing is not None:
                await writing

    async def _catch_up(self, *, max_unwritten: int) -> None:
        """No member waits for a full disk, because other calls may need its slot."""
        while self._is_wanted and self._file.unwritten > max_unwritten and (lack := await self._write()):
            if self.is_behind:
                self._give_up(lack)
            else:
                await asyncio.sleep(TICK_S)

    async def _write(self) -> str:
        """Return why the file still lacks a part, or ""."""
        try:
            await self._store.disk.accepted.run(self._file.write, self._file.size, size=self._file.unwritten)
        except OSError as error:
            return self._store.explain_lack(error).text
        return ""

    def _give_up(self, text: str) -> None:
        self._outcome = Outcome(status=HTTPStatus.INSUFFICIENT_STORAGE.value, code="response_not_stored", text=text)
        self.leave()


def list_fields(fields: CIMultiDict[str]) -> tuple[tuple[str, str], ...]:
    """A name may have a class of its own, which a record cannot hold."""
    return tuple((str(name), value) for name, value in fields.items())
