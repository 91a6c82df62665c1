"""One try of a call at a member, and the moment at which its slot is free again.

Once the request is on its way, its slot is held whether or not the caller stays, and a stream is read to its end. The
pool has a member ended whose slot is held for `maxCallSeconds`. So a try that is no sign of a stuck member ends just
before that. Nothing shows that the member stops when the try breaks its connection. It is trusted to do so only with
`cancelOnDisconnect`, and for a *listener*: a GET that is answered with events. Otherwise the pool has a loose call.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import ExitStack
from http import HTTPStatus
from time import monotonic

from aiohttp import hdrs

from quaestor_actors.client.lending import Lender, Loan
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.pool_question import OVERRUN_FOUND_S
from quaestor_actors.gateway.exchange import BaseExchange
from quaestor_actors.gateway.member_connection import BrokenAnswerError, MemberConnection
from quaestor_actors.gateway.refusals import Refusal
from quaestor_actors.util.time_to_finish import ABANDONED_STREAM_S

CALLER_SHARE = 0.5
"""Of `maxCallSeconds`, for which a member may wait for its caller."""
SENDING_SHARE = 0.5
"""Of `maxCallSeconds`. A stream that has sent a piece within so long still sends."""
EARLY_S, EARLY_SHARE = 1.0, 0.2
"""By the lesser of these, a try ends before `maxCallSeconds` if its member is to live."""
PACE_S = 1.0
"""With `cancelOnDisconnect`, the longest that a stream without a caller is read, to learn how long its pauses are."""
QUIET_S = 10.0
"""A listener without a caller that has been silent for so long is told that it has none."""
MAX_WIND_DOWN_S = 10.0
"""The longest that a slot is held for a member to notice that its stream has no reader."""
CANCEL_S = 0.2
"""A member that hangs up in turn may need so long to stop its work."""
TIDYING_S = 0.1
"""A server may answer a call so long before it has room for the next. It then says 409 at once, as Cog does."""
AT_ONCE_S = 0.2
"""A member that has needed longer to turn a request away may have worked on it."""


class MemberTry:
    """Call `run`, and then `give_back` with what that has returned or raised. It may have done so itself."""

    def __init__(self, exchange: BaseExchange, loan: Loan, lender: Lender) -> None:
        self._exchange, self._spec, self._loan, self._lender = exchange, exchange.shared.spec, loan, lender
        self._has_slot = True
        self._member: MemberConnection | None = None
        self._began_at, self._limit_s = monotonic(), self._spec.max_call_s or math.inf
        self._early_s = min(EARLY_S, EARLY_SHARE * self._limit_s)
        # Until then, the pool finds the overrun, and the member's own host ends it.
        self._timeout = asyncio.timeout(self._spec.max_call_s and self._limit_s + OVERRUN_FOUND_S)
        self._timer: asyncio.TimerHandle | None = None
        self._quiet_timer: asyncio.TimerHandle | None = None
        self._is_running = self._is_spared = False
        self.is_turned_away = False
        """The member has answered with 503, and the request should wait for another slot."""
        self._is_served = False
        """Whether the caller has stayed until the stream said that it is done, or the member closed the connection."""
        self._piece_at, self._pause_s = math.inf, 0.0
        """When the last piece of the answer has come, and the longest time between two."""

    @property
    def has_answered(self) -> bool:
        """Whether more has come than a head, which many servers send before they work."""
        return self._piece_at < math.inf or self._is_listening or self._is_served

    async def run(self, *, may_repeat: bool) -> End:
        """Raise a `Refusal`, an `UnreachedError` or a `BrokenAnswerError`."""
        exchange = self._exchange
        try:
            return await self._run_in_time(may_repeat=may_repeat)
        except Refusal:
            self.give_back(End.REJECTED)
            raise
        except TimeoutError:
            return await self._end_early()
        except BrokenAnswerError:
            if exchange.upload.fault is not None:
                self.give_back(End.CANCELLED)
                raise exchange.upload.fault from None
            if self._loan.ticket.overrun:
                self.give_back(End.EXPIRED_RUNNING)
                raise self._refuse_overrun() from None
            if self._member is None or not self._member.has_hung_up:
                raise
            await self._wind_down(CANCEL_S)
            return End.UNREAD

    def lose_caller(self) -> None:
        if self._member is not None and self._is_running and not self._member.transport.is_closing():
            if self._spec.cancels_on_disconnect:
                self._member.hang_up()
            if self._member.status:
                self._abandon_stream(self._member)

    def give_back(self, end: End, *, is_repeated: bool = False) -> None:
        if not self._has_slot:
            return
        self._has_slot, lender, ended_at = False, self._lender, monotonic()
        if end is End.FAILED and self._member is not None and self._member.is_path_lost:
            end = End.LOST
        elif end is End.UNREAD and self._is_served:
            end = End.ANSWERED
        if is_undecided := end in {End.ANSWERED, End.REJECTED} and self._exchange.has_caller and self._exchange.lags:
            tries = self._loan.ticket.tries
            self._exchange.on_delivered = lambda is_whole: lender.count(
                tries, end if is_whole else End.UNREAD, ended_at
            )
        lender.take_back(self._loan, end, is_repeated=is_repeated or is_undecided)

    def measure_work_s(self, now: float) -> float:
        ticket = self._loan.ticket
        return ticket.measure_work_s(now) if self._has_slot else ticket.tries.worked_s

    async def _run_in_time(self, *, may_repeat: bool) -> End:
        exchange, location, ticket = self._exchange, self._loan.member.location, self._loan.ticket
        async with self._timeout:
            with ExitStack() as stack:
                self._is_running = True
                stack.callback(self._stop_watching)
                self._watch()
                member = await self._send(stack, may_repeat=may_repeat)
                if member.status == HTTPStatus.CONFLICT and self._is_not_ready(member):
                    member.close()
                    self._member = None
                    await asyncio.sleep(TIDYING_S)
                    ticket.tries.sent += 1
                    member = await self._send(stack, may_repeat=may_repeat)
                if member.status == HTTPStatus.SERVICE_UNAVAILABLE:
                    ticket.is_unavailable = True
                    is_loading = ticket.unproven_s < self._spec.loading_s and self._is_not_ready(member)
                    if is_loading or (may_repeat and self._can_repeat):
                        self.is_turned_away = True
                        return End.REFUSED if is_loading else End.FAILED
                if not exchange.has_caller:
                    self._abandon_stream(member)
                await exchange.relay(member, lambda: self._on_piece(member))
        if ticket.overrun and member.ends_with_connection:
            raise BrokenAnswerError("it has been ended")
        exchange.shared.signs.record_answer(exchange.method, exchange.target, location.address, member)
        return self._name_end(member)

    async def _send(self, stack: ExitStack, *, may_repeat: bool) -> MemberConnection:
        """Return when the head of the answer has come."""
        may_repeat = may_repeat or self._spec.loading_s > 0
        member = self._member = await self._exchange.send_to(self._loan.member.location, may_repeat=may_repeat)
        stack.callback(member.close)
        member.on_closed, self._is_served = self._on_closed, False
        await member.read_head()
        return member

    @property
    def _can_repeat(self) -> bool:
        return self._exchange.upload.can_repeat and self._exchange.has_caller

    def _is_not_ready(self, member: MemberConnection) -> bool:
        """Return whether `retryWhenNotReady` covers a head that has just come."""
        since = self._began_at if member.sent_at == math.inf else member.sent_at
        return self._spec.loading_s > 0 and self._can_repeat and monotonic() < since + AT_ONCE_S

    def _on_piece(self, member: MemberConnection) -> None:
        now, has_pace = monotonic(), self._piece_at < math.inf
        self._piece_at, self._pause_s = now, max(self._pause_s, now - self._piece_at)
        self._is_served |= member.says_done and self._exchange.has_caller
        if member.is_complete:
            # What is left depends on the caller alone.
            self._stop_watching()
            self.give_back(self._name_end(member))
        elif not self._exchange.has_caller:
            self._abandon_stream(member, has_pace=has_pace)

    def _on_closed(self) -> None:
        self._is_served |= self._is_running and self._exchange.has_caller and not self._exchange.lags

    def _name_end(self, member: MemberConnection) -> End:
        has_left = not (self._exchange.has_caller or self._is_served)
        if member.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            # It may only say that it was cancelled.
            return End.UNREAD if has_left and self._spec.cancels_on_disconnect else End.FAILED
        if has_left:
            return End.UNREAD
        return End.REJECTED if member.status >= HTTPStatus.BAD_REQUEST else End.ANSWERED

    # An end before the member is done

    def _abandon_stream(self, member: MemberConnection, *, has_pace: bool = False) -> None:
        """Limit a stream that has no caller. Call this again at each piece."""
        if self._spec.cancels_on_disconnect:
            self._spare_member(after_s=0.0 if has_pace else PACE_S)
            return
        self._spare_member(after_s=ABANDONED_STREAM_S)
        if self._quiet_timer is not None:
            self._quiet_timer.cancel()
        if self._is_listening and not member.has_hung_up:
            self._quiet_timer = asyncio.get_running_loop().call_later(QUIET_S, member.hang_up)

    def _watch(self) -> None:
        """End the try if its caller has kept the member waiting for too long, or if it still streams at its limit."""
        if self._limit_s == math.inf:
            return
        exchange, now = self._exchange, monotonic()
        left_s = self._began_at + self._limit_s - self._early_s - now
        if exchange.is_behind and exchange.waited_s >= min(CALLER_SHARE * self._limit_s, left_s + self._early_s):
            # The member can then finish its answer.
            exchange.refuse(_refuse_slow_caller())
        waited_s = exchange.waited_s if exchange.has_caller else 0.0
        if waited_s >= CALLER_SHARE * self._limit_s or (left_s <= 0 and self._still_sends(now)):
            self._spare_member()
        elif left_s > 0:
            delay_s = min(left_s / 2, CALLER_SHARE * self._limit_s - waited_s) + self._early_s / 100
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._watch)

    def _still_sends(self, now: float) -> bool:
        is_recent = 0 <= now - self._piece_at < SENDING_SHARE * self._limit_s
        return is_recent or self._exchange.is_behind or self._is_listening

    @property
    def _is_listening(self) -> bool:
        """A browser listens to events by GET, and these may be rare."""
        kind = "" if self._member is None else self._member.headers.get(hdrs.CONTENT_TYPE, "")
        return self._exchange.method == hdrs.METH_GET and kind.startswith("text/event-stream")

    def _spare_member(self, *, after_s: float = 0.0) -> None:
        if self._is_running and not self._timeout.expired():
            at = asyncio.get_running_loop().time() + after_s
            if at < (self._timeout.when() or math.inf):
                self._is_spared = True
                self._timeout.reschedule(at)

    def _stop_watching(self) -> None:
        if self._is_running and not self._timeout.expired():
            self._timeout.reschedule(None)
        self._is_running = False
        for timer in filter(None, (self._timer, self._quiet_timer)):
            timer.cancel()

    async def _end_early(self) -> End:
        """The connection to the member is closed by now. It notices that when it next reads or writes."""
        exchange, had_caller = self._exchange, self._exchange.has_caller
        if not self._is_spared:
            exchange.refuse(self._refuse_overrun())
            return End.EXPIRED_RUNNING
        is_slow = exchange.waited_s >= CALLER_SHARE * self._limit_s
        if had_caller and is_slow:
            exchange.refuse(_refuse_slow_caller())
        elif had_caller:
            exchange.refuse(self._refuse_overrun("its stream has reached maxCallSeconds"))
        silence_s = monotonic() - (self._piece_at if self._piece_at < math.inf else self._began_at)
        if had_caller and is_slow:
            return End.CANCELLED
        if is_trusted := self._spec.cancels_on_disconnect or self._is_listening:
            await self._wind_down(2 * max(self._pause_s, silence_s))
        if self._is_listening:
            return End.LATE if had_caller else End.UNREAD
        # If only heads come again and again, the pool finds that the member is stuck.
        if had_caller or not self.has_answered:
            return End.EXPIRED_RUNNING
        # A stream that has fallen silent may hang.
        return End.UNREAD if is_trusted and (silence_s < PACE_S or self._is_served) else End.CANCELLED

    async def _wind_down(self, seconds: float) -> None:
        left_s = self._began_at + self._limit_s - self._early_s / 2 - monotonic()
        await asyncio.sleep(min(seconds, MAX_WIND_DOWN_S, left_s))

    def _refuse_overrun(self, detail: str = "") -> Refusal:
        detail = detail or self._loan.ticket.overrun or f"{self._loan.member.location.address} has not answered in time"
        text = "the request has run for longer than maxCallSeconds"
        return Refusal(HTTPStatus.GATEWAY_TIMEOUT, "call_timeout", text, detail)


def _refuse_slow_caller() -> Refusal:
    text = "the member has waited for the caller for half of maxCallSeconds"
    return Refusal(HTTPStatus.REQUEST_TIMEOUT, "slow_caller", text)
