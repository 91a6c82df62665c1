"""Takes a request through the queue: `run` waits for a slot, and repeats `try_member` until a member has answered."""

from __future__ import annotations

import asyncio
import math
from http import HTTPStatus
from time import monotonic

import grpc
from aiohttp import hdrs

from quaestor_actors.client.errors import ClientError, QueueError
from quaestor_actors.client.lending import Lender, Loan
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.service_watch import WatchState
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.gateway import headers
from quaestor_actors.gateway.exchange import BaseExchange, Exchange, UnreachedError
from quaestor_actors.gateway.member_connection import BrokenAnswerError
from quaestor_actors.gateway.member_try import MemberTry
from quaestor_actors.gateway.refusals import Refusal, refuse_at_stop, refuse_broken_answer, refuse_without_descriptor

LEAVING_S = 1.0
"""After the timeout that it has stated, a caller has so long to leave by itself. A proxy in front may hide that."""


def refuse_bad_input(error: ClientError) -> Refusal | None:
    """Return None if the queue has ended the wait for another reason."""
    if isinstance(error, QueueError) and error.code() is grpc.StatusCode.INVALID_ARGUMENT:
        return Refusal(HTTPStatus.UNPROCESSABLE_ENTITY, "bad_input", error.reason)
    return None


class Call[E: BaseExchange]:
    """The tries of a request, whether or not it is stored."""

    def __init__(self, exchange: E, lender: Lender, *, may_repeat: bool) -> None:
        self._exchange, self._spec, self._lender, self._may_repeat = exchange, exchange.shared.spec, lender, may_repeat
        self._tries: CallTries | None = None
        self._try: MemberTry | None = None
        exchange.on_trouble = self._on_trouble

    async def try_member(self, loan: Loan, tries: CallTries) -> None:
        """Return with an answer, or without one if the request should go to another member, or raise a `Refusal`."""
        exchange, end, is_repeated = self._exchange, End.CANCELLED, False
        self._tries = tries
        self._try = one = MemberTry(exchange, loan, self._lender)
        try:
            end = await one.run(may_repeat=self._may_repeat)
            if is_repeated := one.is_turned_away:
                tries.wait_reason = f"{loan.member.location.address} answers with 503"
        except UnreachedError as error:
            end, tries.wait_reason = End.UNREACHED if exchange.has_caller else End.WITHDRAWN, str(error)
            is_repeated = exchange.has_caller
        except BrokenAnswerError as error:
            end, tries.wait_reason = End.FAILED, f"{loan.member.location.address}: {error}"
            loan.ticket.is_cut = True
            is_unanswered = exchange.has_caller and not exchange.has_response
            is_repeated = is_unanswered and self._may_repeat and exchange.upload.can_repeat
            if not is_repeated:
                raise refuse_broken_answer(tries.wait_reason) from error
        finally:
            self._try = None
            one.give_back(end, is_repeated=is_repeated)
        if is_repeated and end is End.FAILED:
            # The request itself may be the cause, at each member that gets it.
            self._may_repeat, tries.deadline = False, monotonic() + self._spec.max_wait_s
        if is_repeated:
            tries.failed[loan.member.location] = None
            if exchange.upload.fault is not None:
                raise exchange.upload.fault

    def _on_trouble(self) -> None:
        exchange, tries = self._exchange, self._tries
        has_answer = exchange.has_response if self._try is None else self._try.has_answered
        if tries is not None and not exchange.has_caller and not has_answer:
            tries.left_s = monotonic() - tries.began_at
        if tries is not None and self._try is not None and not exchange.has_caller:
            self._lender.watch.slots.report_caller_left(tries)
            self._try.lose_caller()


class QueuedCall(Call[Exchange]):
    """A call whose caller waits for the answer."""

    def __init__(self, exchange: Exchange, lender: Lender) -> None:
        super().__init__(exchange, lender, may_repeat=exchange.is_safe_to_repeat)
        self._task, exchange.measure = asyncio.current_task(), self._measure_wait_and_work

    async def run(self, *, has_room: bool) -> None:
        exchange, request = self._exchange, self._exchange.request
        try:
            if not has_room:
                self._refuse(refuse_without_descriptor())
                return
            await exchange.receive()
            patience_s = headers.read_timeout_s(request)
            wait_s = min(self._spec.max_wait_s, patience_s + LEAVING_S)
            self._tries = tries = self._begin(wait_s)
            tries.patience_s, tries.input = patience_s if patience_s < math.inf else 0.0, exchange.upload.input
            while exchange.response is None and exchange.has_caller:
                loan = await self._lender.lend_on_loop(tries, is_background=exchange.is_background)
                await self.try_member(loan, tries)
        except ClientError as error:
            self._refuse(self._explain_wait(error))
        except Refusal as refusal:
            self._refuse(refusal)
        except asyncio.CancelledError:
            if not exchange.has_caller:
                raise
            self._refuse(exchange.upload.fault or refuse_at_stop())

    def stop_waiting(self) -> None:
        """End a call that is at no member, and has no answer."""
        if self._try is None and not self._exchange.has_response and self._task is not None:
            self._task.cancel()

    def _on_trouble(self) -> None:
        super()._on_trouble()
        self.stop_waiting()

    def _begin(self, wait_s: float | None) -> CallTries:
        exchange = self._exchange
        return self._lender.begin(
            wait_s, method=exchange.name, caller=exchange.caller, request_id=exchange.id, size=exchange.upload.size
        )

    def _explain_wait(self, error: ClientError) -> Refusal:
        if (refusal := refuse_bad_input(error)) is not None:
            return refusal
        obstacle = self._lender.watch.slots.link.obstacle
        if hdrs.ORIGIN in self._exchange.request.headers:
            # Any web page can read the answer, so it gets none of the member's output.
            obstacle = obstacle.partition(":")[0]
        cause = f": {obstacle}" if obstacle else ""
        if self._lender.watch.state is WatchState.FAILING:
            cause = ": no balancer answers"
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            stated_s, max_wait_s = headers.read_timeout_s(self._exchange.request), self._spec.max_wait_s
            is_own = stated_s + LEAVING_S < max_wait_s
            limit = f"its own timeout ({stated_s:g} s)" if is_own else f"maxWaitSeconds ({max_wait_s:g} s)"
            text = f"no member has taken the request within {limit}{cause}"
            return Refusal(HTTPStatus.GATEWAY_TIMEOUT, "wait_timeout", text, str(error))
        if error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED:
            return Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "queue_full", "too many requests wait already", str(error))
        return Refusal(
            HTTPStatus.SERVICE_UNAVAILABLE, "no_member", f"no member can take the request{cause}", str(error)
        )

    def _refuse(self, refusal: Refusal) -> None:
        if self._tries is None or not self._tries.ticket_number or self._tries.is_uncounted:
            end = End.INVALID if refusal.is_callers_fault else End.REFUSED
            self._lender.count(self._tries or self._begin(None), end)
        self._exchange.refuse(refusal, queue_s=min(self._lender.estimate_wait_s(), self._spec.max_wait_s))

    def _measure_wait_and_work(self) -> tuple[float, float]:
        if self._tries is None:
            return 0.0, 0.0
        now = monotonic()
        work_s = self._tries.worked_s if self._try is None else self._try.measure_work_s(now)
        return now - self._tries.began_at - work_s, work_s
