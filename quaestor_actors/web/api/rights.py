"""The rights of a token for some agents: the requests that it may send, and the way of every answer to it."""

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

from quaestor_actors.core.access.api_access import ApiToken, Permission, may_select, narrow_selectors
from quaestor_actors.core.access.limited_answers import FILTERED_SCHEMAS, AnswerFilter
from quaestor_actors.core.hosts.selector import spelled
from quaestor_actors.errors import ConflictError, NotRunningError
from quaestor_actors.operations.queries.events_of_hosts import agents_with_events
from quaestor_actors.operations.queries.hosts import ask_status
from quaestor_actors.operations.queries.records import logs_in
from quaestor_actors.util.bounded import UnresponsiveError
from quaestor_actors.web.api.documents import DocumentResponse, json_response
from quaestor_actors.web.api.operations import Asked, Operation, Piece, Stream


def check_request(operation: Operation, token: ApiToken, named: Sequence[str], hosts: Sequence[str]) -> None:
    """Refuse a request that a token for some agents may not send. The refusal does not depend on the agents that exist.

    Args:
        operation: of the request.
        token: the client's.
        named: the members or agents that the request names.
        hosts: the names of the cluster's hosts.
    """
    if not token.agents or operation.is_for_all:
        return
    is_change = operation.permission is Permission.OPERATE
    # A change that names no members concerns the whole cluster.
    is_open = operation.schema in FILTERED_SCHEMAS and (bool(named) or not is_change)
    if not is_open or not all(may_select(token, each, hosts, may_be_all=operation.has_selectors) for each in named):
        raise _refusal(token)


def select_running(asked: Asked) -> tuple[str, ...]:
    """Return the selectors of a request, with the token's agents that have members in place of `all` or none.

    Raises:
        ConflictError: it has no such agent.
        NotRunningError: the cluster has ended, or does not answer.
    """

    def running(host: str | None) -> list[str]:
        trees = (each.tree for name, each in ask_status(asked.directory).items() if host in {None, name})
        return [member.member.rpartition("/")[0] for tree in trees if tree is not None for member in tree.members]

    found = narrow_selectors(asked.token, asked.selectors, asked.hosts, running)
    if asked.token.agents and not found:
        raise ConflictError(f"no agent of the token {asked.token.name} has a member there")
    return found


def select_recorded(asked: Asked) -> tuple[str, ...]:
    """Return the selectors of a request, with all of the token's agents in place of `all` or none.

    So `lines` counts only their records, and the records of others are not read in vain.
    """

    def agents(_host: str | None) -> list[str]:
        names = _collect_names(asked.directory)
        return [spelled(each, names) for each in asked.token.agents]

    return narrow_selectors(asked.token, asked.selectors, asked.hosts, agents)


@overload
async def limit_answer(asked: Asked, schema: str, answer: Response) -> Response: ...
@overload
async def limit_answer(asked: Asked, schema: str, answer: Stream) -> Stream: ...
async def limit_answer(asked: Asked, schema: str, answer: Response | Stream) -> Response | Stream:
    """Return the part of an answer that the token may see.

    Raises:
        HTTPException: it may see nothing of it.
    """
    if not asked.token.agents:
        return answer
    limited = AnswerFilter(asked.token.agents, partial(_collect_names, asked.directory))
    if isinstance(answer, Stream):
        return Stream(_limit_pieces(limited, schema, answer.pieces))
    if isinstance(answer, DocumentResponse):
        for document in await run_in_threadpool(limited.apply, schema, [answer.document]):
            return json_response(document, answer.status_code)
    raise _refusal(asked.token)


async def _limit_pieces(
    limited: AnswerFilter, schema: str, pieces: AsyncGenerator[Piece, None]
) -> AsyncGenerator[Piece, None]:
    def limit(lines: str) -> str:
        shown = limited.apply(schema, map(json.loads, lines.splitlines()))
        return "".join([f"{json.dumps(each)}\n" for each in shown])

    async with aclosing(pieces):
        async for piece in pieces:
            yield await run_in_threadpool(limit, piece) if piece and isinstance(piece, str) else piece


def _refusal(token: ApiToken) -> HTTPException:
    return HTTPException(403, f"the token {token.name} is only for {', '.join(token.agents)}")


@cache
def _seen_names(_directory: Path) -> set[str]:
    return set()


def _collect_names(directory: Path) -> frozenset[str]:
    """Return the names of all agents and of users' actors, also of removed ones: old events may name them."""
    names = _seen_names(directory)
    # Events and logs are served while the root is being replaced. No agent can be added meanwhile.
    with suppress(NotRunningError):
        for tree in filter(None, (host.tree for host in ask_status(directory).values())):
            places = () if tree.coordination is None else tree.coordination.places
            names.update(
                [each.agent for each in tree.agents],
                [each.member.rpartition("/")[0] for each in places],
                [each.name.removeprefix("actor/") for each in tree.actors if each.name.startswith("actor/")],
            )
    with suppress(UnresponsiveError):
        names.update(agents_with_events(logs_in(directory)))
    return frozenset(names)
