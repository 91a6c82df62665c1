"""The answers that a gateway makes itself."""

from __future__ import annotations

import json
import math
from http import HTTPStatus
from typing import Self

from aiohttp import hdrs, web

from quaestor_actors.core.stored_requests import Outcome
from quaestor_actors.gateway import cors, headers


class Refusal(Exception):  # noqa: N818 - it is an answer
    """`detail` is only for the gateway's log, because callers may be strangers."""

    def __init__(self, status: HTTPStatus, code: str, text: str, detail: str = "", *, allowed: str = "") -> None:
        """`allowed` are the methods that the status 405 must name."""
        self.status, self.code, self.text, self.detail, self._allowed = status, code, text, detail, allowed

    @classmethod
    def of(cls, outcome: Outcome) -> Self:
        return cls(HTTPStatus(outcome.status), outcome.code, outcome.text)

    @property
    def outcome(self) -> Outcome:
        return Outcome(status=self.status.value, code=self.code, text=self.text)

    @property
    def is_callers_fault(self) -> bool:
        return self.status < HTTPStatus.INTERNAL_SERVER_ERROR or self.status is HTTPStatus.NOT_IMPLEMENTED

    def render(self, request: web.BaseRequest, *, queue_s: float) -> web.Response:
        """`queue_s` is how long a request waits by now. The JSON has the form of OpenAI's errors."""
        if "json" in request.headers.get(hdrs.ACCEPT, "").lower():
            kind = "invalid_request_error" if self.is_callers_fault else "server_error"
            error = {"message": self.text, "type": kind, "param": None, "code": self.code}
            response = make_json(request, self.status, {"error": error})
        else:
            response = _make_answer(request, self.status, f"{self.text}\n", "text/plain")
        if self.status is HTTPStatus.SERVICE_UNAVAILABLE or self.code == "wait_timeout":
            response.headers[hdrs.RETRY_AFTER] = str(max(1, math.ceil(queue_s)))
        if self.code == "call_timeout":
            # The clients of OpenAI and Anthropic would repeat any 5xx, and each try would cost a process.
            response.headers["X-Should-Retry"] = "false"
        if self._allowed:
            response.headers[hdrs.ALLOW] = self._allowed
        return response


def refuse_broken_answer(detail: str) -> Refusal:
    return Refusal(HTTPStatus.BAD_GATEWAY, "broken_answer", "the member has given no complete answer", detail)


def refuse_without_room() -> Refusal:
    return Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "no_room", "the gateway has no room on its disk for the body")


def refuse_without_descriptor() -> Refusal:
    text = "the gateway has as many requests as its limit of open files allows"
    return Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "no_room", text)


def refuse_without_store(detail: str) -> Refusal:
    return Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "store_away", "the gateway cannot reach the stored requests", detail)


def refuse_at_stop() -> Refusal:
    return Refusal(HTTPStatus.SERVICE_UNAVAILABLE, "stopping", "the gateway stops")


def make_json(request: web.BaseRequest, status: HTTPStatus, document: object) -> web.Response:
    return _make_answer(request, status, f"{json.dumps(document)}\n", "application/json")


def _make_answer(request: web.BaseRequest, status: HTTPStatus, text: str, content_type: str) -> web.Response:
    fields = {hdrs.SERVER: headers.NAME, hdrs.CACHE_CONTROL: "no-store", **cors.let_read(request)}
    return web.Response(status=status, text=text, content_type=content_type, headers=fields)
