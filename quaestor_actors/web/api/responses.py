"""Builds JSON responses, and lets identical concurrent requests share one response."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Hashable, Mapping, Sequence
from weakref import WeakValueDictionary

from starlette.concurrency import run_in_threadpool
from starlette.responses import Response

from quaestor_actors.operations.remarks import collect_remarks
from quaestor_actors.web.api.operations import JSON_MEDIA_TYPE, ApiRequest


class DocumentResponse(Response):
    """A JSON response that keeps its unencoded document, so that it can be filtered for a limited token."""

    def __init__(self, document: Mapping[str, object], status: int, headers: Mapping[str, str] | None) -> None:
        # With an indentation, Python's own encoder would write it, which takes four times as long.
        super().__init__(
            json.dumps(document, separators=(",", ":")) + "\n", status, headers, media_type=JSON_MEDIA_TYPE
        )
        self.document = document


def build_json_response(
    document: Mapping[str, object],
    status: int = 200,
    headers: Mapping[str, str] | None = None,
    *,
    remarks: Sequence[str] = (),
) -> Response:
    """`remarks` are those that a command would print along with the document."""
    return DocumentResponse({**document, "remarks": remarks} if remarks else document, status, headers)


def coalesce_requests(
    answer: Callable[[ApiRequest], Mapping[str, object]],
) -> Callable[[ApiRequest], Awaitable[Response]]:
    """Wrap a blocking handler so that identical concurrent requests share one response.

    A request that arrives while a response is being computed waits for the next computation. That way a
    client that has changed the cluster sees the change.
    """
    pending: dict[Hashable, asyncio.Future[Response]] = {}
    """The responses that new requests can still share, because their computation has not begun."""
    locks: WeakValueDictionary[Hashable, asyncio.Lock] = WeakValueDictionary()

    async def compute(request: ApiRequest, key: Hashable) -> Response:
        async with locks.setdefault(key, asyncio.Lock()):
            del pending[key]
            with collect_remarks() as remarks:
                document = await run_in_threadpool(answer, request)
            return build_json_response(document, remarks=remarks)

    async def handle(request: ApiRequest) -> Response:
        key = (request.selectors, request.token.agents, *request.values.items())
        if key not in pending:
            pending[key] = asyncio.ensure_future(compute(request, key))
        return await pending[key]

    return handle
