"""The stored requests of one service on this host. `ask` reaches their *owner*, the one gateway that writes records.

Two gateways run while one replaces the other. The old one stays the owner until it ends and the new one asks for that.
It then finishes the requests that it has begun, and tells the new owner how they have ended.
"""

from __future__ import annotations

import asyncio
import logging
import math
import secrets
import time
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import AsyncExitStack, closing, contextmanager, suppress
from functools import partial
from hashlib import sha256
from http import HTTPStatus
from itertools import batched
from pathlib import Path
from time import monotonic

from quaestor_actors.adapters.connections.store_socket import (
    MAX_QUESTION_BYTES,
    TIMEOUT_S,
    Question,
    Reply,
    StoreSocket,
    Verb,
    decode_reply,
    encode_reply,
)
from quaestor_actors.adapters.records.runtime_directory import read_system_record
from quaestor_actors.adapters.records.stored_files import DamagedFileError, StoredFiles, locate_store
from quaestor_actors.core.gateway import Sign
from quaestor_actors.core.service_report import STORED_BYTES, StoredCounts
from quaestor_actors.core.stored_requests import (
    DAMAGED,
    Lack,
    Ledger,
    Outcome,
    State,
    Step,
    StoredRequest,
    advance,
)
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway.disk import BEHIND_S, PATIENCE_S, Disk, Lane, finish
from quaestor_actors.gateway.exchange import Shared
from quaestor_actors.gateway.refusals import Refusal, refuse_without_store
from quaestor_actors.gateway.spool import LOG_INTERVAL_S, check_disk
from quaestor_actors.gateway.stored_keys import add_caller
from quaestor_actors.gateway.stored_waits import Changes
from quaestor_actors.util import records
from quaestor_actors.util.bounded import read_with_timeout
from quaestor_actors.util.recently_used import RecentlyUsed

TICK_S = 0.5
RECHECK_S = 0.05
SUCCESSOR_S = 2.0
"""A gateway that has handed the store over takes it back only if it is free after so long."""
MAX_CLAIMS = 20_000
EXPIRY_SHARE = 0.001
"""Of `keepSeconds`. So often, all records are searched for those that have expired."""
EXPIRIES_AT_ONCE = 8
LOAD_BYTES = 20_000_000
"""The reading of all records may take as long as that of such a file."""
START_SPARE_SHARE = 0.5
"""Of the space that stays free on a disk. Requests start while so much is left, so that a full store can empty."""

KEY_IN_USE = Outcome(
    status=HTTPStatus.SERVICE_UNAVAILABLE, code="key_in_use", text="several hosts have got this Idempotency-Key at once"
)
_KEY_REUSED = Outcome(
    status=HTTPStatus.UNPROCESSABLE_ENTITY, code="key_reused", text="another request has this Idempotency-Key"
)
_SLOW = Outcome(
    status=HTTPStatus.SERVICE_UNAVAILABLE, code="store_slow", text="the disk of the stored requests is behind"
)
_NOT_ASYNC = "the service lacks `async: true` on this host"

log = logging.getLogger(__name__)


def name_files(secret: str) -> str:
    """The name reveals no location."""
    return sha256(secret.encode(errors="replace")).hexdigest()[:32]


class Store:
    files: StoredFiles
    """It is there once `ask` has returned."""
    on_change: Callable[[StoredRequest | None, StoredRequest | None], None]
    """In the owner, it hears of each request before and after its change."""
    find_places: Callable[[Collection[str]], Awaitable[dict[str, int]]]

    def __init__(self, shared: Shared, runtime_directory: Path, is_ending: Callable[[], bool]) -> None:
        self._shared, self._spec, self._runtime, self._is_ending = shared, shared.spec, runtime_directory, is_ending
        self._socket, self._asking = StoreSocket(runtime_directory / "agents", self._spec.name), Lane(32)
        self.disk = Disk()
        self.ledger: Ledger | None = None
        """None unless this gateway is the owner."""
        self.counts: StoredCounts = {}
        """As the balancer has them."""
        self.writing: dict[str, asyncio.Event] = {}
        """The names of the requests whose records are being written, each with the end of that."""
        self._ownership = AsyncExitStack()
        self._server: asyncio.Server | None = None
        self._claims, self._changes = RecentlyUsed[str, str](MAX_CLAIMS), Changes()
        self.is_open = self._has_disk_room = self._is_leaving = False
        self.is_known = asyncio.Event()
        """Whether `open` has looked for stored requests."""
        self._failure = "" if self._spec.is_async else _NOT_ASYNC
        self._handed_over_at = self._searched_at = self._logged_at = -math.inf

    # For any gateway

    async def ask(self, question: Question) -> Reply:
        """Raise a `Refusal`. If that is for lack of an owner, the question may have had its effect."""
        until = monotonic() + TIMEOUT_S
        while (reply := await self._ask_owner(question)) is None:
            if self.disk.is_behind:
                raise Refusal.of(self.explain_delay())
            if self._failure or monotonic() > until:
                raise refuse_without_store(self._failure or "their owner does not answer")
            await asyncio.sleep(RECHECK_S)
        if reply.refusal is not None:
            raise Refusal.of(reply.refusal)
        return reply

    def find_hindrance(self) -> Outcome | None:
        """Return why this gateway takes no new request now, whatever the owner says."""
        if not self._spec.is_async:
            return refuse_without_store(_NOT_ASYNC).outcome
        return self.explain_delay() if self.disk.is_behind else None

    def explain_lack(self, cause: OSError | str) -> Outcome:
        """Return the refusal for a lack of room, or for a timeout."""
        if isinstance(cause, TimeoutError):
            return self.explain_delay()
        text = cause if isinstance(cause, str) else f"the gateway cannot write to its disk: {cause.strerror or cause}"
        return self._report(Sign.STORE_FULL, Outcome(status=HTTPStatus.SERVICE_UNAVAILABLE, code="no_room", text=text))

    def explain_delay(self) -> Outcome:
        """Return the refusal for a disk that is behind."""
        return self._report(Sign.STORE_SLOW, _SLOW)

    def _report(self, sign: Sign, lack: Outcome) -> Outcome:
        """Have `status`, `doctor` and the log know of a refusal."""
        self._shared.signs.record(sign, self.files.directory.parent)
        if monotonic() >= self._logged_at + LOG_INTERVAL_S:
            self._logged_at = monotonic()
            log.warning("%s: %s", self.files.directory, lack.text)
        return lack

    def record_failure(self, error: Exception) -> None:
        if self._failure != (text := str(error) or repr(error)):
            trace = None if isinstance(error, OSError | OperationError) else error
            log.warning("cannot keep the stored requests of %s: %s", self._spec.name, text, exc_info=trace)
        self._failure = text
        self._shared.signs.record(Sign.STORE_AWAY, self.files.directory.parent if self.is_open else None)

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
        directory, is_needed = locate_store(Path(record.log_directory), self._spec.name), self._spec.is_async
        self.files = StoredFiles(directory, self._socket.path.parent)
        with suppress(OSError):
            is_needed = is_needed or await self._asking.run(read_with_timeout, directory, directory.is_dir)
        self.is_known.set()
        # A successor may turn the key on, and be rolled back.
        while not is_needed and self._socket.read_counts() is None:  # noqa: ASYNC110 - a file
            await asyncio.sleep(SUCCESSOR_S)
        self.is_open, self._failure = True, ""

    async def run(self) -> None:
        """Become the owner when that is possible, and then do its chores. A cancellation gives the store up."""
        async with self._ownership:
            while True:
                try:
                    await (self._take_over() if self.ledger is None else self._tend(self.ledger))
                    self._failure = ""
                except (OSError, OperationError) as error:
                    self.record_failure(error)
                await asyncio.sleep(RECHECK_S if self.ledger is None and not self._failure else TICK_S)

    async def _ask_owner(self, question: Question) -> Reply | None:
        if self.ledger is not None:
            return await self._answer(question)
        if self.is_open:
            with suppress(OSError):
                return decode_reply(await self._asking.run(self._socket.ask, question))
        return None

    async def _take_over(self) -> None:
        reply = None if self._is_ending() else await self._ask_owner(Question(verb=Verb.HAND_OVER))
        if reply is not None and reply.lack is not None:
            # `status` shows only this gateway.
            self.explain_delay()
        if monotonic() < self._handed_over_at + SUCCESSOR_S:
            return
        if (lock := await self.disk.reading.run(self.files.lock, self._spec.keep_s)) is None:
            return
        async with AsyncExitStack() as stack:
            stack.enter_context(lock)
            stack.push_async_callback(self._give_up)
            ledger = await self.disk.reading.run(self.files.load, size=LOAD_BYTES)
            await self._listen()
            self.ledger, self._searched_at = ledger, -math.inf
            self._ownership.push_async_exit(stack.pop_all())
        await self._tend(ledger)

    # For the owner

    def send(self, ledger: Ledger, name: str) -> StoredRequest | None:
        """Take the step SEND, unless something has come between. `ledger` is the one that has had the step START."""
        if ledger is not self.ledger or name in self.writing or name not in ledger.names[State.WAITING]:
            return None
        after, _ = advance(ledger.requests[name], Step.SEND, keep_s=self._spec.keep_s, now=time.time())
        self.files.remove_mark(name)
        ledger.put(name, after)
        self._changes.add(name)
        return after

    async def _listen(self) -> None:
        if self._server is not None:
            self._server.close()
        self._server = await asyncio.start_unix_server(
            self._serve, sock=self._socket.listen(), limit=MAX_QUESTION_BYTES, cleanup_socket=False
        )

    async def _give_up(self) -> None:
        if self._server is not None:
            self._server.close()
        self.ledger, self._server, self.counts = None, None, {}
        self._changes.wake()
        self._claims, self._changes = RecentlyUsed(MAX_CLAIMS), Changes()
        await finish(self._await_writes())

    async def _tend(self, ledger: Ledger) -> None:
        if not await self.disk.reading.run(self.files.is_there):
            log.warning("%s has been removed, with its stored requests", self.files.directory)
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
            self._searched_at, expire = monotonic(), partial(Question, verb=Verb.ADVANCE, step=Step.EXPIRE)
            expired = ledger.list_expired(keep_s=self._spec.keep_s, now=time.time())
            for names in batched(expired, EXPIRIES_AT_ONCE, strict=False):
                await asyncio.gather(*(self._answer(expire(name=each)) for each in names))
        # A logout may have removed the runtime directory, which the launcher then makes anew.
        if ledger is self.ledger and not self._socket.path.exists():
            self.counts = {}
            await self._listen()
        counts = {str(state): len(names) for state, names in ledger.names.items()} | {STORED_BYTES: ledger.bytes}
        if ledger is self.ledger and counts != self.counts:
            await self._asking.run(self._socket.write_counts, counts)
            self.counts = counts

    async def _interrupt_orphans(self, ledger: Ledger) -> None:
        """Find the running requests whose gateway has ended."""
        for request in [ledger.requests[each] for each in ledger.names[State.RUNNING]]:
            is_held = await self.disk.reading.run(self.files.is_held, name := request.name)
            is_same = ledger is self.ledger and ledger.requests.get(name) is request and name not in self.writing
            if is_same and not is_held:
                step = Step.RETURN if self.files.is_unsent(name) else Step.INTERRUPT
                await self._advance(ledger, name, step)

    async def _check_room(self, ledger: Ledger) -> bool:
        is_wanted = bool(ledger.names[State.WAITING])
        if is_wanted and ledger.answer_bytes >= self._spec.max_stored_bytes:
            self.explain_lack("the stored responses have reached maxStoredMegabytes, so no request starts")
        try:
            await self.disk.reading.run(partial(check_disk, self.files.directory, 0, spare_share=START_SPARE_SHARE))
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
        match question:
            case Question(verb=Verb.ADMIT, request=StoredRequest() as new):
                return Reply(request=ledger.by_key.get(new.key), lack=await self._admit(ledger, new))
            case Question(since=int(since)):
                return await self._changes.wait(since)
            case Question(names=(_, *_)):
                return Reply(places=await self.find_places(question.names))
        request = ledger.requests.get(name := name_files(question.secret))
        if question.verb is Verb.SHOW or request is None or request.outcome is None or request.outcome.code:
            return self._describe(request)
        try:
            data = await self.disk.reading.run(self.files.read_answer, name, request.outcome, question.offset)
        except DamagedFileError as error:
            if name not in ledger.requests or name in self.writing:
                return Reply()
            log.warning("%s is damaged", error)
            return Reply(refusal=DAMAGED)
        return Reply(data=data)

    async def _admit(self, ledger: Ledger, request: StoredRequest) -> Outcome | None:
        if (lack := self.find_hindrance() or self._find_lack(ledger, request)) is None:
            try:
                await self.disk.reading.run_in_time(check_disk, self.files.directory, request.file_bytes)
            except OSError as error:
                return self.explain_lack(error)
        return lack

    async def _change(self, question: Question) -> Reply | None:
        """A request has one write at a time. Nothing is awaited between a decision and the beginning of its write."""
        while (ledger := self.ledger) is not None and (name := _find_subject(ledger, question)) in self.writing:
            await asyncio.wait_for(self.writing[name].wait(), PATIENCE_S)
        if ledger is None or self._is_leaving:
            return None
        match question:
            case Question(verb=Verb.ACCEPT, request=StoredRequest() as request):
                return await self._accept(ledger, request, question)
            case Question(verb=Verb.ADVANCE, step=Step() as step):
                is_taken = await self._advance(ledger, name, step, question.outcome)
                return Reply(request=ledger.requests.get(name), is_taken=is_taken)
            case Question(verb=Verb.DELETE):
                deleted = ledger.requests.get(name)
                await self._advance(ledger, name, Step.DELETE)
                return Reply(request=deleted)
            case Question(verb=Verb.CLAIM):
                return self._find_repeat(ledger, question) or self._claim(question.key, question.claim)
            case Question(verb=Verb.HAND_OVER):
                if self._is_ending() and not self.disk.is_behind:
                    await self._hand_over()
        return Reply(lack=_SLOW if self.disk.is_behind else None)

    async def _hand_over(self) -> None:
        """While a write hangs, this gateway stays the owner, so that callers get their states and a quick 503."""
        self._is_leaving = True
        with suppress(TimeoutError):
            await asyncio.wait_for(self._await_writes(), BEHIND_S)
            self._handed_over_at = monotonic()
            await self._ownership.aclose()
        self._is_leaving = False

    async def _await_writes(self) -> None:
        await asyncio.gather(*(each.wait() for each in self.writing.values()))

    def _claim(self, key: str, claim: str) -> Reply:
        if claim:
            self._claims.pop(key, None)
        return Reply(claim=self._claims.use(key, lambda: claim or secrets.token_hex(8)), is_async=self._spec.is_async)

    async def _accept(self, ledger: Ledger, request: StoredRequest, question: Question) -> Reply:
        """Of two hosts that get a key at once, each has claimed it at the other. So at most one finds no new claim."""
        if (name := request.name) in ledger.requests:
            return self._describe(ledger.requests[name])
        if (repeat := self._find_repeat(ledger, question)) is not None:
            return repeat
        if request.key and self._claims.get(request.key) != question.claim:
            return Reply(refusal=KEY_IN_USE)
        if (lack := self._find_lack(ledger, request)) is not None:
            return Reply(refusal=lack)
        # It has its key and its room from now on.
        ledger.put(name, request)
        with self._lock(name):
            try:
                await self.disk.new.run(self.files.accept, request)
            except OSError:
                if await self.disk.new.run(self.files.take_back, name):
                    ledger.put(name, None)
                raise
        self.on_change(None, request)
        return self._describe(request)

    def _find_lack(self, ledger: Ledger, request: StoredRequest) -> Outcome | None:
        if (lack := ledger.find_lack(request, self._spec)) is Lack.LINE:
            return Outcome(status=HTTPStatus.SERVICE_UNAVAILABLE, code="queue_full", text=lack)
        return None if lack is None else self.explain_lack(lack)

    def _find_repeat(self, ledger: Ledger, question: Question) -> Reply | None:
        if (known := ledger.by_key.get(question.key)) is None:
            return None
        is_same = known.proof and (
            known.proof == question.proof or add_caller(known.proof, known.caller) == question.first_proof
        )
        return self._describe(known) if is_same else Reply(refusal=_KEY_REUSED)

    async def _advance(self, ledger: Ledger, name: str, step: Step, outcome: Outcome | None = None) -> bool:
        """Return whether the step has fitted the request's state."""
        if (before := ledger.requests.get(name)) is None:
            return False
        after, writes = advance(before, step, outcome, keep_s=self._spec.keep_s, now=time.time())
        if writes is None:
            return False
        with self._lock(name):
            await self.disk.accepted.run(self.files.perform, writes)
            ledger.put(name, after)
        if after is not before:
            self.on_change(before, after)
            self._changes.add(name)
        if after is not None and (ended := after.outcome) is not None and ended.code:
            text = "%d for the stored %s from %s (id %s): %s"
            log.warning(text, ended.status, after.method, after.caller, after.id, ended.text)
        return True

    @contextmanager
    def _lock(self, name: str) -> Iterator[None]:
        self.writing[name] = asyncio.Event()
        try:
            yield
        finally:
            self.writing.pop(name).set()

    def _describe(self, request: StoredRequest | None) -> Reply:
        expires_at = None if request is None else request.find_expiry(self._spec.keep_s)
        return Reply(request=request, expires_at=expires_at, version=self._changes.version)


def _find_subject(ledger: Ledger, question: Question) -> str:
    """Return the name of the request that a question is about."""
    known = ledger.by_key.get(question.key)
    return known.name if known is not None else question.name or name_files(question.secret)
