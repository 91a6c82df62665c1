"""What a caller sees of stored requests: `submit` accepts one, and `answer_at_location` serves its location."""

from __future__ import annotations

import asyncio
import re
import secrets
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from pathlib import Path
from time import monotonic
from typing import NamedTuple

from aiohttp import hdrs, web

from quaestor_actors.adapters.connections.store_socket import Question, Reply, Verb
from quaestor_actors.adapters.records.stored_files import PIECE_BYTES, NewFile, RequestHead, encode_head
from quaestor_actors.client.lending import Lender
from quaestor_actors.client.service_watch import Watches
from quaestor_actors.core.balancing.call_result import End
from quaestor_actors.core.gateway import Sign
from quaestor_actors.core.stored_requests import RECORD_BYTES, Part, State, StoredRequest, make_tag
from quaestor_actors.gateway import cors, headers, stored_keys
from quaestor_actors.gateway.disk import PATIENCE_S, finish
from quaestor_actors.gateway.exchange import LOCATION_PREFIX, Exchange, Shared
from quaestor_actors.gateway.other_stores import AWAY, OtherStores
from quaestor_actors.gateway.refusals import Refusal, make_json, refuse_without_descriptor, refuse_without_store
from quaestor_actors.gateway.spool import check_disk
from quaestor_actors.gateway.store import KEY_IN_USE, Store, name_files
from quaestor_actors.gateway.stored_answer import send_answer
from quaestor_actors.gateway.stored_call import StoredCalls
from quaestor_actors.gateway.stored_exchange import list_fields
from quaestor_actors.gateway.stored_waits import Waiter, Waiters

RESTART_S = 5.0
PREFLIGHT_S = 3_600
KEPT_HEADER = "Quaestor-Location"
"""In an answer that has come within the wait, and is kept for the repeats of its request."""

_PATH = re.compile(rf"{LOCATION_PREFIX}([0-9a-f]{{8}})([0-9a-f]{{8}})([0-9a-f]{{32}})(/response)?\Z")
"""It may follow a prefix, because clients append a location to their base URL."""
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
    place: int | None = None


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
        self._waiters = {each: Waiters(partial(self._ask, each), shared.is_ending) for each in self._hosts.values()}
        self._erasing: set[asyncio.Task[None]] = set()

    @property
    def running(self) -> int:
        """It is 0 only when `status` says so, too."""
        return max(len(self.calls.running), self.calls.is_busy, self.store.counts.get(State.RUNNING, 0))

    async def run(self) -> None:
        """A fault costs only the stored requests of this service, until the next try."""
        while True:
            try:
                await self.store.open()
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(self.store.run())
                    tasks.create_task(self.calls.run())
            except Exception as error:  # noqa: BLE001 - it is logged with its trace, and `doctor` reports it
                self.store.record_failure(error)
            await asyncio.sleep(RESTART_S)

    # A new request

    async def covers(self, exchange: Exchange) -> bool:
        """Without `async`, a request is a submission only if a store may have its key, or would take it."""
        if headers.PREFER not in exchange.headers or not headers.read_preferences(exchange.request).wants_async:
            return False
        if self._spec.is_async or not (key := stored_keys.read_key(exchange)):
            return self._spec.is_async
        question = Question(verb=Verb.CLAIM, key=key)
        try:
            await asyncio.wait_for(self.store.is_known.wait(), PATIENCE_S)
            if self.store.is_open and (await self.store.ask(question)).is_async:
                return True
        except Refusal, TimeoutError:
            return True
        replies = await self._others.ask_all(self._list_others(), question)
        # No host has accepted a key without the word of this one's store.
        return any(
            each.is_async if isinstance(each, Reply) else each.code != AWAY or self.store.is_open for each in replies
        )

    async def submit(self, exchange: Exchange, *, has_room: bool) -> None:
        wait_s = headers.read_preferences(exchange.request).wait_s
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
                else:
                    found = await self._add_place(found, is_fresh=True)
            except Refusal:
                if exchange.response is not None:
                    raise
            if exchange.response is None:
                response = _show(exchange, found, HTTPStatus.ACCEPTED)
                response.headers.update({hdrs.LOCATION: location.path, "Preference-Applied": headers.RESPOND_ASYNC})
                exchange.answer(response)
            elif not request.key:
                self._erasing.add(task := asyncio.create_task(self._erase(location)))
                task.add_done_callback(self._erasing.remove)

    async def _erase(self, location: _Location) -> None:
        """For a request that nobody could ask for again. The caller's next request must not wait for the disk."""
        with suppress(Refusal):
            await self._find(location, Verb.DELETE)

    async def _store(self, exchange: Exchange) -> tuple[_Location, StoredRequest]:
        """Return when the disk has the request, or an earlier one with the same key."""
        location = _Location(self.tag, make_tag(self._spec.balancer), secrets.token_hex(16))
        request = StoredRequest(
            name=name_files(location.secret),
            id=exchange.id,
            caller=exchange.caller,
            method=exchange.name,
            file_bytes=exchange.upload.size or 0,
            key=(key := stored_keys.read_key(exchange)),
            location=key and location.path,
            is_background=exchange.is_background,
            state=State.WAITING,
            accepted_at=time.time(),
        )
        self._check_size(request.file_bytes)
        first = await self.store.ask(Question(verb=Verb.ADMIT, request=request))
        lack = self.store.find_hindrance() or first.lack
        if lack is not None and first.request is None and not (key and self._list_others()):
            raise Refusal.of(lack)
        await exchange.receive()
        # Of a repeat, only the digest is needed.
        is_new = first.request is None and lack is None
        file, stored = NewFile(self.store.files, request.name, Part.REQUEST) if is_new else None, None
        try:
            request = await self._receive(exchange, request, file)
            question = stored_keys.build_claim(exchange, request.key)
            stored, claim = await self._claim(question) if key else (None, "")
            if stored is None and file is not None:
                request = replace(request, proof=question.proof, accepted_at=time.time())
                question = replace(question, verb=Verb.ACCEPT, name=request.name, request=request, claim=claim)
                stored = (await finish(self.store.ask(question))).request
        finally:
            if file is not None and stored is not None and stored.name == request.name:
                file.close()
            elif file is not None:
                self.store.disk.new.start(file.discard)
        if stored is None:
            raise Refusal.of(lack or KEY_IN_USE)
        known = _PATH.fullmatch(stored.location)
        return location if known is None else _Location(*known.groups()[:3]), stored

    async def _receive(self, exchange: Exchange, request: StoredRequest, file: NewFile | None) -> StoredRequest:
        """Return the request with what its body tells. With a `file`, the disk then has all of it."""
        head, size = encode_head(_build_head(exchange)), 0
        try:
            if file is not None:
                file.append(head)
            async for piece in _iter_body(exchange):
                self._check_size(len(head) + (size := size + len(piece)))
                if file is not None:
                    file.append(piece)
                    await self._write(file, is_last=False)
            if file is not None:
                await self._write(file, is_last=True)
        except OSError as error:
            raise exchange.upload.fault or Refusal.of(self.store.explain_lack(error)) from error
        request = replace(request, size=size, file_bytes=len(head) + size, is_safe=exchange.is_safe_to_repeat)
        return replace(request, input=exchange.upload.input.hex(), checksums="" if file is None else file.checksums)

    async def _write(self, file: NewFile, *, is_last: bool) -> None:
        def write() -> None:
            check_disk(self.store.files.directory, file.unwritten)
            file.write(file.size)
            if is_last:
                file.sync()

        if is_last or file.unwritten >= PIECE_BYTES:
            await self.store.disk.new.run_in_time(write, size=file.size)

    async def _claim(self, question: Question) -> tuple[StoredRequest | None, str]:
        """Return the request that has a key, or else the claim for ACCEPT. A host that is away may have it."""
        if (own := await self.store.ask(question)).request is not None:
            return own.request, ""
        replies = await self._others.ask_all(self._list_others(), replace(question, claim=secrets.token_hex(8)))
        found = next((each.request for each in replies if isinstance(each, Reply) and each.request), None)
        refusals = [each for each in replies if isinstance(each, Refusal)]
        if found is None and refusals:
            if (refusal := min(refusals, key=lambda each: each.status)).code == AWAY:
                self._shared.signs.record(Sign.KEYS_AWAY)
            raise refusal
        return found, own.claim

    def _list_others(self) -> Sequence[str]:
        """Return the balancers of the other hosts. Without `async`, only the queue names them."""
        if self._spec.is_async:
            return self._spec.other_balancers
        return [each for each in self._lender.watch.picker.queue_balancers if each != self._spec.balancer]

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
        found = await self._find(location, Verb.SHOW)
        if wants_response:
            await self._respond(exchange, await self._wait(found, wait_s, until_end=True), {})
        else:
            found = await self._wait(await self._add_place(found, is_fresh=not wait_s), wait_s, until_end=False)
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

    async def _add_place(self, found: _Found, *, is_fresh: bool) -> _Found:
        if found.request.state is not State.WAITING:
            return found
        return found._replace(place=await self._waiters[found.host].find_place(found.request.name, is_fresh=is_fresh))

    async def _wait(self, first: _Found, wait_s: float, *, until_end: bool) -> _Found:
        """Without `until_end`, a change of the state or the place ends the wait. So does the gateway's end."""
        found, state, until = first, first.request.state, monotonic() + wait_s
        if not wait_s or first.request.outcome is not None:
            return first
        waiter = Waiter(first.request.name, first.place, wants_place=state is State.WAITING and not until_end)
        with self._waiters[first.host].follow(waiter, first.reply.version):
            while found.request.outcome is None and (until_end or found.request.state is state):
                try:
                    await asyncio.wait_for(waiter.has_news.wait(), until - monotonic())
                except TimeoutError:
                    break
                waiter.has_news.clear()
                found = await self._find(found.location, Verb.SHOW)
                if waiter.has_moved or self._shared.is_ending():
                    break
        return found._replace(place=waiter.place)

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
        await send_answer(exchange, request, outcome, partial(self._read, found), added)

    async def _read(self, found: _Found, offset: int) -> bytes:
        question = Question(verb=Verb.READ, secret=found.location.secret, offset=offset)
        if not (piece := (await self._ask(found.host, question)).data):
            raise _refuse_unknown()
        return piece


def _build_head(exchange: Exchange) -> RequestHead:
    fields = exchange.build_fields()
    fields.popall(headers.PREFER, None)
    if others := headers.read_preferences(exchange.request).others:
        fields[headers.PREFER] = others
    promised = exchange.find_promise()
    return RequestHead(method=exchange.method, target=exchange.target, fields=list_fields(fields), promised=promised)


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
        "place": found.place if request.state is State.WAITING else None,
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
