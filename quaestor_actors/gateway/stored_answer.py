"""Gives a stored answer to a caller: whole or from an offset, and in a coding that this caller can read."""

from __future__ import annotations

import re
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from http import HTTPStatus

from aiohttp import hdrs, web
from multidict import CIMultiDict

from quaestor_actors.adapters.records.stored_files import PIECE_BYTES, AnswerHead
from quaestor_actors.core.stored_requests import DAMAGED, Outcome, StoredRequest
from quaestor_actors.gateway.exchange import LOCATION_PREFIX, Exchange
from quaestor_actors.gateway.refusals import Refusal, refuse_broken_answer
from quaestor_actors.util import records

type Read = Callable[[int], Awaitable[bytes]]
"""Returns a piece of the answer's file from an offset on."""

_CODINGS = "gzip", "x-gzip", "deflate"
_GZIP_OR_ZLIB = 32 + zlib.MAX_WBITS
_REFUSED = re.compile(r".*;q=0(\.0*)?")


async def send_answer(
    exchange: Exchange, request: StoredRequest, outcome: Outcome, read: Read, added: Mapping[str, str]
) -> None:
    """Raise a `Refusal`, also after the answer has begun."""
    head_bytes = (first := await read(0)).find(b"\n") + 1
    try:
        head = records.loads(AnswerHead, first[:head_bytes])
    except records.DAMAGED as error:
        raise Refusal.of(DAMAGED) from error
    response = web.StreamResponse(status=outcome.status, reason=head.reason, headers=CIMultiDict(head.fields))
    fields, part = response.headers, range(outcome.file_bytes - head_bytes)
    fields.update(added)
    fields.popall(hdrs.ACCEPT_RANGES, None)
    if is_unpacked := bool(part) and outcome.status != HTTPStatus.PARTIAL_CONTENT and _is_unreadable(exchange, fields):
        del fields[hdrs.CONTENT_ENCODING]
    is_of_head = request.method.startswith(f"{hdrs.METH_HEAD} ")
    # A submission's own `Range` was for the member.
    is_download = outcome.status == HTTPStatus.OK and LOCATION_PREFIX in exchange.path and not is_of_head
    if is_download and not is_unpacked and not outcome.trailers:
        fields[hdrs.ACCEPT_RANGES] = "bytes"
        # Browsers resume only with one.
        fields.setdefault(hdrs.ETAG, f'"{request.name}"')
        part = _choose_part(exchange.request, response, part)
    if not (is_of_head and exchange.method == hdrs.METH_HEAD):
        # Trailers need chunks.
        response.content_length = None if outcome.trailers or is_unpacked else len(part)
    exchange.trailers = outcome.trailers

    async def iter_pieces() -> AsyncIterator[bytes]:
        offset, end = head_bytes + part.start, head_bytes + part.stop
        while offset < end:
            yield (piece := (first[offset:] or await read(offset))[: end - offset])
            offset += len(piece)

    pieces = _unpack(iter_pieces()) if is_unpacked else iter_pieces()
    # Damage in the first piece gets a status, so that a client that resumes does not try for ever.
    unsent = [b"" if exchange.method == hdrs.METH_HEAD else await anext(pieces, b"")]

    async def read_next() -> bytes:
        return unsent.pop() if unsent else await anext(pieces, b"")

    await exchange.send(response, read_next)


def _is_unreadable(exchange: Exchange, fields: CIMultiDict[str]) -> bool:
    """A server may compress although it was asked not to, and 0.6.0 has not asked."""
    named = ",".join(exchange.headers.getall(hdrs.ACCEPT_ENCODING, ())).lower().replace(" ", "").split(",")
    accepted = {each.partition(";")[0] for each in named if not _REFUSED.fullmatch(each)}
    coding = fields.get(hdrs.CONTENT_ENCODING, "").lower()
    return coding in _CODINGS and accepted.isdisjoint((coding, "*"))


def _choose_part(request: web.BaseRequest, response: web.StreamResponse, whole: range) -> range:
    """A `Range` that is malformed, has several parts, or is for another version gets the whole body (RFC 9110)."""
    fields = response.headers
    is_same = request.headers.get(hdrs.IF_RANGE) in {None, fields[hdrs.ETAG], fields.get(hdrs.LAST_MODIFIED)}
    if hdrs.RANGE not in request.headers or not is_same:
        return whole
    try:
        part = whole[request.http_range]
    except ValueError:
        return whole
    response.set_status(HTTPStatus.PARTIAL_CONTENT if part else HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE)
    fields[hdrs.CONTENT_RANGE] = f"bytes {f'{part.start}-{part.stop - 1}' if part else '*'}/{len(whole)}"
    return part


async def _unpack(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """A body may consist of several streams."""
    stream = zlib.decompressobj(_GZIP_OR_ZLIB)
    try:
        async for piece in pieces:
            rest, unpacked = piece, b""
            while rest or (len(unpacked) == PIECE_BYTES and not stream.eof):
                stream = zlib.decompressobj(_GZIP_OR_ZLIB) if stream.eof else stream
                if unpacked := stream.decompress(rest, PIECE_BYTES):
                    yield unpacked
                rest = stream.unused_data if stream.eof else stream.unconsumed_tail
    except zlib.error as error:
        raise refuse_broken_answer(f"the stored response cannot be unpacked: {error}") from error
    if not stream.eof:
        raise refuse_broken_answer("the stored response ends within its compressed data")
