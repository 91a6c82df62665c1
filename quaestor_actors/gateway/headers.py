"""Decides which headers pass a gateway, and which it adds, by RFC 9110, section 7.6."""

from __future__ import annotations

from aiohttp import hdrs, web
from multidict import CIMultiDict

from quaestor_actors.core.location import is_loopback

NAME = "quaestor"

_OF_ONE_HOP = (
    *(hdrs.CONNECTION, hdrs.KEEP_ALIVE, hdrs.TE, hdrs.TRAILER, hdrs.TRANSFER_ENCODING, hdrs.UPGRADE),
    *(hdrs.PROXY_AUTHENTICATE, hdrs.PROXY_AUTHORIZATION, "Proxy-Connection"),
)


def build_request_headers(request: web.BaseRequest, member_address: str) -> CIMultiDict[str]:
    headers = _drop_those_of_one_hop(request.headers.copy())
    headers.setdefault(hdrs.HOST, member_address)
    if request.content_length is not None:
        # Also if `Connection` names it: the member would take the body for a further request.
        headers[hdrs.CONTENT_LENGTH] = str(request.content_length)
    # The gateway answers it.
    headers.popall(hdrs.EXPECT, None)
    if (forwards := count_forwards_left(request)) is not None:
        headers[hdrs.MAX_FORWARDS] = str(forwards - 1)
    _append(headers, hdrs.VIA, f"{request.version.major}.{request.version.minor} {NAME}")
    _append(headers, hdrs.X_FORWARDED_FOR, request.remote or "unknown")
    headers.setdefault(hdrs.X_FORWARDED_PROTO, "http")
    if host := request.headers.get(hdrs.HOST):
        headers.setdefault(hdrs.X_FORWARDED_HOST, host)
    return headers


def build_response_headers(given: CIMultiDict[str]) -> CIMultiDict[str]:
    headers = _drop_those_of_one_hop(given.copy())
    headers.setdefault(hdrs.SERVER, NAME)
    return headers


def count_forwards_left(request: web.BaseRequest) -> int | None:
    text = request.headers.get(hdrs.MAX_FORWARDS, "")
    is_limited = request.method in {hdrs.METH_OPTIONS, hdrs.METH_TRACE} and text.isascii() and text.isdigit()
    return int(text[:9]) if is_limited else None


def name_caller(request: web.BaseRequest) -> str:
    """Return its address. Only a proxy on this machine is believed when it names another."""
    peer, listed = request.remote or "", request.headers.getall(hdrs.X_FORWARDED_FOR, ())
    return (listed[-1].rpartition(",")[2].strip() if listed and is_loopback(peer) else "") or peer


def _drop_those_of_one_hop(headers: CIMultiDict[str]) -> CIMultiDict[str]:
    for name in (*_OF_ONE_HOP, *",".join(headers.getall(hdrs.CONNECTION, ())).split(",")):
        headers.popall(name.strip(), None)
    return headers


def _append(headers: CIMultiDict[str], name: str, value: str) -> None:
    headers[name] = ", ".join([*headers.getall(name, ()), value])
