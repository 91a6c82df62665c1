"""One request and its answer, whether or not it needs a slot: `queued_call.py` and `free_requests.py` find its member.

They call `receive`, then `send_to` and `relay` for each try, and `finish`. A second task gives the answer to the
caller, so the member is done as soon as the spool has all of it.
"""

from __future__ import annotations

import asyncio
import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import asdict
from http import HTTPStatus
from time import monotonic
from typing import NamedTuple, Protocol, cast

from aiohttp import hdrs, web
from aiohttp.http import StreamWriter
from multidict import CIMultiDict, MultiMapping

from quaestor_actors.adapters.connections.tls import load_client_context
from quaestor_actors.client.routing import BACKGROUND
from quaestor_actors.client.service_location import ServiceLocation
from quaestor_actors.core.gateway import GatewaySpec, Sign
from quaestor_actors.core.gateway_routes import strip_prefix
from quaestor_actors.errors import OperationError
from quaestor_actors.gateway import cors, headers
from quaestor_actors.gateway.member_connection import MemberConnection, encode_lines, reset, set_resetting
from quaestor_actors.gateway.refusals import Refusal, refuse_at_stop
from quaestor_actors.gateway.signs import Signs
from quaestor_actors.gateway.spool import Room, Spool
from quaestor_actors.gateway.upload import Upload
from quaestor_actors.util.idempotency import IDEMPOTENT_HTTP_METHODS
from quaestor_actors.util.printable import make_printable

LOCATION_PREFIX = "/_quaestor/requests/"
"""That of the locations of stored requests."""
MAX_ANSWER_FILE_BYTES = 1_000_000_000
"""An endless stream must not take the room of all other requests."""
MAX_REPEATED_BYTES = 256_000
"""A larger body is not sent again after a member may have begun it, and neither is one without a length."""
HAND_OVER_TURNS = 4
"""The turns of the event loop in which the next request goes to a freed member. The answer waits for them, because an
idle member delays all waiting requests."""

log = logging.getLogger(__name__)


class UnreachedError(Exception):
    """The member has received nothing of the request."""


class Shared(NamedTuple):
    """What all exchanges of a service use, or all that have no service yet."""

    spec: GatewaySpec
    room: Room
    promises: cors.Promises
    signs: Signs
    is_ending: Callable[[], bool]
    """Whether connections should end with their answers."""
    title: str = ""
    """What the log adds to the name of a request, to tell the services of a port apart."""


class Body(Protocol):
    @property
    def fault(self) -> Refusal | None: ...

    @property
    def can_repeat(self) -> bool: ...

    @property
    def waited_s(self) -> float: ...

    def open(self, *, may_repeat: bool) -> bytes | AsyncIterator[bytes]: ...


class BaseExchange(ABC):
    """The member's side of an exchange. The caller is at the end of a connection, or else has left a stored request."""

    upload: Body

    def __init__(self, shared: Shared, method: str, fields: MultiMapping[str], target: str, request_id: str) -> None:
        self.shared, self.method, self.headers, self.target, self.id = shared, method, fields, target, request_id
        self.caller, self.has_caller, self.times_sent = "", True, 0
        self.on_trouble: Callable[[], object] = lambda: None
        """Hears that the caller has left, or that its body will never be complete."""
        self.on_delivered: Callable[[bool], object] = lambda _: None
        """Hears whether a caller that `lags` has got all of its answer."""
        self._answer: Spool | None = None

    @property
    def path(self) -> str:
        return self.target.partition("?")[0].partition("#")[0]

    @property
    def name(self) -> str:
        """It lacks the secret of a location, also of one to which a caller has added a prefix."""
        return make_printable(f"{self.method} {''.join(self.path.partition(LOCATION_PREFIX)[:2])}")

    @property
    @abstractmethod
    def has_response(self) -> bool: ...

    @property
    def waited_s(self) -> float:
        """For how long members have waited for the caller to send or to read."""
        return self.upload.waited_s + (0.0 if self._answer is None else self._answer.writer_waits.measure_s())

    @property
    def is_behind(self) -> bool:
        """Whether the member waits for the caller to read."""
        return self._answer is not None and self._answer.is_full

    @property
    def lags(self) -> bool:
        """Whether a part of the answer waits for the caller to read."""
        return False

    @abstractmethod
    def find_promise(self) -> str | None:
        """Return the headers to ask a member for, if the request may have come by a promise."""

    @abstractmethod
    def build_fields(self) -> CIMultiDict[str]:
        """Return the headers that a member gets."""

    @abstractmethod
    async def relay(self, member: MemberConnection, on_piece: Callable[[], None] = lambda: None) -> None:
        """Take an answer whose head has come. After an exception, call `refuse`."""

    @abstractmethod
    def refuse(self, refusal: Refusal) -> None: ...

    async def send_to(self, location: ServiceLocation, *, may_repeat: bool) -> MemberConnection:
        """Raise an `UnreachedError`, or a `Refusal` if the member does not allow the request's web page."""
        if (asked_headers := self.find_promise()) is not None:
            await self._check_promise(location, asked_headers)
        member = await self._connect(self.method, location)
        if not self.has_caller:
            member.close()
            raise UnreachedError("the caller has left")
        fields = self.build_fields()
        fields.setdefault(hdrs.HOST, location.address)
        member.send(self.target, fields, self.upload.open(may_repeat=may_repeat))
        self.times_sent += 1
        return member

    def leave(self) -> None:
        """Hear that the caller is gone."""
        if self.has_caller:
            self.has_caller = False
            self.on_trouble()

    def _open_spool(self) -> Spool:
        self._answer = Spool(self.shared.room, MAX_ANSWER_FILE_BYTES)
        self._answer.keeps = False
        return self._answer

    async def _fill(self, spool: Spool, member: MemberConnection, on_piece: Callable[[], None]) -> None:
        """Read the answer to its end, also when its caller has left."""
        while piece := await member.read():
            on_piece()
            if self.has_caller:
                spool.append(piece)
                await spool.wait_for_room()

    async def _connect(self, method: str, location: ServiceLocation) -> MemberConnection:
        tls = self.shared.spec.member_tls
        try:
            context = None if tls is None else load_client_context(**asdict(tls))
            return await MemberConnection.open(method, location, context)
        except (OSError, OperationError) as error:
            raise UnreachedError(f"no connection to {location.address}: {str(error) or 'timeout'}") from error

    async def _check_promise(self, location: ServiceLocation, asked_headers: str) -> None:
        with closing(await self._connect(hdrs.METH_OPTIONS, location)) as member:
            member.send(self.target, cors.build_preflight(self, asked_headers), b"")
            await member.read_head()
        if member.status == HTTPStatus.SERVICE_UNAVAILABLE:
            raise UnreachedError(f"{location.address} has answered the preflight with 503")
        if member.status >= HTTPStatus.MULTIPLE_CHOICES or not cors.allows(member.headers, self, asked_headers):
            raise Refusal(HTTPStatus.FORBIDDEN, "origin_not_allowed", "the server does not allow this page's request")

    def _log(self, result: str, cause: str) -> None:
        log.warning("%s for %s from %s (id %s): %s", result, self.name + self.shared.title, self.caller, self.id, cause)


class Exchange(BaseExchange):
    upload: Upload

    def __init__(self, request: web.BaseRequest, shared: Shared) -> None:
        # A target in absolute form names a host, which must not count.
        target = request.raw_path if request.raw_path[:1] in "/*" else request.rel_url.raw_path_qs or "/"
        super().__init__(shared, request.method, request.headers, target, make_printable(headers.name_request(request)))
        self.request, self.began_at, self._stripped_prefix = request, monotonic(), ""
        self.measure: Callable[[], tuple[float, float]] = lambda: (0.0, monotonic() - self.began_at)
        """Returns the seconds of the request's wait, and those of its work."""
        self.upload = Upload(request, shared.room, lambda: self.on_trouble())  # noqa: PLW0108 - it changes
        self.response: web.StreamResponse | None = None
        self.trailers: Sequence[tuple[str, str]] = ()
        self._is_delivered = False
        self._delivery: asyncio.Task[None] | None = None

    @property
    def is_background(self) -> bool:
        return self.headers.get(BACKGROUND[0], "0") != "0"

    @property
    def has_response(self) -> bool:
        return self.response is not None

    @property
    def lags(self) -> bool:
        transport = self.request.transport
        is_stalled = transport is not None and transport.get_write_buffer_size() > 0
        return self._answer is not None and (is_stalled or self._answer.file is not None)

    @property
    def is_safe_to_repeat(self) -> bool:
        is_small = (size := self.upload.size) is not None and size <= MAX_REPEATED_BYTES
        return is_small and self.method in IDEMPOTENT_HTTP_METHODS

    def assign(self, shared: Shared, caller_key: bytes, *, has_prefix: bool) -> None:
        """Give the request to a service. `has_prefix` tells whether its path has that service's prefix."""
        self.shared, spec = shared, shared.spec
        self.caller = make_printable(headers.name_caller(self.request, spec.caller_header, caller_key))
        if has_prefix and spec.strips_prefix and spec.path_prefix:
            self.target, self._stripped_prefix = strip_prefix(self.target, spec.path_prefix), spec.path_prefix

    @contextmanager
    def refusing(self) -> Iterator[None]:
        """End the block at any trouble, and answer with that, or with a `Refusal` that leaves the block."""
        if (task := asyncio.current_task()) is not None:
            self.on_trouble = task.cancel
        try:
            yield
        except Refusal as refusal:
            self.refuse(refusal)
        except asyncio.CancelledError:
            if not self.has_caller:
                raise
            self.refuse(self.upload.fault or refuse_at_stop())
        finally:
            self.on_trouble = lambda: None

    async def receive(self) -> None:
        """Return when the request may go to a member, or raise a `Refusal`."""
        request, status = self.request, HTTPStatus.NOT_IMPLEMENTED
        if is_socket := "websocket" in request.headers.get(hdrs.UPGRADE, "").lower():
            self.shared.signs.record(Sign.WEB_SOCKET)
        if is_socket or request.method == hdrs.METH_CONNECT:
            raise Refusal(status, "not_supported", "this gateway forwards no WebSockets and no tunnels")
        if request.headers.get(hdrs.TRANSFER_ENCODING, "chunked").lower() != "chunked":
            raise Refusal(status, "not_supported", "this gateway knows no transfer coding but chunked")
        if headers.count_forwards_left(request) == 0:
            raise Refusal(status, "not_supported", "Max-Forwards ends the request at this gateway")
        await self.upload.receive(self.shared.spec.max_body_bytes, self.shared.room)

    def find_promise(self) -> str | None:
        asked = self.shared.promises.find(self.request)
        return cors.omit_those_of_stored_requests(asked) if asked and self.shared.spec.is_async else asked

    def build_fields(self) -> CIMultiDict[str]:
        fields = headers.build_request_headers(self.request, self.id, self._stripped_prefix)
        if self.shared.spec.is_async and cors.is_preflight(self.request):
            asked = ",".join(fields.popall(hdrs.ACCESS_CONTROL_REQUEST_HEADERS, ()))
            if asked := cors.omit_those_of_stored_requests(asked):
                fields[hdrs.ACCESS_CONTROL_REQUEST_HEADERS] = asked
        return fields

    async def relay(self, member: MemberConnection, on_piece: Callable[[], None] = lambda: None) -> None:
        fields = headers.build_response_headers(member.headers)
        if self.shared.spec.is_async and cors.is_preflight(self.request):
            fields.add(hdrs.ACCESS_CONTROL_ALLOW_HEADERS, cors.OF_STORED_REQUESTS)
        if member.is_complete and hdrs.CONTENT_LENGTH in fields:
            on_piece()
            for _ in range(HAND_OVER_TURNS):
                await asyncio.sleep(0)
            body = await member.read()
            self.answer(web.Response(status=member.status, reason=member.reason, headers=fields, body=body))
            return
        self.answer(response := web.StreamResponse(status=member.status, reason=member.reason, headers=fields))
        spool, self.trailers = self._open_spool(), member.trailers
        self._delivery = asyncio.create_task(self._deliver(response, spool.read))
        await self._fill(spool, member, on_piece)

    async def send(self, response: web.StreamResponse, read: Callable[[], Awaitable[bytes]]) -> None:
        """Answer with the pieces that `read` returns, up to an empty one."""
        self.answer(response)
        await self._deliver(response, read)

    def answer(self, response: web.StreamResponse) -> None:
        """Complete the head of any answer, and decide whether the connection stays."""
        request, (wait_s, work_s), self.response = self.request, self.measure(), response
        headers.add_id_and_timing(response.headers, self.id, wait_s=wait_s, work_s=work_s)
        # In HTTP/1.0, only the end of the connection shows that of a body without a length.
        if (
            self.shared.is_ending()
            or not request.content.is_eof()
            or (not request.version.minor and not response.content_length)
        ):
            response.force_close()

    def refuse(self, refusal: Refusal, *, queue_s: float = 0.0) -> None:
        """Answer with an error, or cut an answer off that has begun. Only so can its caller tell."""
        self._log(
            str(refusal.status.value) if self.response is None else "a cut answer", refusal.detail or refusal.text
        )
        if self.response is None:
            self.answer(refusal.render(self.request, queue_s=queue_s))
        else:
            self._drop_caller()

    async def finish(self) -> web.StreamResponse:
        """Wait until the caller has what the spool holds."""
        if self._answer is not None and self._delivery is not None:
            self._answer.end()
            await asyncio.wait([self._delivery])
            if not self._delivery.cancelled():
                self._delivery.result()
        return web.Response() if self.response is None else self.response

    def leave(self) -> None:
        self._drop_answer()
        super().leave()

    def close(self) -> None:
        self.upload.close()
        self._drop_answer()
        self.on_delivered(self._is_delivered)
        # The collection of thousands of cycles would stop the event loop.
        self.measure = lambda: (0.0, 0.0)

    async def _deliver(self, response: web.StreamResponse, read: Callable[[], Awaitable[bytes]]) -> None:
        request, writer = self.request, cast("StreamWriter", self.request.writer)
        if is_unmarked := not request.version.minor and response.content_length is None:
            set_resetting(request.transport, resets=True)
        try:
            await response.prepare(request)
            while piece := await read():
                await response.write(piece)
            if self.trailers and writer.chunked:
                # aiohttp has no trailers.
                writer.chunked = False
                await writer.write(encode_lines("0", *map(": ".join, self.trailers)))
            await writer.drain()
        except OSError:
            self._drop_caller()
        else:
            self._is_delivered = True
            if is_unmarked:
                set_resetting(request.transport, resets=False)

    def _drop_caller(self) -> None:
        reset(self.request.transport)
        self.leave()

    def _drop_answer(self) -> None:
        if self._answer is not None and self._delivery is not None:
            self._delivery.cancel()
            self._answer.clear()

    def _log(self, result: str, cause: str) -> None:
        self.caller = self.caller or make_printable(headers.name_caller(self.request, None, b""))
        super()._log(result, cause)
