"""The stored requests of one service on this host. `ask` reaches their *owner*, the one gateway that writes records.

Two gateways run while one replaces the other. The old one stays the owner until it ends and the new one asks for that.
It then finishes the requests that it has begun, and tells the new owner how they have ended.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import replace
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from time import monotonic

from quaestor_actors.adapters.connections.store_socket import (
    TIMEOUT_S,
    Question,
    Reply,
    StoreSocket,
    Verb,
    decode_reply,
    encode_reply,
)
from quaestor_actors.adapters.records.runtime_directory import read_system_record
from quaestor_actors.adapters.records.stored_files import DamagedFileError, StoredFiles
from quaestor_actors.core.gateway import Sign
from quaestor_actors.core.service_report import STORED_BYTES, StoredCounts
from quaestor_actors.core.stored_requests import (
    DAMAGED,
    Lack,
    Ledger,
    Outcome,
    Part,
    Save,
    State,
    Step,
    StoredRequest,
    Writes,
    advance,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway.disk import finish, on_disk
from quaestor_actors.gateway.exchange import Shared
from quaestor_actors.gateway.refusals import Refusal, refuse_without_store
from quaestor_actors.gateway.spool import LOG_INTERVAL_S, check_disk
from quaestor_actors.util import records
from quaestor_actors.util.bounded import read_with_timeout
from quaestor_actors.util.recently_used import RecentlyUsed

TICK_S = 0.5
RECHECK_S = 0.05
SUCCESSOR_S = 2.0
"""A gateway that has handed the store over takes it back only if it is free after so long."""
PIECE_BYTES = 1_000_000
MAX_CLAIMS = 20_000
EXPIRY_SHARE = 0.001
"""Of `keepSeconds`. So often, all records are searched for those that have expired."""
START_SPARE_SHARE = 0.5
"""Of the space that stays free on a disk. Requests start while so much is left, so that a full store can empty."""

KEY_IN_USE = Outcome(
    status=HTTPStatus.SERVICE_UNAVAILABLE, code="key_in_use", text="several hosts have got this Idempotency-Key at once"
)
_KEY_REUSED = Outcome(
    status=HTTPStatus.UNPROCESSABLE_ENTITY, code="key_reused", text="another request has this Idempotency-Key"
)

log = logging.getLogger(__name__)


def name_files(secret: str) -> str:
    """The name reveals no location."""
    return sha256(secret.encode(errors="replace")).hexdigest()[:32]


class Store:
    files: StoredFiles
    """It is there once `ask` has returned."""
    on_change: Callable[[StoredRequest | None, StoredRequest | None], None]
    """In the owner, it hears of each request before and after its change."""
    find_place: Callable[[str], Awaitable[int | None]]

    def __init__(self, shared: Shared, runtime_directory: Path, is_ending: Callable[[], bool]) -> None:
        self._shared, self._spec, self._runtime, self._is_ending = shared, shared.spec, runtime_directory, is_ending
        self._socket = StoreSocket(runtime_directory / "agents", self._spec.name)
        self.ledger: Ledger | None = None
        """None unless this gateway is the owner."""
        self.counts: StoredCounts = {}
        """As the balancer has them."""
        self._ownership = AsyncExitStack()
        self._server: asyncio.Server | None = None
        self._writing = asyncio.Lock()
        self._claims = RecentlyUsed[str, str](MAX_CLAIMS)
        self._changes: dict[str, set[asyncio.Event]] = {}
        self._is_open, self._has_disk_room = False, False
        self._failure = "" if self._spec.is_async else "the service lacks `async: true` on this host"
        self._handed_over_at = self._searched_at = self._logged_at = -math.inf

    # For any gateway

    async def ask(self, question: Question) -> Reply:
        """Raise a `Refusal`. If that is for lack of an owner, the question may have had its effect."""
        until = monotonic() + TIMEOUT_S
        while (reply := await self._ask_owner(question)) is None:
            if self._failure or monotonic() > until:
                raise refuse_without_store(self._failure or "their owner does not answer")
            await asyncio.sleep(RECHECK_S)
        if reply.refusal is not None:
            raise Refusal.of(reply.refusal)
        return reply

    async def wait_for_change(self, name: str, timeout_s: float) -> None:
        """Only the owner returns early."""
        self._changes.setdefault(name, set()).add(changed := asyncio.Event())
        try:
            with suppress(TimeoutError):
                await asyncio.wait_for(changed.wait(), timeout_s)
        finally:
            self._changes[name].remove(changed)
            if not self._changes[name]:
                del self._changes[name]

    def explain_lack(self, cause: OSError | str) -> Outcome:
        """Return the refusal for a lack of room, and have `doctor` know of it."""
        text = cause if isinstance(cause, str) else f"the gateway cannot write to its disk: {cause.strerror or cause}"
        self._shared.signs.record(Sign.STORE_FULL)
        if monotonic() >= self._logged_at + LOG_INTERVAL_S:
            self._logged_at = monotonic()
            log.warning("no room in %s: %s", self.files.directory, text)
        return Outcome(status=HTTPStatus.SERVICE_UNAVAILABLE, code="no_room", text=text)

    @property
    def has_room_for_answers(self) -> bool:
        return (
            self._has_disk_room and self.ledger is not None and self.ledger.answer_bytes < self._spec.max_stored_bytes
        )

    async def open(self) -> None:
        """Without `async`, return only when another gateway has accepted requests, which this one must finish."""
        # The launcher publishes it a moment after its start.
        while (record := read_system_record(self._runtime)) is None or record.log_directory is None:  # noqa: ASYNC110 - a file
            await asyncio.sleep(TICK_S)
        self.files, is_needed = StoredFiles(Path(record.log_directory), self._spec.name), self._spec.is_async
        with suppress(OSError):
            is_needed = is_needed or await on_disk(read_with_timeout, self.files.directory, self.files.directory.is_dir)
        # A successor may turn the key on, and be rolled back.
        while not is_needed and self._socket.read_counts() is None:  # noqa: ASYNC110 - a file
            await asyncio.sleep(SUCCESSOR_S)
        self._is_open, self._failure = True, ""

    async def run(self) -> None:
        """Become the owner when that is possible, and then do its chores. A cancellation gives the store up."""
        async with self._ownership:
            while True:
                try:
                    await (self._take_over() if self.ledger is None else self._tend(self.ledger))
                    self._failure = ""
                except (OSError, OperationError) as error:
                    if self._failure != str(error):
                        log.warning("cannot keep the stored requests of %s: %s", self._spec.name, error)
                    self._failure = str(error)
                    self._shared.signs.record(Sign.STORE_AWAY)
                await asyncio.sleep(RECHECK_S if self.ledger is None and not self._failure else TICK_S)

    async def _ask_owner(self, question: Question) -> Reply | None:
        if self.ledger is not None:
            return await self._answer(question)
        if self._is_open:
            with suppress(OSError):
                return decode_reply(await on_disk(self._socket.ask, question))
        return None

    async def _take_over(self) -> None:
        if not self._is_ending():
            await self._ask_owner(Question(verb=Verb.HAND_OVER))
        if monotonic() < self._handed_over_at + SUCCESSOR_S or (lock := await on_disk(self.files.lock)) is None:
            return
        async with AsyncExitStack() as stack:
            stack.enter_context(lock)
            stack.callback(self._give_up)
            ledger = await on_disk(self.files.load)
            await self._listen()
            self.ledger, self._searched_at = ledger, -math.inf
            self._ownership.push_async_exit(stack.pop_all())
        await self._tend(ledger)

    # For the owner

    async def _listen(self) -> None:
        if self._server is not None:
            self._server.close()
        self._server = await asyncio.start_unix_server(self._serve, sock=self._socket.listen(), cleanup_socket=False)

    def _give_up(self) -> None:
        if self._server is not None:
            self._server.close()
        self.ledger, self._server, self.counts = None, None, {}

    async def _tend(self, ledger: Ledger) -> None:
        if not await on_disk(self.files.is_there):
            log.warning("%s has been removed, with its stored requests", self.files.directory)
            async with self._writing:
                await self._ownership.aclose()
            return
        try:
            await self._interrupt_orphans(ledger)
        except OSError as error:
            # On a full disk, only an expiry may make room.
            self.explain_lack(error)
        # No request starts before this, so one that is sent again keeps its turn.
        self._has_disk_room = await self._check_room(ledger)
        if monotonic() >= self._searched_at + EXPIRY_SHARE * self._spec.keep_s:
            self._searched_at = monotonic()
            for name in ledger.list_expired(keep_s=self._spec.keep_s, now=time.time()):
                await self._answer(Question(verb=Verb.ADVANCE, name=name, step=Step.EXPIRE))
        # A logout may have removed the runtime directory, which the launcher then makes anew.
        if ledger is self.ledger and not self._socket.path.exists():
            self.counts = {}
            await self._listen()
        counts = {str(state): len(names) for state, names in ledger.names.items()} | {STORED_BYTES: ledger.bytes}
        if ledger is self.ledger and counts != self.counts:
            await on_disk(self._socket.write_counts, counts)
            self.counts = counts

    async def _interrupt_orphans(self, ledger: Ledger) -> None:
        """Find the running requests whose gateway has ended."""
        async with self._writing:
            for name in list(ledger.names[State.RUNNING]) if ledger is self.ledger else ():
                if not await on_disk(self.files.is_held, name):
                    await self._advance(ledger, name, Step.INTERRUPT)

    async def _check_room(self, ledger: Ledger) -> bool:
        is_wanted = bool(ledger.names[State.WAITING])
        if is_wanted and ledger.answer_bytes >= self._spec.max_stored_bytes:
            self.explain_lack("the stored responses have reached maxStoredMegabytes, so no request starts")
        try:
            await on_disk(check_disk, self.files.directory, 0, spare_share=START_SPARE_SHARE)
        except OSError as error:
            if is_wanted:
                self.explain_lack(error)
            return False
        return True

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(ConnectionError, asyncio.IncompleteReadError):
            if (reply := await self._answer(records.loads(Question, await reader.readuntil()))) is not None:
                writer.writelines([b"%d\n" % len(encoded := encode_reply(reply)), encoded])
                await writer.drain()

    async def _answer(self, question: Question) -> Reply | None:
        """Return None if this gateway is no longer the owner."""
        try:
            if question.verb not in {Verb.SHOW, Verb.READ, Verb.ADMIT}:
                return await finish(self._change(question))
            return None if self.ledger is None else await self._look(self.ledger, question)
        except OSError as error:
            return Reply(refusal=self.explain_lack(error))

    async def _look(self, ledger: Ledger, question: Question) -> Reply:
        if question.verb is Verb.ADMIT and (new := question.request) is not None:
            known, claim = ledger.by_key.get(new.key), self._claims.get(new.key, "")
            return Reply(request=known, claim=claim, lack=await self._find_lack(ledger, new, unwritten=new.file_bytes))
        name = name_files(question.secret)
        place = await self.find_place(name) if name in ledger.names[State.WAITING] else None
        reply = self._describe(request := ledger.requests.get(name))
        if question.verb is Verb.SHOW or request is None or request.outcome is None or request.outcome.code:
            return replace(reply, place=place if name in ledger.names[State.WAITING] else None)
        try:
            size, offset = request.outcome.file_bytes, question.offset
            data = await on_disk(self.files.read_answer, name, file_bytes=size, offset=offset, max_bytes=PIECE_BYTES)
        except DamagedFileError as error:
            if name not in ledger.requests:
                return Reply()
            log.warning("%s is damaged", error)
            return Reply(refusal=DAMAGED)
        return replace(reply, data=data)

    async def _change(self, question: Question) -> Reply | None:
        async with self._writing:
            if (ledger := self.ledger) is None:
                return None
            match question:
                case Question(verb=Verb.ACCEPT, request=StoredRequest() as request):
                    return await self._accept(ledger, request, question.claim)
                case Question(verb=Verb.ADVANCE, step=Step() as step):
                    is_taken = await self._advance(ledger, question.name, step, question.outcome)
                    return Reply(request=ledger.requests.get(question.name), is_taken=is_taken)
                case Question(verb=Verb.DELETE):
                    deleted = ledger.requests.get(name := name_files(question.secret))
                    await self._advance(ledger, name, Step.DELETE)
                    return Reply(request=deleted)
                case Question(verb=Verb.CLAIM):
                    if question.key not in ledger.by_key and question.claim:
                        self._claims.pop(question.key, None)
                        self._claims.use(question.key, lambda: question.claim)
                    return self._find_repeat(ledger, question.key, question.proof)
                case Question(verb=Verb.HAND_OVER) if self._is_ending():
                    self._handed_over_at = monotonic()
                    await self._ownership.aclose()
            return Reply()

    async def _accept(self, ledger: Ledger, request: StoredRequest, claim: str) -> Reply:
        """Of two hosts that get a key at once, each has claimed it at the other. So at most one finds no new claim."""
        if request.name in ledger.requests:
            return self._describe(ledger.requests[request.name])
        if request.key in ledger.by_key:
            return self._find_repeat(ledger, request.key, request.proof)
        if self._claims.get(request.key, claim) != claim:
            return Reply(refusal=KEY_IN_USE)
        if (lack := await self._find_lack(ledger, request, unwritten=0)) is not None:
            return Reply(refusal=lack)
        await on_disk(self.files.require, request.name, Part.REQUEST)
        await self._write(ledger, request.name, request, Writes(Save(request)))
        return self._describe(request)

    async def _find_lack(self, ledger: Ledger, request: StoredRequest, *, unwritten: int) -> Outcome | None:
        if (lack := ledger.find_lack(request, self._spec)) is Lack.LINE:
            return Outcome(status=HTTPStatus.SERVICE_UNAVAILABLE, code="queue_full", text=lack)
        try:
            await on_disk(check_disk, self.files.directory, unwritten)
        except OSError as error:
            return self.explain_lack(error)
        return None if lack is None else self.explain_lack(lack)

    def _find_repeat(self, ledger: Ledger, key: str, proof: str) -> Reply:
        known = ledger.by_key.get(key)
        return self._describe(known) if known is None or known.proof == proof else Reply(refusal=_KEY_REUSED)

    async def _advance(self, ledger: Ledger, name: str, step: Step, outcome: Outcome | None = None) -> bool:
        """Return whether the step has changed the request."""
        if (before := ledger.requests.get(name)) is None:
            return False
        after, writes = advance(before, step, outcome, keep_s=self._spec.keep_s, now=time.time())
        if writes is not None:
            await self._write(ledger, name, after, writes)
        if writes is not None and after is not None and (ended := after.outcome) is not None and ended.code:
            log.warning(
                "%d for the stored %s from %s (id %s): %s",
                ended.status,
                after.method,
                after.caller,
                after.id,
                ended.text,
            )
        return writes is not None

    async def _write(self, ledger: Ledger, name: str, after: StoredRequest | None, writes: Writes) -> None:
        await on_disk(self.files.perform, writes)
        before = ledger.requests.get(name)
        ledger.put(name, after)
        self.on_change(before, after)
        for each in self._changes.get(name, ()):
            each.set()

    def _describe(self, request: StoredRequest | None) -> Reply:
        return Reply(request=request, expires_at=None if request is None else request.find_expiry(self._spec.keep_s))
