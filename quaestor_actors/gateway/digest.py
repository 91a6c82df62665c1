"""Computes the digest by which a queue knows the repeats of a request."""

from __future__ import annotations

from hashlib import sha256

from aiohttp import hdrs, web
from aiohttp.helpers import parse_mimetype

_HEADERS = hdrs.ACCEPT, hdrs.AUTHORIZATION, hdrs.COOKIE, hdrs.RANGE, "X-Api-Key"
"""They may change what a member does. Most others change with each try, such as ids and counts of retries."""


class Digest:
    """It leaves out the boundary of a multipart body, which is new in each try."""

    def __init__(self, request: web.BaseRequest) -> None:
        kind = parse_mimetype(request.headers.get(hdrs.CONTENT_TYPE, ""))
        boundary = kind.parameters.get("boundary", "")
        self.form_boundary = _encode(boundary) if (kind.type, kind.subtype) == ("multipart", "form-data") else None
        self._boundary, self._tail = _encode(boundary and f"--{boundary}"), b""
        lines = (
            request.method,
            request.raw_path,
            kind.type,
            kind.subtype,
            *(request.headers.get(each, "") for each in _HEADERS),
        )
        self._hash = sha256(_encode("\n".join((*lines, ""))))

    def add(self, piece: bytes) -> None:
        if self._boundary:
            # A boundary may begin in this piece, and end in the next.
            data = (self._tail + piece).replace(self._boundary, b"\0")
            piece, self._tail = data[: -len(self._boundary)], data[-len(self._boundary) :]
        self._hash.update(piece)

    def finish(self) -> bytes:
        self._hash.update(self._tail)
        return self._hash.digest()


def _encode(text: str) -> bytes:
    return text.encode(errors="backslashreplace")
