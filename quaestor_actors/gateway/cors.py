"""Lets a web page read the gateway's own answers, and reach a pool whose members cannot answer its preflight now.

A browser sends no request unless its preflight is allowed, so it could never wake a resting pool. The gateway therefore
allows the preflight, and notes that as a *promise*. When the request has a member, that gets the preflight first, and
decides. So a page can do no more than the members let it.
"""

from __future__ import annotations

from http import HTTPStatus
from time import monotonic
from typing import Protocol

from aiohttp import hdrs, web
from multidict import CIMultiDict, MultiMapping

from quaestor_actors.gateway.headers import IDEMPOTENCY_KEY, NAME, PREFER

MAX_PROMISES = 1_000
PROMISE_S = 600.0

_EXPOSED = "Retry-After, Server-Timing, X-Request-ID, Quaestor-Pool, Location, Preference-Applied"
_ALWAYS_ALLOWED = {"get", "head", "post"}

OF_STORED_REQUESTS = f"{PREFER}, {IDEMPOTENCY_KEY}"
"""With `async`, these headers are for the gateway. An unchanged server would not allow them."""


class Request(Protocol):
    @property
    def method(self) -> str: ...

    @property
    def headers(self) -> MultiMapping[str]: ...


def is_preflight(request: web.BaseRequest) -> bool:
    is_asking = hdrs.ORIGIN in request.headers and hdrs.ACCESS_CONTROL_REQUEST_METHOD in request.headers
    return request.method == hdrs.METH_OPTIONS and is_asking and not request.body_exists


def let_read(request: web.BaseRequest) -> dict[str, str]:
    """Return the headers with which any page may read an answer."""
    if (origin := request.headers.get(hdrs.ORIGIN)) is None:
        return {}
    return {
        hdrs.ACCESS_CONTROL_ALLOW_ORIGIN: origin,
        hdrs.ACCESS_CONTROL_ALLOW_CREDENTIALS: "true",
        hdrs.ACCESS_CONTROL_EXPOSE_HEADERS: _EXPOSED,
    }


def allow(preflight: web.BaseRequest, *, max_age_s: int) -> web.Response:
    fields = let_read(preflight) | {
        hdrs.SERVER: NAME,
        hdrs.ACCESS_CONTROL_ALLOW_METHODS: preflight.headers[hdrs.ACCESS_CONTROL_REQUEST_METHOD],
        hdrs.ACCESS_CONTROL_ALLOW_HEADERS: preflight.headers.get(hdrs.ACCESS_CONTROL_REQUEST_HEADERS, ""),
        hdrs.ACCESS_CONTROL_MAX_AGE: str(max_age_s),
    }
    return web.Response(status=HTTPStatus.NO_CONTENT, headers=fields)


def omit_those_of_stored_requests(asked_headers: str) -> str:
    return ",".join(sorted(_split(asked_headers) - _split(OF_STORED_REQUESTS)))


def build_preflight(request: Request, asked_headers: str) -> CIMultiDict[str]:
    """Return the headers of the preflight that a browser has sent before a request."""
    fields = CIMultiDict({name: request.headers[name] for name in (hdrs.HOST, hdrs.ORIGIN) if name in request.headers})
    fields[hdrs.ACCESS_CONTROL_REQUEST_METHOD] = request.method
    if asked_headers:
        fields[hdrs.ACCESS_CONTROL_REQUEST_HEADERS] = asked_headers
    return fields


def allows(answer: CIMultiDict[str], request: Request, asked_headers: str) -> bool:
    """Judge the headers of a successful answer to a preflight, as the Fetch standard does."""
    has_cookie = hdrs.COOKIE in request.headers
    if has_cookie and answer.get(hdrs.ACCESS_CONTROL_ALLOW_CREDENTIALS) != "true":
        return False

    def covers(name: str, wanted: set[str]) -> bool:
        allowed = _split(",".join(answer.getall(name, ())))
        return wanted <= allowed or ("*" in allowed and not has_cookie)

    return (
        covers(hdrs.ACCESS_CONTROL_ALLOW_ORIGIN, {request.headers[hdrs.ORIGIN].lower()})
        and covers(hdrs.ACCESS_CONTROL_ALLOW_METHODS, {request.method.lower()} - _ALWAYS_ALLOWED)
        and covers(hdrs.ACCESS_CONTROL_ALLOW_HEADERS, _split(asked_headers))
    )


class Promises:
    def __init__(self) -> None:
        self._asked: dict[tuple[str, str, str], tuple[set[str], float]] = {}
        """By origin, method and path: the names of the headers that preflights have asked for, and until when."""

    def make(self, preflight: web.BaseRequest) -> web.Response | None:
        """Return the answer that allows a preflight, or None if too many promises are still open."""
        given, now = preflight.headers, monotonic()
        method, names = given[hdrs.ACCESS_CONTROL_REQUEST_METHOD], given.get(hdrs.ACCESS_CONTROL_REQUEST_HEADERS, "")
        key = given[hdrs.ORIGIN], method.upper(), preflight.rel_url.raw_path
        self._asked = {at: each for at, each in self._asked.items() if now < each[1]}
        asked = self._asked.get(key, (set[str](), 0.0))[0] | _split(names)
        if len(asked) > MAX_PROMISES or (key not in self._asked and len(self._asked) >= MAX_PROMISES):
            return None
        self._asked[key] = asked, now + PROMISE_S
        return allow(preflight, max_age_s=0)

    def find(self, request: web.BaseRequest) -> str | None:
        """Return the headers to ask a member for, if a request may have come by a promise."""
        if (origin := request.headers.get(hdrs.ORIGIN)) is None:
            return None
        asked, until = self._asked.get((origin, request.method, request.rel_url.raw_path), ((), 0.0))
        return ",".join(sorted(each for each in asked if each in request.headers)) if monotonic() < until else None


def _split(names: str) -> set[str]:
    return {each.strip() for each in names.lower().split(",")} - {""}
