"""The application behind the API's port: from a request to an operation, and from its result to an answer."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, NoReturn

from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Mount, Route
from starlette.types import Receive, Scope, Send

from quaestor_actors.actors.messages.api import StartApi
from quaestor_actors.core.access.api_access import ApiToken, Permission
from quaestor_actors.core.hosts.near_names import nearest
from quaestor_actors.errors import ConfigError, ConflictError, NotRunningError, QuaestorError
from quaestor_actors.operations.remarks import collected_remarks
from quaestor_actors.web.api.documents import json_response
from quaestor_actors.web.api.guards import Guard, token_of_request
from quaestor_actors.web.api.openapi import OPERATIONS as DESCRIPTION
from quaestor_actors.web.api.operating import OPERATIONS as OPERATING
from quaestor_actors.web.api.operations import Asked, Operation, Stream, text
from quaestor_actors.web.api.page import page_routes
from quaestor_actors.web.api.page_operations import OPERATIONS as OVERVIEW
from quaestor_actors.web.api.reading import OPERATIONS as READING
from quaestor_actors.web.api.rights import check_request, limit_answer, select_running
from quaestor_actors.web.api.streams import OPERATIONS as STREAMS
from quaestor_actors.web.api.streams import send_stream

OPERATIONS: tuple[Operation, ...] = (*READING, *OPERATING, *STREAMS, *OVERVIEW, *DESCRIPTION)

Tokens = Callable[[], Iterable[ApiToken]]


def application(start: StartApi, *, tokens: Tokens, names: Sequence[str]) -> Starlette:
    """Return the application.

    Args:
        start: the cluster, and its hosts.
        tokens: returns those that are valid at the moment.
        names: those by which clients may reach it.
    """
    routes = [
        Route(each.path, partial(_answer, each, start, tokens), methods=[each.method], name=each.path)
        for each in OPERATIONS
    ]
    return Starlette(
        routes=[*routes, *page_routes(), Mount("/", _elsewhere)],
        middleware=[Middleware(Guard, names=names)],
        exception_handlers={
            HTTPException: _refused,
            ClientDisconnect: _left,
            Exception: _crashed,
        },
    )


async def _answer(operation: Operation, start: StartApi, tokens: Tokens, request: Request) -> Response:
    """Answer a request. Every document, error and stream of an operation passes `limit_answer` here."""
    token = token_of_request(request, tokens())
    if operation.permission is Permission.OPERATE and token.permission is not Permission.OPERATE:
        raise HTTPException(403, f"the token {token.name} is only for reading")
    given = await _given(request)
    selectors = _selectors(operation, given)
    agents = [str(each) for each in given.get("agent", [])] if operation.names_agent else []
    check_request(operation, token, [*selectors, *agents], start.hosts)
    asked = Asked(
        directory=start.directory,
        hosts=start.hosts,
        token=token,
        selectors=selectors,
        values=_values(operation, given),
        headers=request.headers,
        is_valid=lambda: token in tokens(),
        is_gone=request.is_disconnected,
    )
    try:
        found = await _perform(operation, asked)
        shown = found if operation.is_for_all else await limit_answer(asked, operation.schema, found)
        return await send_stream(asked, shown) if isinstance(shown, Stream) else shown
    except (HTTPException, QuaestorError) as error:
        return await limit_answer(asked, "error", _describe_failure(error))


async def _perform(operation: Operation, asked: Asked) -> Response | Stream:
    if asked.token.agents and operation.permission is Permission.OPERATE and operation.has_selectors:
        asked = replace(asked, selectors=await run_in_threadpool(select_running, asked))
    with collected_remarks() as remarks:
        if iscoroutinefunction(operation.answer):
            found = await operation.answer(asked)
        else:
            found = await run_in_threadpool(operation.answer, asked)
    return found if isinstance(found, Response | Stream) else json_response(found, remarks=remarks)


def _selectors(operation: Operation, given: dict[str, list[Any]]) -> tuple[str, ...]:
    """Take the members that a request is about out of its values."""
    named = _read("select", text, given.pop("select", []))
    if named and not operation.has_selectors:
        raise HTTPException(400, "this request is not about members: leave out select")
    if operation.needs_selectors and not named:
        raise HTTPException(400, 'select is missing: name members or agents, or "all"')
    return tuple(named)


async def _given(request: Request) -> dict[str, list[Any]]:
    """Return the values that a client has sent, by name."""
    given: dict[str, list[Any]] = {}
    for name, value in request.query_params.multi_items():
        given.setdefault(name, []).append(value)
    if request.method == "POST" and (body := await request.body()):
        try:
            document = json.loads(body)
        except (ValueError, RecursionError) as error:
            raise HTTPException(400, f"the body is no JSON: {error}") from error
        if not isinstance(document, dict):
            raise HTTPException(400, 'the body must be a JSON object, such as {"select": ["Worker"]}')
        # Some clients send a null for each value that they leave out.
        sent = {name: value for name, value in document.items() if value is not None}
        given |= {name: value if isinstance(value, list) else [value] for name, value in sent.items()}
    return given


def _values(operation: Operation, given: Mapping[str, Sequence[Any]]) -> dict[str, Any]:
    """Return the value of each parameter; refuse wrong ones, and unknown names."""
    known = {each.name: each for each in operation.parameters}
    if unknown := [name for name in given if name not in known]:
        names = [*(["select"] if operation.has_selectors else []), *known]
        there = f"there are {', '.join(names)}" if names else "there is none"
        raise HTTPException(400, f"unknown parameter {unknown[0]!r}; {there}")
    values = {}
    for name, parameter in known.items():
        found = given.get(name, ())
        if parameter.is_required and not found:
            raise HTTPException(400, f"{name} is missing: {parameter.description}")
        if len(found) > 1 and not parameter.is_list:
            raise HTTPException(400, f"{name} was given {len(found)} times")
        read = _read(name, parameter.read, found)
        values[name] = tuple(read) if parameter.is_list else read[0] if read else parameter.default
    return values


def _read(name: str, read: Callable[[Any], Any], values: Sequence[Any]) -> list[Any]:
    try:
        return [read(each) for each in values]
    except ValueError as error:
        raise HTTPException(400, f"{name}: {error}") from error


async def _elsewhere(scope: Scope, _receive: Receive, _send: Send) -> NoReturn:
    """Refuse a request that no operation answers, with the one that the client may mean."""
    method, path = scope["method"], scope["path"]
    if methods := [each.method for each in OPERATIONS if each.path == path]:
        there = " or ".join(methods)
        raise HTTPException(405, f"{method} does not work here: use {there} {path}", {"Allow": ", ".join(methods)})
    near = nearest(path, {each.path for each in OPERATIONS})
    remedy = "GET /v1/openapi.json describes what there is" if near is None else f"did you mean {near}?"
    raise HTTPException(404, f"there is nothing at {path}; {remedy}")


async def _refused(_request: Request, error: Exception) -> Response:
    return _describe_failure(error)


def _describe_failure(error: Exception) -> Response:
    if isinstance(error, HTTPException):
        return json_response({"error": error.detail}, error.status_code, error.headers)
    # Programs such as curl repeat a request after most codes above 499. A second restart would restart again.
    status = (
        409 if isinstance(error, ConflictError | ConfigError) else 503 if isinstance(error, NotRunningError) else 500
    )
    return json_response({"error": str(error)}, status)


async def _left(_request: Request, _error: Exception) -> Response:
    # Nobody gets it: the client has closed the connection in the middle of its body.
    return Response()


async def _crashed(_request: Request, error: Exception) -> Response:
    # Starlette raises the error again, so that the log has its traceback.
    what = f"this is a bug in quaestor: {type(error).__name__}"
    return json_response({"error": f"{what}; system.log in the cluster's log directory has the details"}, 500)
