"""Takes stored requests through the queue. Each waits there as a call, and opens its file only when it has a slot."""

from __future__ import annotations

import asyncio
import logging
import math
import os
import time
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from operator import attrgetter
from time import monotonic
from typing import BinaryIO

import grpc
from aiohttp import hdrs
from multidict import CIMultiDict

from quaestor_actors.adapters.connections.store_socket import Question, Reply, Verb
from quaestor_actors.adapters.records import stored_files
from quaestor_actors.adapters.records.stored_files import AnswerHead, DamagedFileError, RequestHead, encode_head
from quaestor_actors.client.errors import ClientError
from quaestor_actors.client.lending import Lender, Loan
from quaestor_actors.client.retries import CallTries
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.stored_requests import (
    DAMAGED,
    EXPIRED,
    Erase,
    Ledger,
    Outcome,
    Part,
    State,
    Step,
    StoredRequest,
)
from quaestor_actors.gateway import headers
from quaestor_actors.gateway.disk import on_disk
from quaestor_actors.gateway.exchange import BaseExchange, Shared
from quaestor_actors.gateway.member_connection import MemberConnection
from quaestor_actors.gateway.queued_call import Call, refuse_bad_input
from quaestor_actors.gateway.refusals import Refusal
from quaestor_actors.gateway.spool import SMALL_BYTES
from quaestor_actors.gateway.store import TICK_S, Store

BATCH = 20
"""So many requests enter the queue in one turn of the event loop."""
PAUSE_S = 5.0
"""After a request could not start, none tries for so long."""
MAX_UNWRITTEN_BYTES = 50_000_000
"""So much of an answer waits in memory while the disk is full."""
MAX_AGE_S = 2_000_000.0
"""The queue counts a call's age in milliseconds, with 32 bits."""

log = logging.getLogger(__name__)


class StoredCalls:
    def __init__(self, shared: Shared, lender: Lender, store: Store) -> None:
        self._shared, self._lender, self._store = shared, lender, store
        self._calls: dict[str, CallTries] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        """Those of the calls that the queue has answered."""
        self._call_soon = asyncio.get_running_loop().call_soon_threadsafe
        self.running: dict[str, StoredExchange | None] = {}
        """Those of the calls that have a slot, or an answer that is not stored yet."""
        self._paused_until = -math.inf
        self._is_caught_up = False
        """Whether the earlier requests are in the queue, so that a new one would not pass them."""
        store.on_change, store.find_place = self._follow, self._find_place

    async def run(self) -> None:
        """Keep all waiting requests in the queue while they may start, and none otherwise."""
        try:
            while True:
                if (ledger := self._store.ledger) is not None and self._may_start:
                    await self._enter_missing(ledger)
                else:
                    self._put_off()
                await asyncio.sleep(TICK_S / 2)
        finally:
            self._put_off()

    async def _enter_missing(self, ledger: Ledger) -> None:
        missing = (ledger.requests[each] for each in ledger.names[State.WAITING] - self._calls.keys())
        for number, request in enumerate(sorted(missing, key=attrgetter("accepted_at")), 1):
            self._enter(ledger.requests.get(request.name))
            if not number % BATCH:
                await asyncio.sleep(0)
        self._is_caught_up = True

    def _put_off(self) -> None:
        self._is_caught_up = False
        for name in self._calls.keys() - self.running.keys():
            self._withdraw(name, End.WITHDRAWN, is_repeated=True)

    def _withdraw(self, name: str, end: End, *, is_repeated: bool = False) -> None:
        self._lender.withdraw(self._calls.pop(name), end, is_repeated=is_repeated)
        if (task := self._tasks.pop(name, None)) is not None:
            task.cancel()

    @property
    def _may_start(self) -> bool:
        """A drained host starts none, because it may be switched off at any time."""
        is_paused = self._shared.is_ending() or monotonic() < self._paused_until
        return self._store.has_room_for_answers and self._lender.watch.picker.has_queue and not is_paused

    def _enter(self, request: StoredRequest | None) -> None:
        if request is None or request.state is not State.WAITING or request.name in self._calls or not self._may_start:
            return
        tries = self._calls[request.name] = self._begin(request)
        wake = partial(self._call_soon, self._wake, request, tries)
        self._lender.line_up(tries, wake, is_background=request.is_background)

    def _wake(self, request: StoredRequest, tries: CallTries) -> None:
        if self._calls.get(request.name) is tries and request.name not in self._tasks:
            self._tasks[request.name] = asyncio.create_task(self._call(request, tries))

    def _begin(self, request: StoredRequest) -> CallTries:
        """The call is as old as its request, so it keeps its turn through restarts."""
        tries = self._lender.begin(
            None, method=request.method, caller=request.caller, request_id=request.id, size=request.size
        )
        age_s = max(0.0, time.time() - request.accepted_at)
        tries.deadline = tries.began_at - age_s + self._shared.spec.keep_s
        tries.began_at -= min(age_s, MAX_AGE_S)
        tries.input, tries.sent, tries.is_stored = bytes.fromhex(request.input), request.attempts, True
        return tries

    def _follow(self, before: StoredRequest | None, after: StoredRequest | None) -> None:
        end = End.WITHDRAWN if after is None else End.EXPIRED_WAITING
        if before is None or (after is not None and after.outcome is None):
            if self._is_caught_up:
                self._enter(after)
        elif before.name in self.running:
            if after is None and (exchange := self.running[before.name]) is not None:
                exchange.leave()
        elif before.name in self._calls:
            self._withdraw(before.name, end)
        elif before.state is State.WAITING:
            self._lender.count(self._begin(before), end)

    async def _find_place(self, name: str) -> int | None:
        return await self._lender.find_place(self._calls[name]) if name in self._calls else None

    async def _call(self, request: StoredRequest, tries: CallTries) -> None:
        name, goes_on = request.name, True
        try:
            while goes_on:
                loan = await self._lender.lend_on_loop(tries, is_background=request.is_background)
                self.running[name] = None
                goes_on = await self._use_slot(request, loan) and self._may_start
                del self.running[name]
        except ClientError as error:
            # A balancer of 0.5.0 refuses calls for other reasons, too. Those come again.
            if (refusal := refuse_bad_input(error)) is not None:
                await self._advance(name, Step.END, refusal.outcome)
            elif error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                await self._advance(name, Step.END, EXPIRED)
            else:
                await asyncio.sleep(PAUSE_S)
        finally:
            if self._calls.get(name) is tries:
                self._lender.withdraw(self._calls.pop(name), is_repeated=True)
                del self._tasks[name]
                self.running.pop(name, None)

    async def _use_slot(self, request: StoredRequest, loan: Loan) -> bool:
        """Return whether the request should go to another member."""
        name, tries, ledger = request.name, loan.ticket.tries, self._store.ledger
        if (exchange := await self._start(request)) is None:
            is_repeated = ledger is None or name in ledger.names[State.WAITING]
            self._lender.take_back(loan, End.WITHDRAWN, is_repeated=is_repeated)
            return False
        with closing(exchange):
            self.running[name], deadline = exchange, tries.deadline
            try:
                await Call(exchange, self._lender, may_repeat=exchange.may_repeat).try_member(loan, tries)
            except Refusal as refusal:
                exchange.refuse(refusal)
            tries.deadline = deadline
            if exchange.has_response or not exchange.has_caller:
                step, outcome = Step.END, await exchange.store_answer()
            else:
                step, outcome = Step.INTERRUPT if loan.ticket.is_cut else Step.RETURN, None
            for _ in range(exchange.times_sent - (step is not Step.RETURN)):
                await self._advance(name, Step.REPEAT, None)
            after = (await self._advance(name, step, outcome)).request
            if after is None or after.state is not State.DONE:
                await on_disk(self._store.files.erase, Erase(name, Part.ANSWER))
        return after is not None and after.state is State.WAITING

    async def _start(self, request: StoredRequest) -> StoredExchange | None:
        """Return None unless the disk has it that this gateway sends the request."""
        with ExitStack() as stack:
            try:
                if not self._may_start or (held := await on_disk(self._store.files.hold, request)) is None:
                    return None
                stack.enter_context(held[0])
                reply = await self._store.ask(Question(verb=Verb.ADVANCE, name=request.name, step=Step.START))
            except DamagedFileError:
                await self._advance(request.name, Step.END, DAMAGED)
                return None
            except (OSError, Refusal) as error:
                log.warning("cannot start a stored request: %s", error.text if isinstance(error, Refusal) else error)
                self._paused_until = monotonic() + PAUSE_S
                return None
            if not reply.is_taken or reply.request is None or reply.request.state is not State.RUNNING:
                return None
            stack.pop_all()
        return StoredExchange(self._shared, self._store, reply.request, *held)

    async def _advance(self, name: str, step: Step, outcome: Outcome | None) -> Reply:
        """Wait out a full disk, and a time without an owner."""
        while True:
            with suppress(Refusal):
                return await self._store.ask(Question(verb=Verb.ADVANCE, name=name, step=step, outcome=outcome))
            await asyncio.sleep(TICK_S)


class _StoredBody:
    fault, can_repeat = None, True

    def __init__(self, file: BinaryIO, request: StoredRequest) -> None:
        self._file, self._offsets = file, range(request.file_bytes - request.size, request.file_bytes, SMALL_BYTES)

    def open(self, *, may_repeat: bool) -> bytes | AsyncIterator[bytes]:  # noqa: ARG002 - a file can always be read again
        return self._stream() if self._offsets else b""

    async def _stream(self) -> AsyncIterator[bytes]:
        for offset in self._offsets:
            yield await on_disk(os.pread, self._file.fileno(), SMALL_BYTES, offset)


class StoredExchange(BaseExchange):
    """One try of a stored request. The store takes the place of its caller, which leaves when it wants no answer."""

    def __init__(self, shared: Shared, store: Store, request: StoredRequest, file: BinaryIO, head: RequestHead) -> None:
        fields = CIMultiDict(head.fields)
        if request.size:
            fields[hdrs.CONTENT_LENGTH] = str(request.size)
        super().__init__(shared, head.method, fields, head.target, request.id)
        self.caller, self.upload = request.caller, _StoredBody(file, request)
        self.may_repeat = request.is_safe and request.attempts == 1
        self._store, self._name, self._request_file, self._promised = store, request.name, file, head.promised
        self._outcome: Outcome | None = None
        self._file: BinaryIO | None = None
        self._unwritten, self._size, self._written = deque[bytes](), 0, 0

    @property
    def has_response(self) -> bool:
        return self._outcome is not None

    async def relay(self, member: MemberConnection, on_piece: Callable[[], None] = lambda: None) -> None:
        """No member waits for a full disk, because other calls may need its slot."""
        fields = list_fields(headers.build_response_headers(member.headers))
        self._outcome = Outcome(status=member.status)
        self._append(encode_head(AnswerHead(reason=member.reason, fields=fields)))
        while piece := await member.read():
            on_piece()
            if self.has_caller and (lack := await self._take(piece)):
                self.refuse(_refuse_answer(lack))
                self.leave()
        self._outcome = replace(self._outcome, trailers=tuple(member.trailers))

    async def _take(self, piece: bytes) -> str:
        """Return why the answer cannot be stored, or ""."""
        self._append(piece)
        if self._size > self.shared.spec.max_stored_bytes:
            return "the response is larger than maxStoredMegabytes"
        error = await on_disk(self._write) if self._size - self._written > SMALL_BYTES else None
        if error is not None and self._size - self._written > MAX_UNWRITTEN_BYTES:
            return self._store.explain_lack(error).text
        return ""

    def refuse(self, refusal: Refusal) -> None:
        if refusal.detail:
            self._log(str(refusal.status.value), refusal.detail)
        self._outcome = refusal.outcome

    async def store_answer(self) -> Outcome | None:
        """Return how the request has ended, when the disk has its answer."""
        if self._outcome is None or self._outcome.code:
            return self._outcome
        while self.has_caller and (lack := await on_disk(self._write)):
            self._store.explain_lack(lack)
            await asyncio.sleep(TICK_S)
        try:
            if self._file is not None:
                await on_disk(self._store.files.sync, self._file)
        except OSError as error:
            # The kernel has dropped what it could not write.
            return _refuse_answer(self._store.explain_lack(error).text).outcome
        return replace(self._outcome, file_bytes=self._written)

    def close(self) -> None:
        for each in filter(None, (self._file, self._request_file)):
            each.close()

    def find_promise(self) -> str | None:
        return self._promised

    def build_fields(self) -> CIMultiDict[str]:
        return CIMultiDict(self.headers.items())

    def _append(self, piece: bytes) -> None:
        self._unwritten.append(piece)
        self._size += len(piece)

    def _write(self) -> OSError | None:
        try:
            self._file = self._file or self._store.files.create(self._name, Part.ANSWER)
            while self._unwritten:
                stored_files.write(self._file, self._unwritten[0], self._written)
                self._written += len(self._unwritten.popleft())
        except OSError as error:
            return error
        return None


def list_fields(fields: CIMultiDict[str]) -> tuple[tuple[str, str], ...]:
    """A name may have a class of its own, which a record cannot hold."""
    return tuple((str(name), value) for name, value in fields.items())


def _refuse_answer(text: str) -> Refusal:
    return Refusal(HTTPStatus.INSUFFICIENT_STORAGE, "response_not_stored", text)
