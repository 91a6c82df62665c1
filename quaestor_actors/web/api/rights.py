"""Authorizes the requests and filters the responses of API tokens that are limited to some agents."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from functools import cache, partial
from pathlib import Path
from typing import overload

from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.responses import Response

from quaestor_actors.core.access.api_access import (
    ApiPermission,
    ApiToken,
    is_selector_allowed,
    limit_selectors_to_token,
)
from quaestor_actors.core.access.limited_answers import FILTERED_SCHEMAS, TokenResponseFilter
from quaestor_actors.core.hosts.selector import match_name_ignoring_case
from quaestor_actors.core.member_name import MemberName
from quaestor_actors.errors import ConflictError, NotRunningError
from quaestor_actors.operations.queries.events_of_hosts import list_agents_with_events
from quaestor_actors.operations.queries.hosts import RunningCluster
from quaestor_actors.operations.queries.records import require_log_directory
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.web.api.operations import ApiOperation, ApiRequest, StreamChunk, StreamResult
from quaestor_actors.web.api.responses import DocumentResponse, build_json_response


def check_rights(operation: ApiOperation, token: ApiToken, selectors: Sequence[str], hosts: Sequence[str]) -> None:
    """Reject a request with HTTP 403 if its token is limited to some agents, and it asks for more than those.

    The check ignores which agents exist, so a rejection reveals nothing about them.
    """
    if not token.agents or operation.has_no_cluster_data:
        return
    is_change = operation.permission is ApiPermission.OPERATE
    # A change that names no members concerns the whole cluster.
    is_permitted = operation.schema_name in FILTERED_SCHEMAS and (bool(selectors) or not is_change)
    if not is_permitted or not all(
        is_selector_allowed(token, each, hosts, may_be_all=operation.accepts_selectors) for each in selectors
    ):
        raise _forbid(token)


def limit_to_members(request: ApiRequest) -> tuple[str, ...]:
    """Return the selectors, with `all` or none narrowed to the token's agents that have members."""

    def list_running(host: str | None) -> list[str]:
        trees = (each.tree for name, each in request.cluster.fetch_hosts().items() if host in {None, name})
        return [member.agent for tree in trees if tree is not None for member in tree.members]

    found = limit_selectors_to_token(request.token, request.selectors, request.hosts, list_running)
    if request.token.agents and not found:
        raise ConflictError(f"no agent of the token {request.token.name} has a member there")
    return found


def limit_to_logs(request: ApiRequest) -> tuple[str, ...]:
    """Return the selectors for logs or events, with `all` or none narrowed to the token's agents.

    So the parameter `lines` counts only records that the client may see, and other agents' records are not read at all.
    """

    def list_allowed(_host: str | None) -> list[str]:
        names = _collect_names(request.cluster)
        return [match_name_ignoring_case(each, names) for each in request.token.agents]

    return limit_selectors_to_token(request.token, request.selectors, request.hosts, list_allowed)


def limit_to_services(request: ApiRequest) -> tuple[str, ...]:
    """Return the parameter `service`, with none narrowed to the services that the token's agents offer."""
    named = request.values["service"]
    if not request.token.agents:
        return named
    own = {each.lower() for each in request.token.agents}
    agents = (agent for host in request.cluster.fetch_hosts().values() if host.tree for agent in host.tree.agents)
    allowed = {service for agent in agents if agent.agent.lower() in own for service in agent.services}
    if not allowed or not allowed.issuperset(named):
        raise _forbid(request.token)
    return named or tuple(allowed)


@overload
async def filter_response(request: ApiRequest, schema: str, answer: Response) -> Response: ...
@overload
async def filter_response(request: ApiRequest, schema: str, answer: StreamResult) -> StreamResult: ...
async def filter_response(request: ApiRequest, schema: str, answer: Response | StreamResult) -> Response | StreamResult:
    """Keep the parts that the token may see. If there are none, answer 403."""
    if not request.token.agents:
        return answer
    answer_filter = TokenResponseFilter(request.token.agents, partial(_collect_names, request.cluster))
    if isinstance(answer, StreamResult):
        return StreamResult(_filter_stream(answer_filter, schema, answer.chunks))
    if isinstance(answer, DocumentResponse):
        for document in await run_in_threadpool(answer_filter.apply, schema, [answer.document]):
            return build_json_response(document, answer.status_code)
    raise _forbid(request.token)


async def _filter_stream(
    answer_filter: TokenResponseFilter, schema: str, chunks: AsyncGenerator[StreamChunk]
) -> AsyncGenerator[StreamChunk]:
    def filter_lines(lines: str) -> str:
        permitted = answer_filter.apply(schema, map(json.loads, lines.splitlines()))
        return "".join([f"{json.dumps(each)}\n" for each in permitted])

    async with aclosing(chunks):
        async for chunk in chunks:
            yield await run_in_threadpool(filter_lines, chunk) if chunk and isinstance(chunk, str) else chunk


def _forbid(token: ApiToken) -> HTTPException:
    return HTTPException(403, f"the token {token.name} is only for {', '.join(token.agents)}")


@cache
def _get_known_names(_directory: Path) -> set[str]:
    return set()


def _collect_names(cluster: RunningCluster) -> frozenset[str]:
    """Return the names of all agents and users' actors. Removed ones stay, since old events may name them."""
    names = _get_known_names(cluster.directory)
    # Events and logs are served while the root is being replaced. No agent can be added meanwhile.
    with suppress(NotRunningError):
        for tree in filter(None, (host.tree for host in cluster.fetch_hosts().values())):
            places = () if tree.coordination is None else tree.coordination.places
            names.update(
                [each.agent for each in tree.agents],
                [MemberName.parse(each.member).agent for each in places],
                [each.name.removeprefix("actor/") for each in tree.actors if each.name.startswith("actor/")],
            )
    with suppress(UnresponsiveError):
        names.update(list_agents_with_events(require_log_directory(cluster.directory)))
    return frozenset(names)
