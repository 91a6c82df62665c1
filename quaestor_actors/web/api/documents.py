"""Documents as answers. Clients that ask the same at the same time share one."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from typing import Any
from weakref import WeakValueDictionary

from starlette.concurrency import run_in_threadpool
from starlette.responses import Response

from quaestor_actors.operations.remarks import collected_remarks
from quaestor_actors.web.api.operations import JSON, Asked


class DocumentResponse(Response):
    """An answer that keeps its document, so that the rights of a token can be applied to it."""

    def __init__(self, document: Mapping[str, Any], status: int, headers: Mapping[str, str] | None) -> None:
        """Encode the document."""
        # With an indentation, Python's own encoder would write it, which takes four times as long.
        super().__init__(json.dumps(document, separators=(",", ":")) + "\n", status, headers, media_type=JSON)
        self.document = document


def json_response(
    document: Mapping[str, Any],
    status: int = 200,
    headers: Mapping[str, str] | None = None,
    *,
    remarks: Sequence[str] = (),
) -> Response:
    """Return a document as an answer, with the remarks that a command would print beside it."""
    return DocumentResponse({**document, "remarks": remarks} if remarks else document, status, headers)


def shared(answer: Callable[[Asked], Mapping[str, Any]]) -> Callable[[Asked], Awaitable[Response]]:
    """Return a function that answers clients with the same question at once.

    An answer is never older than the question: a client that comes while one is being made gets the next one. So a
    client that has changed the cluster sees the change.

    Args:
        answer: returns the document for a request; it may block.
    """
    awaited: dict[Hashable, asyncio.Future[Response]] = {}
    """Answers that have not been begun, by the question."""
    turns: WeakValueDictionary[Hashable, asyncio.Lock] = WeakValueDictionary()

    async def make(asked: Asked, question: Hashable) -> Response:
        async with turns.setdefault(question, asyncio.Lock()):
            del awaited[question]
            with collected_remarks() as remarks:
                document = await run_in_threadpool(answer, asked)
            return json_response(document, remarks=remarks)

    async def answer_once(asked: Asked) -> Response:
        question = (asked.selectors, asked.token.agents, *asked.values.items())
        if question not in awaited:
            awaited[question] = asyncio.ensure_future(make(asked, question))
        return await awaited[question]

    return answer_once
