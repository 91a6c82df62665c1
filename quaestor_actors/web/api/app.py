"""Builds the HTTP API's Starlette application, which passes each request to the handler of its endpoint."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from inspect import iscoroutinefunction
from typing import TYPE_CHECKING, NoReturn, TypeVar, cast

from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Mount, Route
from starlette.types import Receive, Scope, Send

from quaestor_actors.actors.messages.optional_actors import StartApi
from quaestor_actors.core.access.api_access import ApiPermission, ApiToken
from quaestor_actors.core.hosts.near_names import find_nearest_name
from quaestor_actors.errors import ConfigError, ConflictError, NotRunningError, QuaestorError
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.remarks import collect_remarks
from quaestor_actors.web.api.call_operations import OPERATIONS as CALLS
from quaestor_actors.web.api.guards import RequestGuard, authenticate
from quaestor_actors.web.api.host_operations import OPERATIONS as MAINTENANCE
from quaestor_actors.web.api.openapi import OPERATIONS as DESCRIPTION
from quaestor_actors.web.api.operations import ApiOperation, ApiRequest, ParameterValues, StreamResult, parse_text
from quaestor_actors.web.api.page import OPERATIONS as OVERVIEW
from quaestor_actors.web.api.page import build_page_routes
from quaestor_actors.web.api.read_operations import OPERATIONS as READING
from quaestor_actors.web.api.responses import build_json_response
from quaestor_actors.web.api.rights import check_rights, filter_response, limit_to_members
from quaestor_actors.web.api.silence_operations import OPERATIONS as SILENCES
from quaestor_actors.web.api.streams import OPERATIONS as STREAMS
from quaestor_actors.web.api.streams import send_stream
from quaestor_actors.web.api.write_operations import OPERATIONS as OPERATING

if TYPE_CHECKING:
    from quaestor_actors.util.json_types import Json
    from quaestor_actors.web.documents import ErrorDocument

OPERATIONS: tuple[ApiOperation, ...] = (
    *READING,
    *OPERATING,
    *MAINTENANCE,
    *SILENCES,
    *STREAMS,
    *OVERVIEW,
    *CALLS,
    *DESCRIPTION,
)

T = TypeVar("T")
GetTokens = Callable[[], Iterable[ApiToken]]


def build_application(
    start: StartApi, cluster: RunningCluster, *, tokens: GetTokens, host_names: Sequence[str]
) -> Starlette:
    """`tokens` returns those that are valid at the moment. Clients may reach the server by the `host_names`."""
    routes = [
        Route(each.path, partial(_answer, each, cluster, tokens), methods=[each.method], name=each.path)
        for each in OPERATIONS
    ]
    application = Starlette(
        routes=[*routes, *build_page_routes(), Mount("/", _reject_route)],
        middleware=[Middleware(RequestGuard, host_names=host_names, page_url=start.spec.public_url)],
        exception_handlers={
            HTTPException: _on_http_error,
            ClientDisconnect: _on_disconnect,
            Exception: _on_bug,
        },
    )
    application.state.hosts = start.hosts
    return application


async def _answer(operation: ApiOperation, cluster: RunningCluster, tokens: GetTokens, http: Request) -> Response:
    """Documents, errors and streams all go through `filter_response`, which removes what the token may not see."""
    token = authenticate(http, tokens())
    if operation.permission is ApiPermission.OPERATE and token.permission is not ApiPermission.OPERATE:
        raise HTTPException(403, f"the token {token.name} is only for reading")
    raw_values = await _read_parameters(http)
    selectors = _pop_selectors(operation, raw_values)
    agents = [str(each) for each in raw_values.get("agent", [])] if operation.has_agent_parameter else []
    hosts = http.app.state.hosts
    check_rights(operation, token, [*selectors, *agents], hosts)
    values = _parse_parameters(operation, raw_values)
    request = ApiRequest(
        cluster=cluster,
        hosts=hosts,
        token=token,
        selectors=selectors,
        values=values,
        headers=http.headers,
        may_continue=lambda: token in tokens() and (not values.get("follow") or hosts == http.app.state.hosts),
        is_disconnected=http.is_disconnected,
    )
    try:
        found = await _perform(operation, request)
        permitted = (
            found if operation.has_no_cluster_data else await filter_response(request, operation.schema_name, found)
        )
        return await send_stream(request, permitted) if isinstance(permitted, StreamResult) else permitted
    except (HTTPException, QuaestorError) as error:
        return await filter_response(request, "error", _report_error(error))


async def _perform(operation: ApiOperation, request: ApiRequest) -> Response | StreamResult:
    if request.token.agents and operation.permission is ApiPermission.OPERATE and operation.accepts_selectors:
        request = replace(request, selectors=await run_in_threadpool(limit_to_members, request))
    with collect_remarks() as remarks:
        handler = operation.handler
        result = handler(request) if iscoroutinefunction(handler) else await run_in_threadpool(handler, request)
        found = await result if isinstance(result, Awaitable) else result
    return found if isinstance(found, Response | StreamResult) else build_json_response(found, remarks=remarks)


def _pop_selectors(operation: ApiOperation, raw_values: dict[str, list[Json]]) -> tuple[str, ...]:
    named = _parse_each("select", parse_text, raw_values.pop("select", []))
    if named and not operation.accepts_selectors:
        raise HTTPException(400, "this request is not about members: leave out select")
    if operation.needs_selectors and not named:
        raise HTTPException(400, 'select is missing: name members or agents, or "all"')
    return tuple(named)


async def _read_parameters(request: Request) -> dict[str, list[Json]]:
    raw_values: dict[str, list[Json]] = {}
    for name, value in request.query_params.multi_items():
        raw_values.setdefault(name, []).append(value)
    if request.method == "POST" and (body := await request.body()):
        try:
            document = json.loads(body)
        except (ValueError, RecursionError) as error:
            raise HTTPException(400, f"the body is no JSON: {error}") from error
        if not isinstance(document, dict):
            raise HTTPException(400, 'the body must be a JSON object, such as {"select": ["Worker"]}')
        # Some clients send a null for each value that they leave out.
        sent = {name: value for name, value in document.items() if value is not None}
        raw_values |= {name: value if isinstance(value, list) else [value] for name, value in sent.items()}
    return raw_values


def _parse_parameters(operation: ApiOperation, raw_values: Mapping[str, Sequence[Json]]) -> ParameterValues:
    known = {each.name: each for each in operation.parameters}
    if unknown := [name for name in raw_values if name not in known]:
        names = [*(["select"] if operation.accepts_selectors else []), *known]
        there = f"there are {', '.join(names)}" if names else "there is none"
        raise HTTPException(400, f"unknown parameter {unknown[0]!r}; {there}")
    values: dict[str, object] = {}
    for name, parameter in known.items():
        found = raw_values.get(name, ())
        if parameter.is_required and not found:
            raise HTTPException(400, f"{name} is missing: {parameter.description}")
        if len(found) > 1 and not parameter.is_repeatable:
            raise HTTPException(400, f"{name} was given {len(found)} times")
        read = _parse_each(name, parameter.parse, found)
        values[name] = tuple(read) if parameter.is_repeatable else read[0] if read else parameter.default
    return cast("ParameterValues", values)


def _parse_each(name: str, read: Callable[[Json], T], values: Sequence[Json]) -> list[T]:
    try:
        return [read(each) for each in values]
    except ValueError as error:
        raise HTTPException(400, f"{name}: {error}") from error


async def _reject_route(scope: Scope, _receive: Receive, _send: Send) -> NoReturn:
    method, path = scope["method"], scope["path"]
    if methods := [each.method for each in OPERATIONS if each.path == path]:
        there = " or ".join(methods)
        raise HTTPException(405, f"{method} does not work here: use {there} {path}", {"Allow": ", ".join(methods)})
    near = find_nearest_name(path, {each.path for each in OPERATIONS})
    remedy = "GET /v1/openapi.json describes what there is" if near is None else f"did you mean {near}?"
    raise HTTPException(404, f"there is nothing at {path}; {remedy}")


async def _on_http_error(_request: Request, error: Exception) -> Response:
    return _report_error(error)


def _report_error(error: Exception) -> Response:
    if isinstance(error, HTTPException):
        return _refuse(error.detail, error.status_code, error.headers)
    # Programs such as curl repeat a request after most codes above 499. A second restart would restart again.
    status = (
        409 if isinstance(error, ConflictError | ConfigError) else 503 if isinstance(error, NotRunningError) else 500
    )
    return _refuse(str(error), status)


def _refuse(message: str, status: int, headers: Mapping[str, str] | None = None) -> Response:
    document: ErrorDocument = {"error": message}
    return build_json_response(document, status, headers)


async def _on_disconnect(_request: Request, _error: Exception) -> Response:
    # Nobody gets it: the client has closed the connection in the middle of its body.
    return Response()


async def _on_bug(_request: Request, error: Exception) -> Response:
    # Starlette raises the error again, so that the log has its traceback.
    what = f"this is a bug in quaestor: {type(error).__name__}"
    return _refuse(f"{what}; system.log in the cluster's log directory has the details", 500)
