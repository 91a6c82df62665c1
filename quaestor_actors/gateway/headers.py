"""Decides which headers pass a gateway, and which it adds, by RFC 9110, section 7.6."""

from __future__ import annotations

import math
import re
from hashlib import blake2b
from ipaddress import ip_address
from typing import NamedTuple
from uuid import uuid4

from aiohttp import hdrs, web
from multidict import CIMultiDict

from quaestor_actors.core.location import is_loopback

NAME = "quaestor"
REQUEST_ID = "X-Request-ID"
PREFER, RESPOND_ASYNC = "Prefer", "respond-async"
IDEMPOTENCY_KEY = "Idempotency-Key"

_PREFIX = "X-Forwarded-Prefix"
_OF_ONE_HOP = (
    *(hdrs.CONNECTION, hdrs.KEEP_ALIVE, hdrs.TE, hdrs.TRANSFER_ENCODING, hdrs.UPGRADE),
    *(hdrs.PROXY_AUTHENTICATE, hdrs.PROXY_AUTHORIZATION, "Proxy-Connection"),
)
_TIMEOUT_UNITS_S = {
    "Request-Timeout": 1.0,
    "X-Request-Timeout": 1.0,
    "X-Stainless-Timeout": 1.0,
    "X-Stainless-Read-Timeout": 1.0,
    "X-Envoy-Expected-Rq-Timeout-Ms": 0.001,
    "Connect-Timeout-Ms": 0.001,
}
"""The clients of OpenAI and Anthropic send those of Stainless."""
_PREFERENCE = re.compile(r'(?:[^,"]|"[^"]*")+')
_NUMBER = re.compile(r"[0-9]{1,9}(\.[0-9]*)?")


class Preferences(NamedTuple):
    """The header `Prefer` of RFC 7240."""

    wants_async: bool
    wait_s: float
    others: str
    """The header without those two."""


def build_request_headers(request: web.BaseRequest, request_id: str, stripped_prefix: str) -> CIMultiDict[str]:
    headers = _drop_those_of_one_hop(request.headers.copy())
    if not headers.get(REQUEST_ID):
        headers[REQUEST_ID] = request_id
    if request.content_length is not None:
        # Also if `Connection` names it: the member would take the body for a further request.
        headers[hdrs.CONTENT_LENGTH] = str(request.content_length)
    # Only the trailers of a response are forwarded.
    headers.popall(hdrs.TRAILER, None)
    if "trailers" in request.headers.get(hdrs.TE, "").lower():
        headers[hdrs.TE] = "trailers"
    # The gateway answers it.
    headers.popall(hdrs.EXPECT, None)
    if (forwards := count_forwards_left(request)) is not None:
        headers[hdrs.MAX_FORWARDS] = str(forwards - 1)
    _append(headers, hdrs.VIA, f"{request.version.major}.{request.version.minor} {NAME}")
    _append(headers, hdrs.X_FORWARDED_FOR, request.remote or "unknown")
    headers.setdefault(hdrs.X_FORWARDED_PROTO, "http")
    if host := request.headers.get(hdrs.HOST):
        headers.setdefault(hdrs.X_FORWARDED_HOST, host)
    if stripped_prefix:
        headers[_PREFIX] = headers.get(_PREFIX, "").rstrip("/") + stripped_prefix
    return headers


def build_response_headers(given: CIMultiDict[str]) -> CIMultiDict[str]:
    headers = _drop_those_of_one_hop(given.copy())
    headers.setdefault(hdrs.SERVER, NAME)
    return headers


def add_id_and_timing(headers: CIMultiDict[str], request_id: str, *, wait_s: float, work_s: float) -> None:
    """A member's own values stay, because its callers may rely on them."""
    if headers.setdefault(REQUEST_ID, request_id) != request_id:
        headers["Quaestor-Request-ID"] = request_id
    headers.add("Server-Timing", f"wait;dur={wait_s * 1000:.1f}, work;dur={work_s * 1000:.1f}")


def count_forwards_left(request: web.BaseRequest) -> int | None:
    text = request.headers.get(hdrs.MAX_FORWARDS, "")
    is_limited = request.method in {hdrs.METH_OPTIONS, hdrs.METH_TRACE} and text.isascii() and text.isdigit()
    return int(text[:9]) if is_limited else None


def read_timeout_s(request: web.BaseRequest) -> float:
    """Return how long the caller says that it waits, or infinity."""
    given = ((text, unit_s) for name, unit_s in _TIMEOUT_UNITS_S.items() if (text := request.headers.get(name)))
    return min(
        (float(text) * unit_s or math.inf for text, unit_s in given if _NUMBER.fullmatch(text)), default=math.inf
    )


def read_preferences(request: web.BaseRequest) -> Preferences:
    values, others = dict[str, str](), list[str]()
    for each in _PREFERENCE.findall(",".join(request.headers.getall(PREFER, ()))):
        name, _, value = each.partition(";")[0].partition("=")
        if (name := name.strip().lower()) in {RESPOND_ASYNC, "wait"}:
            values.setdefault(name, value.strip(' \t"'))
        elif name:
            others.append(each.strip())
    wait_s = float(values["wait"]) if _NUMBER.fullmatch(values.get("wait", "")) else 0.0
    return Preferences(RESPOND_ASYNC in values, wait_s, ", ".join(others))


def name_request(request: web.BaseRequest) -> str:
    """A new id is a UUID, because some servers replace any other."""
    return request.headers.get(REQUEST_ID) or uuid4().hex


def name_caller(request: web.BaseRequest, caller_header: str | None, key: bytes) -> str:
    """Without the key, nobody can test a guess of the header's value against the name."""
    if caller_header is None or not (value := request.headers.get(caller_header)):
        return _find_address(request)
    digest = blake2b(value.encode(errors="surrogateescape"), key=key, digest_size=4)
    return f"{_find_address(request)}~{digest.hexdigest()}"


def _find_address(request: web.BaseRequest) -> str:
    """Only a proxy on this machine is believed when it names another address."""
    peer, listed = request.remote or "", request.headers.getall(hdrs.X_FORWARDED_FOR, ())
    named = listed[-1].rpartition(",")[2].strip() if listed and is_loopback(peer) else ""
    # Some proxies add the port.
    return next(filter(_is_address, (named, named.rpartition(":")[0].strip("[]"))), peer) if named else peer


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def _drop_those_of_one_hop(headers: CIMultiDict[str]) -> CIMultiDict[str]:
    for name in (*_OF_ONE_HOP, *",".join(headers.getall(hdrs.CONNECTION, ())).split(",")):
        headers.popall(name.strip(), None)
    return headers


def _append(headers: CIMultiDict[str], name: str, value: str) -> None:
    headers[name] = ", ".join([*headers.getall(name, ()), value])
