"""Lends the slots of a queue to code that calls the member itself, by any protocol.

A slot is held until it is given back, however long that takes: nothing here can end the call at its member.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import closing
from types import TracebackType
from typing import NamedTuple

import grpc

from quaestor_actors.client.choice import Member
from quaestor_actors.client.errors import BalancersUnavailableError, OverrunError, QueueError
from quaestor_actors.client.retries import REDISCOVERY_DELAY_S, CallTries
from quaestor_actors.client.routing import BaseRouter, Waits
from quaestor_actors.client.service_watch import Watches, WatchState
from quaestor_actors.client.ticket import Ticket
from quaestor_actors.client.waiting import Wait, Wake, block, wait_for_future, wait_on_loop
from quaestor_actors.core.balancing.call_result import ANSWERS, End
from quaestor_actors.rpc.service_discovery_pb2 import SlotRequest
from quaestor_actors.util.recent_durations import WINDOW_CALLS

PLACE_TIMEOUT_S = 0.25

_NO_QUEUE = "the service has none; check its name, and set `queue: true` for it in loadBalancerConfig.services"


class Loan(NamedTuple):
    ticket: Ticket
    member: Member


class Lender(BaseRouter):
    """Of one service. A call takes the path `begin`, `lend`, `take_back`, and repeats the last two for each try."""

    def __init__(self, service: str, watches: Watches) -> None:
        super().__init__(service, watches)
        self._durations = deque[float](maxlen=WINDOW_CALLS)

    def begin(
        self, wait_s: float | None, *, method: str = "", caller: str = "", request_id: str = "", size: int | None = None
    ) -> CallTries:
        return CallTries(
            self.budget,
            max_tries=1,
            timeout_s=wait_s,
            method=method,
            caller=caller,
            request_id=request_id,
            size=size,
            limits_work=False,
        )

    def lend(self, tries: CallTries, *, is_background: bool) -> Loan:
        """Wait for a slot, or raise a `ClientError`."""
        with closing(self._find_slot(tries, is_background=is_background)) as waits:
            try:
                while True:
                    block(next(waits))
            except StopIteration as stop:
                return Loan(*stop.value)

    async def lend_on_loop(self, tries: CallTries, *, is_background: bool) -> Loan:
        self._watches.loop = asyncio.get_running_loop()
        with closing(self._find_slot(tries, is_background=is_background)) as waits:
            try:
                while True:
                    await wait_on_loop(next(waits))
            except StopIteration as stop:
                return Loan(*stop.value)

    def take_back(self, loan: Loan, end: End, *, is_repeated: bool = False) -> None:
        """All calls avoid a member for a moment that was not reached."""
        if end is End.UNREACHED:
            self._preference.avoid(loan.member.location, time.monotonic())
        if end in ANSWERS and loan.ticket.used_at is not None:
            self._durations.append(time.monotonic() - loan.ticket.used_at)
        self.watch.end_call(loan.member, has_failed=None, lag=None, now=time.monotonic())
        self.watch.slots.leave(loan.ticket, end, is_repeated=is_repeated)

    def count(self, tries: CallTries, end: End, ended_at: float | None = None) -> None:
        """Have a call counted that has ended without a place in the queue, also if no other call follows."""
        with self.watch.lock:
            self.watch.slots.report(tries, end, ended_at)
            self.watch.slots.link.start()

    def line_up(self, tries: CallTries, wake: Wake, *, is_background: bool) -> None:
        """Let a stored call wait without a task, which would double its memory. After `wake`, call `lend_on_loop`."""
        self._watches.loop, slots = asyncio.get_running_loop(), self.watch.slots
        slots.call_when_answered(slots.enter(tries, avoided=(), is_background=is_background), wake)

    def withdraw(self, tries: CallTries) -> None:
        """End the wait of a stored call, if it still waits, without counting the call."""
        if (ticket := self.watch.slots.tickets.get(tries.ticket_number)) is not None and ticket.used_at is None:
            self.watch.slots.leave(ticket, End.WITHDRAWN, is_repeated=True)
        tries.is_uncounted = False

    async def find_places(self, calls: Sequence[CallTries]) -> list[int]:
        """Return 1 for the call that is next. If the balancer does not tell, only this lender's calls count.

        Ask only one such question at a time.
        """
        slots, numbers, told = self.watch.slots, [each.ticket_number for each in calls], Future[dict[int, int]]()
        with self.watch.lock:
            tickets = filter(None, map(slots.tickets.get, numbers))
            places = {each.number: slots.count_place(each) for each in tickets if each.is_waiting}
            if is_asked := places and slots.link.is_heard:
                slots.next_places = told
                slots.link.send(SlotRequest(place_of=list(places)))
        if is_asked:
            await wait_on_loop(wait_for_future(PLACE_TIMEOUT_S, told))
            places |= told.result() if told.done() else {}
        return [places.get(each, 1) for each in numbers]

    def count_slots(self) -> int:
        return sum(each.capacity for each in self.watch.picker.members)

    def estimate_wait_s(self) -> float:
        """Return how long a new call would wait, by this lender's calls. The oldest also shows those of others."""
        with self.watch.lock:
            waiting, oldest_s = self.watch.slots.measure_waiting(time.monotonic())
            slots = self.count_slots()
        # The median, so that one long call does not send all callers away for long.
        durations = sorted(self._durations) or [0.0]
        return max(oldest_s, waiting * durations[(len(durations) - 1) // 2] / max(1, slots))

    def _find_slot(self, tries: CallTries, *, is_background: bool) -> Waits[Loan]:
        try:
            yield from self._await_queue(tries)
            while True:
                avoided = self._preference.avoided(time.monotonic()) | tries.failed
                loan = Loan(*(yield from self._take_slot(tries, avoided, is_background=is_background)))
                if (location := loan.member.location) not in tries.failed:
                    self.watch.slots.confirm(loan.ticket)
                    return loan
                # Nothing better is known, but a successor may be in a moment.
                self.take_back(loan, End.WITHDRAWN, is_repeated=True)
                del tries.failed[location]
                yield Wait(tries.clamp(REDISCOVERY_DELAY_S, time.monotonic()))
        except BaseException:
            self._report_if_uncounted(tries)
            raise

    def _await_queue(self, tries: CallTries) -> Waits[None]:
        """Wait until a balancer has said that the service has one."""
        watch = self.watch
        while True:
            self._check_open()
            watch.keep_active(now := time.monotonic())
            with watch.lock:
                update, state, has_queue = watch.next_update, watch.state, watch.picker.has_queue
            if has_queue:
                return
            if state is WatchState.CURRENT:
                raise QueueError(grpc.StatusCode.FAILED_PRECONDITION, self.service, _NO_QUEUE)
            tries.wait_reason = BalancersUnavailableError(watch.failures)
            tries.check_deadline(now)
            yield wait_for_future(tries.clamp(REDISCOVERY_DELAY_S, now), update)
            tries.wait_reason = ""


class BaseSlot:
    """What `Slot` shares with its asyncio twin."""

    _tries: CallTries | None = None

    def __init__(self, lender: Lender, owner: object, *, timeout: float | None, background: bool) -> None:
        """The lender's connections close with its `owner`, so the slot keeps that."""
        self.failed: bool | None = None
        """Set it in the block to say whether the member has failed. With None, it has if an exception leaves."""
        self._lender, self._owner, self._timeout_s, self._is_background = lender, owner, timeout, background
        self._loan: Loan | None = None

    def __del__(self) -> None:
        # A signal's handler can raise just before the block has begun, or just after its end.
        if self._tries is not None:
            self._end(SystemExit())
            self._lender.watch.slots.abandon(self._tries)

    def _begin(self) -> CallTries:
        if self._tries is not None:
            raise RuntimeError("a slot serves one block; call `slot` again for the next")
        self._tries = self._lender.begin(self._timeout_s)
        return self._tries

    def _end(self, error: BaseException | None) -> None:
        loan, self._loan = self._loan, None
        if loan is None:
            return
        is_error = isinstance(error, Exception)
        if is_error and loan.ticket.overrun:
            self._lender.take_back(loan, End.EXPIRED_RUNNING)
            raise OverrunError(loan.ticket.overrun) from error
        if _is_timeout(error):
            self._lender.take_back(loan, End.EXPIRED_RUNNING)
        elif self.failed or (self.failed is None and is_error):
            self._lender.take_back(loan, End.FAILED)
        elif error is None or is_error:
            self._lender.take_back(loan, End.ANSWERED)
        else:
            self._lender.take_back(loan, End.CANCELLED)


def _is_timeout(error: BaseException | None) -> bool:
    """The member may still work then. Each library has a class of its own for that, but they name it alike."""
    while error is not None:
        is_expired = (
            isinstance(error, grpc.Call | grpc.aio.AioRpcError) and error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        )
        if is_expired or any("Timeout" in each.__name__ for each in type(error).__mro__):
            return True
        error = error.__context__
    return False


class Slot(BaseSlot):
    """What `Balancers.slot` returns. Its `with` block gets the member's address."""

    def __enter__(self) -> str:
        self._loan = self._lender.lend(self._begin(), is_background=self._is_background)
        return self._loan.member.location.address

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end(error)


class AsyncSlot(BaseSlot):
    """The same for `async with`."""

    async def __aenter__(self) -> str:
        self._loan = await self._lender.lend_on_loop(self._begin(), is_background=self._is_background)
        return self._loan.member.location.address

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end(error)
