"""Takes one request from its caller to a free member, and the answer back.

`run` reads a small body, and then repeats `_try_member` until one has answered: it waits for a slot, sends, and relays.
Once the request is on its way, its slot is held until the member is done, whether or not the caller stays.
"""

from __future__ import annotations

import asyncio
import logging
import math
import select
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from dataclasses import asdict
from http import HTTPStatus
from time import monotonic

import grpc
from aiohttp import hdrs, web

from quaestor_actors.adapters.connections.tls import load_client_context
from quaestor_actors.client.errors import ClientError
from quaestor_actors.client.lending import Lender, Loan
from quaestor_actors.client.retries import CallTries
from quaestor_actors.client.routing import BACKGROUND
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.gateway import GatewaySpec
from quaestor_actors.core.spec import BYTES_PER_MEGABYTE
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway import headers
from quaestor_actors.gateway.member_connection import BrokenAnswerError, MemberConnection, reset
from quaestor_actors.util.printable import make_printable

SMALL_BODY_BYTES = 256_000
"""Such a body is read before the request takes a slot, and can be sent twice."""
CALLER_PATIENCE_S = 30.0
"""The longest pause of a caller, while it sends a body or reads an answer."""
MIN_UPLOAD_BYTES_PER_S = 1_000
"""Slower uploads use up that patience."""
CALLER_SHARE = 0.5
"""Of `maxCallSeconds`, for which a member may wait for its caller. At the whole, the member would be ended."""
MAX_WIND_DOWN_S = 10.0
"""The longest that a slot is held for a member to notice that its stream has no reader."""

_IDEMPOTENT_METHODS = frozenset({"GET", "HEAD", "PUT", "DELETE", "OPTIONS", "TRACE"})

log = logging.getLogger(__name__)


class _Refusal(ConnectionError):  # noqa: N818 - it is an answer
    """The gateway answers by itself. `detail` is only for its log, because callers may be strangers."""

    def __init__(self, status: HTTPStatus, text: str, detail: str = "") -> None:
        self.status, self.text, self.detail = status, text, detail


class Exchange:
    def __init__(
        self, request: web.BaseRequest, spec: GatewaySpec, lender: Lender, caller: str, is_last: Callable[[], bool]
    ) -> None:
        """`is_last` tells whether the connection should end with this answer."""
        self._request, self._spec, self._lender, self._is_last = request, spec, lender, is_last
        self.has_caller = True
        self._tries: CallTries | None = None
        self._loan: Loan | None = None
        self._share_s = math.inf
        """What is left of `CALLER_SHARE`."""
        self._upload_fault: _Refusal | None = None
        self._may_repeat = request.method in _IDEMPOTENT_METHODS
        # A target in absolute form names a host, which must not count.
        self._target = request.raw_path if request.raw_path[:1] in "/*" else request.rel_url.raw_path_qs or "/"
        path = self._target.partition("?")[0].partition("#")[0]
        self._name, self._caller = make_printable(f"{request.method} {path}"), make_printable(caller)
        self._id = make_printable(headers.name_request(request))

    @property
    def is_at_member(self) -> bool:
        return self._loan is not None

    async def run(self) -> web.StreamResponse:
        """Cancel this only while the request is at no member."""
        request = self._request
        try:
            self._check_head()
            body = await self._read_small_body()
            is_background = request.headers.get(BACKGROUND[0], "0") != "0"
            size = request.content_length if request.body_exists else 0
            self._tries = tries = self._lender.begin(
                self._spec.max_wait_s, method=self._name, caller=self._caller, request_id=self._id, size=size
            )
            while True:
                self._loan = await self._lender.lend_on_loop(tries, is_background=is_background)
                self._share_s = CALLER_SHARE * (self._spec.max_call_s or math.inf)
                if (response := await self._try_member(self._loan, tries, body)) is not None:
                    return response
        except ClientError as error:
            return self._refuse(self._explain_wait(error))
        except _Refusal as refusal:
            return self._refuse(refusal)
        except asyncio.CancelledError:
            if not self.has_caller:
                raise
            return self._refuse(_Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "the gateway stops"))
        finally:
            self._give_back(End.CANCELLED)

    # The request

    def _check_head(self) -> None:
        request = self._request
        if request.method == hdrs.METH_CONNECT or "websocket" in request.headers.get(hdrs.UPGRADE, "").lower():
            raise _Refusal(HTTPStatus.NOT_IMPLEMENTED, "this gateway forwards no WebSockets and no tunnels")
        if request.headers.get(hdrs.TRANSFER_ENCODING, "chunked").lower() != "chunked":
            raise _Refusal(HTTPStatus.NOT_IMPLEMENTED, "this gateway knows no transfer coding but chunked")
        if headers.count_forwards_left(request) == 0:
            raise _Refusal(HTTPStatus.NOT_IMPLEMENTED, "Max-Forwards ends the request at this gateway")
        self._check_size(request.content_length or 0)

    def _check_size(self, size: int) -> None:
        if (limit := self._spec.max_body_bytes) is not None and size > limit:
            text = f"the body is larger than maxBodyMegabytes ({limit // BYTES_PER_MEGABYTE})"
            raise _Refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, text)

    async def _read_small_body(self) -> bytes | None:
        """Return None for one that must be streamed."""
        size = self._request.content_length
        if self._request.body_exists and (size is None or size > SMALL_BODY_BYTES):
            return None
        if self._request.content.is_eof():
            return self._request.content.read_nowait()
        return b"".join([piece async for piece in self._read_body()])

    async def _read_body(self) -> AsyncIterator[bytes]:
        request, size, patience_s = self._request, 0, CALLER_PATIENCE_S
        try:
            if request.headers.get(hdrs.EXPECT, "").lower() == "100-continue" and request.version.minor:
                await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            while not request.content.at_eof():
                began = monotonic()
                async with self._wait_for_caller(patience_s):
                    piece = await request.content.readany()
                earned_s = len(piece) / MIN_UPLOAD_BYTES_PER_S - (monotonic() - began)
                patience_s = min(patience_s + earned_s, CALLER_PATIENCE_S)
                self._check_size(size := size + len(piece))
                if self.is_at_member and request.content.at_eof() and _has_hung_up(request.transport):
                    # That was hidden behind the unread body. Without the last piece, the member does not begin.
                    raise ConnectionResetError
                yield piece
        except TimeoutError:
            self._upload_fault = _Refusal(HTTPStatus.REQUEST_TIMEOUT, "the body comes too slowly")
        except _Refusal as refusal:
            self._upload_fault = refusal
        except (OSError, web.RequestPayloadError):
            self._upload_fault = _Refusal(HTTPStatus.BAD_REQUEST, "the body is incomplete")
        if self._upload_fault is not None:
            raise self._upload_fault

    @asynccontextmanager
    async def _wait_for_caller(self, limit_s: float) -> AsyncIterator[None]:
        began = monotonic()
        async with asyncio.timeout(min(limit_s, self._share_s) if self.is_at_member else limit_s):
            yield
        self._share_s -= monotonic() - began

    # The member

    async def _try_member(self, loan: Loan, tries: CallTries, body: bytes | None) -> web.StreamResponse | None:
        """Return None if the request should go to another."""
        request, location, tls = self._request, loan.member.location, self._spec.member_tls
        try:
            context = None if tls is None else load_client_context(**asdict(tls))
            member = await MemberConnection.open(request.method, location, context)
        except (OSError, OperationError) as error:
            end = End.UNREACHED if self.has_caller else End.WITHDRAWN
            tries.wait_reason = f"no connection to {location.address}: {str(error) or 'timeout'}"
        else:
            with closing(member):
                fields = headers.build_request_headers(request, location.address, self._id)
                member.send(self._target, fields, self._read_body() if body is None else body)
                try:
                    await member.read_head()
                except BrokenAnswerError as error:
                    end, tries.wait_reason = End.FAILED, f"{location.address}: {error}"
                else:
                    return await self._relay(loan, member)
            if not (self._may_repeat and body is not None and self.has_caller) or loan.ticket.overrun:
                raise self._blame(loan, tries.wait_reason)
            # The request itself may end each member that gets it.
            self._may_repeat, tries.deadline = False, monotonic() + self._spec.max_wait_s
        tries.failed[location] = None
        self._give_back(end, is_repeated=self.has_caller)
        return None if self.has_caller else web.Response()

    async def _relay(self, loan: Loan, member: MemberConnection) -> web.StreamResponse:
        fields = headers.build_response_headers(member.headers)
        if member.is_complete and hdrs.CONTENT_LENGTH in fields:
            self._count_answer(member)
            return self._finish(
                web.Response(status=member.status, reason=member.reason, headers=fields, body=await member.read())
            )
        response = self._finish(web.StreamResponse(status=member.status, reason=member.reason, headers=fields))
        await self._write(response.prepare(self._request))
        try:
            await self._stream(loan, member, response)
        except BrokenAnswerError as error:
            refusal = self._blame(loan, f"{loan.member.location.address}: {error}")
            self._log("a cut answer", refusal.detail or refusal.text)
            # Only so can the caller tell.
            reset(self._request.transport)
        return response

    async def _stream(self, loan: Loan, member: MemberConnection, response: web.StreamResponse) -> None:
        """Without a caller, end the stream once its pace is known. The member notices that when it next writes."""
        last_at, pause_s = None, 0.0
        while piece := await member.read():
            if member.is_complete and not loan.ticket.overrun:
                self._count_answer(member)
            if last_at is not None:
                pause_s = max(pause_s, monotonic() - last_at)
            await self._write(response.write(piece))
            if not self.has_caller and last_at is not None and not member.is_complete:
                member.close()
                await asyncio.sleep(min(2 * pause_s, MAX_WIND_DOWN_S))
                break
            last_at = monotonic()
        if loan.ticket.overrun and member.ends_with_connection:
            raise BrokenAnswerError("it has been ended")
        self._count_answer(member)

    async def _write(self, writing: Awaitable[object]) -> None:
        try:
            async with self._wait_for_caller(CALLER_PATIENCE_S):
                await writing
        except OSError as error:
            if isinstance(error, TimeoutError):
                self._log("a cut answer", "the caller reads too slowly")
            self.has_caller = False
            reset(self._request.transport)

    # The slot

    def _count_answer(self, member: MemberConnection) -> None:
        if member.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            self._give_back(End.FAILED)
        elif not self.has_caller:
            self._give_back(End.UNREAD)
        else:
            self._give_back(End.REJECTED if member.status >= HTTPStatus.BAD_REQUEST else End.ANSWERED)

    def _blame(self, loan: Loan, detail: str) -> _Refusal:
        if self._upload_fault is not None:
            return self._upload_fault
        if overrun := loan.ticket.overrun:
            self._give_back(End.EXPIRED_RUNNING)
            return _Refusal(HTTPStatus.GATEWAY_TIMEOUT, "the request has run for longer than maxCallSeconds", overrun)
        self._give_back(End.FAILED)
        return _Refusal(HTTPStatus.BAD_GATEWAY, "the member has given no complete answer", detail)

    def _give_back(self, end: End, *, is_repeated: bool = False) -> None:
        loan, self._loan = self._loan, None
        if loan is not None:
            self._lender.take_back(loan, end, is_repeated=is_repeated)

    # The gateway's own answers

    def _explain_wait(self, error: ClientError) -> _Refusal:
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            text = f"no member has taken the request within maxWaitSeconds ({self._spec.max_wait_s:g} s)"
            return _Refusal(HTTPStatus.GATEWAY_TIMEOUT, text, str(error))
        is_full = error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
        text = "too many requests wait already" if is_full else "no member can take the request"
        return _Refusal(HTTPStatus.SERVICE_UNAVAILABLE, text, str(error))

    def _refuse(self, refusal: _Refusal) -> web.StreamResponse:
        self._log(str(refusal.status.value), refusal.detail or refusal.text)
        response = web.Response(status=refusal.status, text=f"{refusal.text}\n", headers={hdrs.SERVER: headers.NAME})
        if refusal.status is HTTPStatus.SERVICE_UNAVAILABLE:
            response.headers[hdrs.RETRY_AFTER] = "1"
        return self._finish(response)

    def _finish(self, response: web.StreamResponse) -> web.StreamResponse:
        """Complete the head of any answer, and decide whether the connection stays."""
        request, (wait_s, work_s) = self._request, self._measure_wait_and_work()
        headers.add_id_and_timing(response.headers, self._id, wait_s=wait_s, work_s=work_s)
        # In HTTP/1.0, only the end of the connection shows that of a body without a length.
        if (
            self._is_last()
            or not request.content.is_eof()
            or (not request.version.minor and not response.content_length)
        ):
            response.force_close()
        return response

    def _measure_wait_and_work(self) -> tuple[float, float]:
        if self._tries is None:
            return 0.0, 0.0
        now = monotonic()
        work_s = self._tries.worked_s if self._loan is None else self._loan.ticket.measure_work_s(now)
        return now - self._tries.began_at - work_s, work_s

    def _log(self, result: str, cause: str) -> None:
        log.warning("%s for %s from %s (id %s): %s", result, self._name, self._caller, self._id, cause)


def _has_hung_up(transport: asyncio.Transport | None) -> bool:
    if transport is None or transport.is_closing():
        return True
    (poll := select.poll()).register(transport.get_extra_info("socket"), select.POLLRDHUP)
    return bool(poll.poll(0))
