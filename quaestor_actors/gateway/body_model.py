"""Finds the `model` in the spooled body of a request, without changing the body or holding up other requests.

The whole body is parsed, so that a malformed one reaches no model. As in most servers, the last `model` counts.
"""

from __future__ import annotations

import asyncio
import codecs
import logging
import subprocess
import sys
import zlib
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http import HTTPStatus
from typing import IO

from aiohttp import hdrs
from python_multipart.multipart import MultipartParser, parse_options_header

from quaestor_actors.gateway import json_model
from quaestor_actors.gateway.exchange import Exchange
from quaestor_actors.gateway.refusals import Refusal, refuse_without_room
from quaestor_actors.gateway.spool import SMALL_BYTES, Spool
from quaestor_actors.gateway.upload import check_size

MAX_INLINE_BYTES = 2_000_000
"""Parsing so much JSON takes 1 to 15 ms. The parser holds the GIL, so a larger document gets a process of its own."""
MAX_PROCESSES = 4
MAX_PARTS = 2_000

_ANY_ZLIB_HEADER = 32 + zlib.MAX_WBITS
_threads = ThreadPoolExecutor(MAX_PROCESSES)
"""Each waits for one process. The event loop would start that by a fork, which gRPC's threads do not survive."""

# It would quote each malformed form.
logging.getLogger("python_multipart").setLevel(logging.ERROR)


async def find_model(exchange: Exchange) -> str:
    """Return "" if the body names none. Raise a `ValueError` if it cannot be parsed, or else a `Refusal`."""
    headers, body = exchange.request.headers, exchange.upload.spool
    coding = headers.get(hdrs.CONTENT_ENCODING, "").lower().removeprefix("identity")
    boundary = exchange.upload.boundary
    if coding not in {"", "gzip", "x-gzip", "deflate"}:
        raise ValueError("its Content-Encoding is neither gzip nor deflate")
    if boundary == b"":
        raise ValueError("its Content-Type names no boundary; let your client write that header")
    # Its type tells nothing: curl gives JSON that of a form, and browsers that of text.
    if boundary is None and not coding and body.read_at(0).lstrip(codecs.BOM_UTF8 + b" \t\r\n")[:1] not in b"{":
        raise ValueError("it is neither a JSON object in UTF-8 nor a multipart form")
    await exchange.upload.wait_for_end()
    if not coding:
        return await _parse(body, boundary)
    unpacked = Spool(exchange.shared.room)
    try:
        await _unpack(body, unpacked, exchange.shared.spec.max_body_bytes)
        return await _parse(unpacked, boundary)
    finally:
        unpacked.clear()


async def _parse(body: Spool, boundary: bytes | None) -> str:
    if body.is_full:
        raise refuse_without_room()
    if boundary is not None:
        return await _parse_form(body, boundary)
    if body.file is not None and body.size > MAX_INLINE_BYTES:
        return await asyncio.get_running_loop().run_in_executor(_threads, _parse_in_process, body.file)
    return json_model.read_model(body.read_at(0, MAX_INLINE_BYTES)) if body.size else ""


def _parse_in_process(file: IO[bytes]) -> str:
    try:
        command = [sys.executable, "-P", "-m", json_model.__name__]
        done = subprocess.run(command, stdin=file, stdout=subprocess.PIPE, check=False)
        if done.returncode == json_model.UNREADABLE:
            raise ValueError(done.stdout.decode())
        done.check_returncode()
    except (OSError, subprocess.CalledProcessError) as error:
        text = "the gateway could not search the body for its model"
        raise Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "no_room", text, f"{text}: {error}") from error
    return done.stdout.decode()


async def _unpack(body: Spool, unpacked: Spool, max_bytes: int | None) -> None:
    stream = zlib.decompressobj(_ANY_ZLIB_HEADER)
    try:
        async for piece in _read_pieces(body):
            data = piece
            while not unpacked.is_full and not stream.eof and (part := stream.decompress(data, SMALL_BYTES)):
                check_size(unpacked.size + len(part), max_bytes)
                unpacked.append(part)
                data = stream.unconsumed_tail
                await asyncio.sleep(0)
    except zlib.error as error:
        raise ValueError(f"it does not have its Content-Encoding: {error}") from error
    if body.is_full:
        raise refuse_without_room()


async def _read_pieces(body: Spool) -> AsyncIterator[bytes]:
    position = 0
    while piece := body.read_at(position):
        if position:
            await asyncio.sleep(0)
        yield piece
        position += len(piece)


async def _parse_form(body: Spool, boundary: bytes) -> str:
    form = _Form()
    parser = MultipartParser(
        boundary,
        {
            "on_header_field": partial(_collect, form.name),
            "on_header_value": partial(_collect, form.value),
            "on_header_end": form.end_header,
            "on_part_data": partial(_collect, form.data),
            "on_part_end": form.end_part,
            "on_end": form.end,
        },
    )
    async for piece in _read_pieces(body):
        parser.write(piece)
    if not form.has_ended:
        raise ValueError("the form does not end with the boundary that its Content-Type names")
    return form.model


def _collect(kept: bytearray, data: bytes, start: int, end: int) -> None:
    kept += data[start : min(end, start + json_model.MAX_MODEL_CHARS - len(kept))]


class _Form:
    def __init__(self) -> None:
        self.model, self.has_ended = "", False
        self.name, self.value, self.data = bytearray(), bytearray(), bytearray()
        """The beginnings of the present header's name and value, and of the present part."""
        self._is_model, self._parts = False, 0

    def end_header(self) -> None:
        if b"model" in self.value and self.name.lower() == b"content-disposition":
            _, options = parse_options_header(bytes(self.value))
            # A file of that name is the input of a converter. But `requests` names a file for each of its `files`.
            self._is_model = options.get(b"name") == b"model" and options.get(b"filename") in {None, b"", b"model"}
        self.name.clear()
        self.value.clear()

    def end_part(self) -> None:
        if self._is_model:
            self.model = self.data.decode(errors="replace")
        self._is_model, self._parts = False, self._parts + 1
        self.data.clear()
        if self._parts > MAX_PARTS:
            raise ValueError(f"the form has more than {MAX_PARTS} parts")

    def end(self) -> None:
        self.has_ended = True
