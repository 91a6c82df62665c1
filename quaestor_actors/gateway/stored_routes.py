"""What a caller sees of stored requests: `submit` accepts one, and `answer_at_location` serves its location."""

from __future__ import annotations

import asyncio
import re
import secrets
import time
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from aiohttp import hdrs, web
from multidict import CIMultiDict

from quaestor_actors.adapters.connections.store_socket import Question, Reply, Verb
from quaestor_actors.adapters.records import stored_files
from quaestor_actors.adapters.records.stored_files import AnswerHead, RequestHead, encode_head
from quaestor_actors.client.lending import Lender
from quaestor_actors.client.service_watch import Watches
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.stored_requests import DAMAGED, RECORD_BYTES, Part, State, StoredRequest, make_tag
from quaestor_actors.gateway import cors, headers
from quaestor_actors.gateway.disk import finish, on_disk
from quaestor_actors.gateway.exchange import LOCATION_PREFIX, Exchange, Shared
from quaestor_actors.gateway.other_stores import OtherStores
from quaestor_actors.gateway.refusals import Refusal, make_json, refuse_without_descriptor, refuse_without_store
from quaestor_actors.gateway.spool import check_disk
from quaestor_actors.gateway.store import KEY_IN_USE, Store, name_files
from quaestor_actors.gateway.stored_call import StoredCalls, list_fields
from quaestor_actors.util import records

RECHECK_S = 0.5
"""So often, a caller that waits has the place, or the state at another host, looked up."""
PREFLIGHT_S = 3_600
KEPT_HEADER = "Quaestor-Location"
"""In an answer that has come within the wait, and is kept for the repeats of its request."""

_PATH = re.compile(rf"{LOCATION_PREFIX}([0-9a-f]{{8}})([0-9a-f]{{8}})([0-9a-f]{{32}})(/response)?\Z")
"""It may follow a prefix, because clients append a location to their base URL."""
_CREDENTIAL = re.compile("auth|cookie|key|secret|session|token|user")
_READING = hdrs.METH_GET, hdrs.METH_HEAD
_HERE = ""
"""In the place of the address of another host's balancer."""


class _Location(NamedTuple):
    service: str
    host: str
    """Both are tags."""
    secret: str

    @property
    def path(self) -> str:
        return LOCATION_PREFIX + "".join(self)


class _Found(NamedTuple):
    location: _Location
    host: str
    request: StoredRequest
    reply: Reply


def is_location(path: str) -> bool:
    return _PATH.search(path) is not None


async def answer_at_location(exchange: Exchange, services: Mapping[str, StoredRequests], *, has_room: bool) -> None:
    """`services` are those of the port, by their tags. Without `has_room` for its connection, no caller waits."""
    request, match = exchange.request, _PATH.search(exchange.path)
    with exchange.refusing():
        if cors.is_preflight(request):
            exchange.answer(cors.allow(request, max_age_s=PREFLIGHT_S))
        elif match is None:
            raise _refuse_unknown()
        elif match[1] not in services:
            raise refuse_without_store("the request's service is not on this port")
        elif request.method not in (allowed := _READING if match[4] else (*_READING, hdrs.METH_DELETE)):
            names = ", ".join(allowed)
            raise Refusal(HTTPStatus.METHOD_NOT_ALLOWED, "method_not_allowed", f"use one of {names}", allowed=names)
        else:
            wait_s = headers.read_preferences(request).wait_s * has_room
            await services[match[1]].answer(
                exchange, _Location(*match.groups()[:3]), wait_s, wants_response=bool(match[4])
            )


class StoredRequests:
    """Those of one service."""

    def __init__(
        self, shared: Shared, lender: Lender, watches: Watches, directory: Path, is_ending: Callable[[], bool]
    ) -> None:
        """`directory` is the cluster's runtime directory."""
        self._shared, self._spec, self._lender = shared, shared.spec, lender
        self.tag = make_tag(self._spec.name)
        self.store, self._others = Store(shared, directory, is_ending), OtherStores(self._spec, watches)
        self.calls = StoredCalls(shared, lender, self.store)
        self._hosts = {make_tag(self._spec.balancer): _HERE} | {make_tag(at): at for at in self._spec.other_balancers}

    @property
    def running(self) -> int:
        """It is 0 only when `status` says so, too."""
        return max(len(self.calls.running), self.store.counts.get(State.RUNNING, 0))

    async def run(self) -> None:
        await self.store.open()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.store.run())
            tasks.create_task(self.calls.run())

    # A new request

    async def submit(self, exchange: Exchange, wait_s: float, *, has_room: bool) -> None:
        with exchange.refusing():
            try:
                if not has_room:
                    raise refuse_without_descriptor()
                location, request = await self._store(exchange)
            except Refusal as refusal:
                tries = self._lender.begin(None, method=exchange.name, caller=exchange.caller, request_id=exchange.id)
                self._lender.count(tries, End.INVALID if refusal.is_callers_fault else End.REFUSED)
                raise
            found = _Found(location, _HERE, request, Reply())
            # From here on, no trouble may keep the location from the caller.
            try:
                found = await self._wait(await self._find(location, Verb.SHOW), wait_s, until_end=True)
                if wait_s and found.request.outcome is not None:
                    await self._respond(exchange, found, {KEPT_HEADER: location.path} if request.key else {})
            except Refusal:
                if exchange.response is not None:
                    raise
            if exchange.response is None:
                response = _show(exchange, found, HTTPStatus.ACCEPTED)
                response.headers.update({hdrs.LOCATION: location.path, "Preference-Applied": headers.RESPOND_ASYNC})
                exchange.answer(response)
            elif not request.key:
                # Nobody could ask for it again.
                with suppress(Refusal):
                    await self._find(location, Verb.DELETE)

    async def _store(self, exchange: Exchange) -> tuple[_Location, StoredRequest]:
        """Return when the disk has the request, or an earlier one with the same key."""
        location = _Location(self.tag, make_tag(self._spec.balancer), secrets.token_hex(16))
        key = exchange.request.headers.get(headers.IDEMPOTENCY_KEY, "")
        request = StoredRequest(
            name=name_files(location.secret),
            id=exchange.id,
            caller=exchange.caller,
            method=exchange.name,
            file_bytes=exchange.upload.size or 0,
            key=key and sha256(key.encode(errors="surrogateescape")).hexdigest(),
            location=key and location.path,
            is_background=exchange.is_background,
            state=State.WAITING,
            accepted_at=time.time(),
        )
        self._check_size(request.file_bytes)
        first = await self.store.ask(Question(verb=Verb.ADMIT, request=request))
        if first.lack is not None and first.request is None and not first.claim:
            raise Refusal.of(first.lack)
        await exchange.receive()
        async with AsyncExitStack() as written:
            # Of a repeat, only the digest is needed.
            is_new = first.request is None and first.lack is None
            request = await self._receive(exchange, request, written if is_new else None)
            if first.request is not None:
                reply = await self.store.ask(Question(verb=Verb.CLAIM, key=request.key, proof=request.proof))
            else:
                reply = (await self._others.claim(request, first.claim) if key else None) or Reply()
            if reply.request is None and is_new:
                reply = await finish(self._accept(request, first.claim, written.pop_all()))
        if reply.request is None:
            raise Refusal.of(first.lack or KEY_IN_USE)
        known = _PATH.fullmatch(reply.request.location)
        return location if known is None else _Location(*known.groups()[:3]), reply.request

    async def _receive(
        self, exchange: Exchange, request: StoredRequest, written: AsyncExitStack | None
    ) -> StoredRequest:
        """Return the request with what its body tells. With `written`, it goes into a file.

        That stack holds the file's lock, and at its end erases the file unless the request has been accepted.
        """
        files, upload, size = self.store.files, exchange.upload, 0
        head = encode_head(_build_head(exchange))
        try:
            if written is None:
                size = sum([len(each) async for each in _iter_body(exchange)])
            else:
                written.push_async_callback(on_disk, files.erase_unaccepted, request.name)
                file = written.enter_context(await on_disk(files.create, request.name, Part.REQUEST))
                await on_disk(stored_files.write, file, head, 0)
                async for piece in _iter_body(exchange):
                    self._check_size(len(head) + size + len(piece))
                    await on_disk(check_disk, files.directory, len(piece))
                    await on_disk(stored_files.write, file, piece, len(head) + size)
                    size += len(piece)
                await on_disk(files.sync, file)
        except OSError as error:
            raise upload.fault or Refusal.of(self.store.explain_lack(error)) from error
        request = replace(request, size=size, file_bytes=len(head) + size, is_safe=exchange.is_safe_to_repeat)
        return replace(request, input=upload.input.hex(), proof=request.key and _build_proof(exchange))

    async def _accept(self, request: StoredRequest, claim: str, written: AsyncExitStack) -> Reply:
        async with written:
            question = Question(verb=Verb.ACCEPT, request=replace(request, accepted_at=time.time()), claim=claim)
            return await self.store.ask(question)

    def _check_size(self, size: int) -> None:
        if RECORD_BYTES + size > self._spec.max_stored_bytes:
            text = "the request is larger than maxStoredMegabytes"
            raise Refusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "body_too_large", text)

    # Its location

    async def answer(self, exchange: Exchange, location: _Location, wait_s: float, *, wants_response: bool) -> None:
        if exchange.method == hdrs.METH_DELETE:
            await self._find(location, Verb.DELETE)
            exchange.answer(web.Response(status=HTTPStatus.NO_CONTENT, headers=cors.let_read(exchange.request)))
            return
        found = await self._wait(await self._find(location, Verb.SHOW), wait_s, until_end=wants_response)
        if wants_response:
            await self._respond(exchange, found, {})
        else:
            exchange.answer(_show(exchange, found, HTTPStatus.OK))

    async def _find(self, location: _Location, verb: Verb) -> _Found:
        """A host's tag follows from its address, which may have changed. All are asked then."""
        hosts, away = [self._hosts[location.host]] if location.host in self._hosts else self._hosts.values(), None
        for host in hosts:
            try:
                reply = await self._ask(host, Question(verb=verb, secret=location.secret))
            except Refusal as refusal:
                away = refusal
            else:
                if reply.request is not None:
                    return _Found(location, host, reply.request, reply)
        if away is None and location.host not in self._hosts and not self._spec.is_async:
            raise refuse_without_store("without `async: true`, a gateway asks no other host")
        raise away or _refuse_unknown()

    async def _ask(self, host: str, question: Question) -> Reply:
        return await (self.store.ask(question) if host == _HERE else self._others.ask(host, question))

    async def _wait(self, first: _Found, wait_s: float, *, until_end: bool) -> _Found:
        """Without `until_end`, any change of the state or the place ends the wait. So does the gateway's end."""
        found, until = first, monotonic() + wait_s
        while found.request.outcome is None and (left_s := until - monotonic()) > 0:
            await self.store.wait_for_change(found.request.name, min(left_s, RECHECK_S))
            found = await self._find(found.location, Verb.SHOW)
            has_changed = (found.request.state, found.reply.place) != (first.request.state, first.reply.place)
            if self._shared.is_ending() or (has_changed and not until_end):
                break
        return found

    async def _respond(self, exchange: Exchange, found: _Found, added: Mapping[str, str]) -> None:
        """Give the answer that the caller would have got, had it stayed, with some `added` headers."""
        request, outcome = found.request, found.request.outcome
        if outcome is None:
            refusal = Refusal(HTTPStatus.CONFLICT, "no_response_yet", f"the request is {request.state}")
            exchange.answer(refusal.render(exchange.request, queue_s=0.0))
            return
        started_at = request.started_at or request.ended_at or 0.0
        exchange.id = request.id or exchange.id
        exchange.measure = lambda: (started_at - request.accepted_at, (request.ended_at or 0.0) - started_at)
        if outcome.code:
            (failure := Refusal.of(outcome).render(exchange.request, queue_s=0.0)).headers.update(added)
            exchange.answer(failure)
            return
        pieces = self._iter_answer(found, outcome.file_bytes)
        line, _, rest = (await anext(pieces)).partition(b"\n")
        try:
            head = records.loads(AnswerHead, line)
        except records.DAMAGED as error:
            raise Refusal.of(DAMAGED) from error
        response = web.StreamResponse(status=outcome.status, reason=head.reason, headers=CIMultiDict(head.fields))
        response.headers.update(added)
        # Trailers need chunks.
        response.content_length = None if outcome.trailers else outcome.file_bytes - len(line) - 1
        exchange.trailers = outcome.trailers
        unsent = [rest] if rest else []

        async def read() -> bytes:
            if exchange.method == hdrs.METH_HEAD:
                return b""
            return unsent.pop() if unsent else await anext(pieces, b"")

        await exchange.send(response, read)

    async def _iter_answer(self, found: _Found, file_bytes: int) -> AsyncIterator[bytes]:
        offset = 0
        while offset < file_bytes:
            question = Question(verb=Verb.READ, secret=found.location.secret, offset=offset)
            if not (piece := (await self._ask(found.host, question)).data):
                raise _refuse_unknown()
            offset += len(piece)
            yield piece


def _build_head(exchange: Exchange) -> RequestHead:
    fields = exchange.build_fields()
    fields.popall(headers.PREFER, None)
    if others := headers.read_preferences(exchange.request).others:
        fields[headers.PREFER] = others
    promised = exchange.find_promise()
    return RequestHead(method=exchange.method, target=exchange.target, fields=list_fields(fields), promised=promised)


def _build_proof(exchange: Exchange) -> str:
    """Other headers may change with each try, such as those for tracing."""
    named = (exchange.shared.spec.caller_header or "").lower()
    fields = ((name.lower(), value) for name, value in exchange.headers.items())
    credentials = sorted(each for each in fields if each[0] == named or _CREDENTIAL.search(each[0]))
    return sha256(exchange.upload.input + ascii(credentials).encode()).hexdigest()


async def _iter_body(exchange: Exchange) -> AsyncIterator[bytes]:
    if isinstance(body := exchange.upload.open(may_repeat=False), bytes):
        yield body
    else:
        async for piece in body:
            yield piece


def _show(exchange: Exchange, found: _Found, status: HTTPStatus) -> web.Response:
    request, outcome = found.request, found.request.outcome
    document = {
        "state": request.state,
        "place": found.reply.place,
        "location": found.location.path,
        "id": request.id or None,
        "attempts": request.attempts,
        "status": None if outcome is None else outcome.status,
        "error": {"code": outcome.code, "message": outcome.text} if outcome is not None and outcome.code else None,
        "accepted_at": _format_time(request.accepted_at),
        "started_at": _format_time(request.started_at),
        "ended_at": _format_time(request.ended_at),
        "expires_at": _format_time(found.reply.expires_at),
    }
    return make_json(exchange.request, status, document)


def _format_time(at: float | None) -> str | None:
    return None if at is None else datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")


def _refuse_unknown() -> Refusal:
    text = "no request has this location; it may have expired, or have been deleted"
    return Refusal(HTTPStatus.NOT_FOUND, "request_not_found", text)
