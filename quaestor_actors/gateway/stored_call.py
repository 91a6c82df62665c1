"""Takes stored requests through the queue. Each waits there as a call, and opens its file only when it has a slot.

The disk must say that a request runs before a member gets it. A slot waits only briefly for that *start*. While starts
take longer, a few requests start ahead of their turn, and only these are in the queue.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, suppress
from functools import partial
from operator import attrgetter
from time import monotonic

import grpc

from quaestor_actors.adapters.connections.store_socket import Question, Reply, Verb
from quaestor_actors.adapters.records.stored_files import DamagedFileError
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
from quaestor_actors.gateway.exchange import Shared
from quaestor_actors.gateway.queued_call import Call, refuse_bad_input
from quaestor_actors.gateway.refusals import Refusal
from quaestor_actors.gateway.store import TICK_S, Store
from quaestor_actors.gateway.stored_exchange import StoredBody, StoredExchange

BATCH, BATCH_S = 20, 0.005
"""So many requests enter the queue in so long. The ends of running calls must not wait behind all of them."""
PAUSE_S = 5.0
"""After a request could not start, none tries for so long."""
PROMPT_S = 0.1
"""The longest that a slot waits for a start."""
LATE_FACTOR = 1.1
SLOW_S, SLOW_S_PER_REQUEST = 10.0, 0.003
"""For so long after a start has taken longer, requests start ahead. Each that leaves the queue must enter it again."""
AHEAD_PER_SLOT = 2
MAX_AGE_S = 2_000_000.0
"""The queue counts a call's age in milliseconds, with 32 bits."""
QUICK_PLACES_S = 0.01
"""If the balancer needs longer to tell places, it gets a rest after each question."""

log = logging.getLogger(__name__)


class StoredCalls:
    def __init__(self, shared: Shared, lender: Lender, store: Store) -> None:
        self._shared, self._lender, self._store = shared, lender, store
        self._calls: dict[str, CallTries] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}
        """Those of the calls that the queue has answered, or that start ahead."""
        self._call_soon = asyncio.get_running_loop().call_soon_threadsafe
        self.running: dict[str, StoredExchange | None] = {}
        """Those of the calls that a member has, or whose end is not stored yet."""
        self._ahead: set[str] = set()
        """The names of the calls that start ahead, and have had no slot."""
        self._upcoming: Iterator[str] | None = None
        """Those that follow them, as of this tick."""
        self._paused_until = self._slow_until = -math.inf
        self._is_caught_up = False
        """Whether the earlier requests are in the queue, so that a new one would not pass them."""
        self._asking, self._wanted = asyncio.Lock(), set[str]()
        self._next_places: asyncio.Task[dict[str, int]] | None = None
        self._places_rest_until = -math.inf
        store.on_change, store.find_places = self._follow, self._find_places

    @property
    def is_busy(self) -> bool:
        return bool(self._tasks)

    # Which requests are in the queue

    async def run(self) -> None:
        """Keep the waiting requests in the queue while they may start, and none otherwise."""
        try:
            while True:
                if self._store.disk.is_behind:
                    self._store.explain_delay()
                    self._slow_down()
                if (ledger := self._store.ledger) is None or not self._may_start:
                    self._put_off(kept=self.running)
                elif self._is_slow:
                    self._upcoming = None
                    self._start_ahead(ledger)
                else:
                    await self._enter_missing(ledger)
                await asyncio.sleep(TICK_S / 2)
        finally:
            self._put_off(kept=self.running)

    @property
    def _may_start(self) -> bool:
        """A drained host starts none, because it may be switched off at any time."""
        is_paused = self._shared.is_ending() or monotonic() < self._paused_until
        return self._store.has_room_for_answers and self._lender.watch.picker.has_queue and not is_paused

    @property
    def _is_slow(self) -> bool:
        return monotonic() < self._slow_until

    def _slow_down(self) -> None:
        waiting = 0 if (ledger := self._store.ledger) is None else len(ledger.names[State.WAITING])
        self._slow_until = monotonic() + SLOW_S + SLOW_S_PER_REQUEST * waiting
        self._put_off(kept=self._tasks)

    def _list_missing(self, ledger: Ledger) -> list[StoredRequest]:
        missing = (ledger.requests[each] for each in ledger.names[State.WAITING] - self._calls.keys())
        return sorted(filter(self._may_enter, missing), key=attrgetter("accepted_at"))

    def _may_enter(self, request: StoredRequest) -> bool:
        is_taken = request.name in self._calls or request.name in self._tasks or request.name in self._store.writing
        has_expired = request.has_expired(keep_s=self._shared.spec.keep_s, now=time.time())
        return request.state is State.WAITING and not is_taken and not has_expired

    async def _enter_missing(self, ledger: Ledger) -> None:
        if ahead := self._ahead & self._calls.keys():
            # A power cut would interrupt them. They come again before all later requests.
            self._put_off(kept=self._calls.keys() - ahead)
            await asyncio.wait([self._tasks[each] for each in ahead], timeout=TICK_S)
        for number, request in enumerate(self._list_missing(ledger), 1):
            self._enter(ledger.requests.get(request.name))
            if not number % BATCH:
                await asyncio.sleep(BATCH_S)
        self._is_caught_up = True

    def _enter(self, request: StoredRequest | None) -> None:
        if request is not None and self._may_enter(request) and self._may_start and not self._is_slow:
            tries = self._calls[request.name] = self._begin(request)
            wake = partial(self._call_soon, self._wake, request, tries)
            self._lender.line_up(tries, wake, is_background=request.is_background)

    def _start_ahead(self, ledger: Ledger) -> None:
        """Each call is new to the queue. That cannot see the backlog, and would let no younger call pass."""
        slots = max(1, self._lender.count_slots())
        while len(self._tasks) - len(self.running) < AHEAD_PER_SLOT * slots:
            self._upcoming = self._upcoming or self._take_turns(ledger)
            if (name := next(self._upcoming, None)) is None:
                return
            if (request := ledger.requests.get(name)) is not None and self._may_enter(request):
                tries = self._calls[name] = self._begin(request)
                tries.began_at = monotonic()
                self._ahead.add(name)
                self._wake(request, tries)

    def _take_turns(self, ledger: Ledger) -> Iterator[str]:
        """Return the names of the missing requests, in turns between their callers."""
        calls = Counter(each.caller for each in self._calls.values())

        def find_turn(request: StoredRequest) -> tuple[bool, int]:
            calls[request.caller] += 1
            return request.is_background, calls[request.caller]

        return (each.name for each in sorted(self._list_missing(ledger), key=find_turn))

    def _put_off(self, *, kept: Collection[str]) -> None:
        self._is_caught_up = False
        for name in [each for each in self._calls if each not in kept]:
            self._withdraw(name)

    def _withdraw(self, name: str) -> None:
        self._lender.withdraw(self._calls.pop(name))
        if name in self._tasks:
            self._tasks[name].cancel()

    def _wake(self, request: StoredRequest, tries: CallTries) -> None:
        if self._calls.get(request.name) is tries and request.name not in self._tasks:
            self._tasks[request.name] = task = asyncio.create_task(self._call(request, tries))
            task.add_done_callback(lambda _: self._forget(request.name))

    def _forget(self, name: str) -> None:
        del self._tasks[name]
        self._ahead.discard(name)
        self.running.pop(name, None)
        if name in self._calls:
            self._withdraw(name)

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
        if before is None or (after is not None and after.outcome is None):
            if self._is_caught_up:
                self._enter(after)
        elif before.name in self.running:
            if after is None and (exchange := self.running[before.name]) is not None:
                exchange.leave()
        elif before.state is State.WAITING:
            if before.name in self._calls:
                self._withdraw(before.name)
            has_expired = after is not None and after.outcome == EXPIRED
            self._lender.count(self._begin(before), End.EXPIRED_WAITING if has_expired else End.WITHDRAWN)

    async def _find_places(self, names: Collection[str]) -> dict[str, int]:
        """All who ask while the balancer answers share the next question."""
        self._wanted.update(names)
        self._next_places = self._next_places or asyncio.create_task(self._ask_for_places())
        places = await asyncio.shield(self._next_places)
        return {each: places[each] for each in names if each in places}

    async def _ask_for_places(self) -> dict[str, int]:
        async with self._asking:
            await asyncio.sleep(max(0.0, self._places_rest_until - monotonic()))
            names = [each for each in self._wanted if each in self._calls and each not in self.running]
            self._wanted, self._next_places, began = set(), None, monotonic()
            places = await self._lender.find_places([self._calls[each] for each in names])
            self._places_rest_until = 2 * monotonic() - began - QUICK_PLACES_S
            return dict(zip(names, places, strict=True))

    # One request

    async def _call(self, request: StoredRequest, tries: CallTries) -> None:
        name = request.name
        try:
            while await self._try(request, tries) and self._may_start:
                del self.running[name]
        except DamagedFileError as error:
            log.warning("%s is damaged", error)
            await self._advance(name, Step.END, DAMAGED)
        except (OSError, Refusal) as error:
            log.warning("cannot start a stored request: %s", error.text if isinstance(error, Refusal) else error)
            self._paused_until = monotonic() + PAUSE_S
        except ClientError as error:
            refusal, has_expired = refuse_bad_input(error), error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
            if refusal is not None or has_expired:
                # The queue has counted it.
                self.running[name] = None
                await self._advance(name, Step.END, EXPIRED if refusal is None else refusal.outcome)
            else:
                await asyncio.sleep(PAUSE_S)

    async def _try(self, request: StoredRequest, tries: CallTries) -> bool:
        """Return whether the request should go to another member."""
        name, lend = request.name, partial(self._lender.lend_on_loop, tries, is_background=request.is_background)
        loan = None if name in self._ahead else await lend()

        def give_back() -> None:
            nonlocal loan
            if loan is not None:
                self._lender.take_back(loan, End.WITHDRAWN, is_repeated=True)
            loan = None

        with closing(StoredBody(self._store, request)) as body:
            delay = asyncio.create_task(self._watch_start(give_back))
            try:
                ledger = await self._start(body)
                delay.cancel()
                if ledger is not None:
                    loan = loan or await lend()
                    if self._may_start and (sent := self._store.send(ledger, name)) is not None:
                        used, loan = loan, None
                        return await self._send(ledger, StoredExchange(self._shared, self._store, sent, body), used)
                return False
            finally:
                delay.cancel()
                give_back()
                if body.is_held and self._store.files.is_unsent(name):
                    # Otherwise the next owner does that, by the mark.
                    with suppress(Refusal):
                        await self._store.ask(Question(verb=Verb.ADVANCE, name=name, step=Step.RETURN))

    async def _watch_start(self, give_back: Callable[[], None]) -> None:
        """If even a timer is late, a burst of requests has kept the event loop busy, and the disk may be quick."""
        while True:
            began = monotonic()
            await asyncio.sleep(PROMPT_S)
            if monotonic() < began + LATE_FACTOR * PROMPT_S or self._store.disk.is_behind:
                break
        self._slow_down()
        give_back()

    async def _start(self, body: StoredBody) -> Ledger | None:
        """Return the owner's ledger, if the disk has it that this gateway sends the request."""
        ledger, question = self._store.ledger, Question(verb=Verb.ADVANCE, name=body.request.name, step=Step.START)
        if self._may_start and await body.hold() and (await self._store.ask(question)).is_taken:
            return ledger
        return None

    async def _send(self, ledger: Ledger, exchange: StoredExchange, loan: Loan) -> bool:
        name, tries = exchange.upload.request.name, loan.ticket.tries
        self.running[name], deadline = exchange, tries.deadline
        self._ahead.discard(name)
        if self._is_slow:
            self._start_ahead(ledger)
        try:
            await Call(exchange, self._lender, may_repeat=exchange.may_repeat).try_member(loan, tries)
        except Refusal as refusal:
            exchange.refuse(refusal)
        finally:
            outcome = await exchange.store_answer()
        tries.deadline, step = deadline, Step.END
        if not exchange.has_response and exchange.has_caller:
            step = Step.INTERRUPT if loan.ticket.is_cut else Step.RETURN
        for _ in range(exchange.times_sent - (step is not Step.RETURN)):
            await self._advance(name, Step.REPEAT, None)
        after = (await self._advance(name, step, outcome)).request
        if after is None or after.state is not State.DONE:
            await self._store.disk.accepted.run(self._store.files.erase, Erase(name, Part.ANSWER))
        return after is not None and after.state is State.WAITING

    async def _advance(self, name: str, step: Step, outcome: Outcome | None) -> Reply:
        """Wait out a full disk, and a time without an owner."""
        while True:
            with suppress(Refusal):
                return await self._store.ask(Question(verb=Verb.ADVANCE, name=name, step=step, outcome=outcome))
            await asyncio.sleep(TICK_S)
